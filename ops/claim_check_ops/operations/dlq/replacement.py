"""Replaces the payload of a dead-lettered event with a new file, in five steps.

1. The inbox records that the old payload is being replaced. This has no effect until step 3.
2. The file is uploaded as a new object. The old object is left alone, because other consumers may need it.
3. One conditional write points the inbox row at the new payload. This is the commit. If the event was partly loaded,
   the row keeps that progress. Afterward, only a message with the new payload passes the gate, and a competing
   operator's write fails.
4. The new message is sent.
5. The old messages are deleted.

If the command crashes at any step, either an old message is still dead-lettered or the new one has been sent. So it's
always safe to run the command again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, Literal, Self

from claim_check.aws.failures import key_fix
from claim_check.errors import ClaimCheckError, ConsumeError, ErrorCode, LostLease, PublishError
from claim_check.inbox.rows import ERASED, SKIPPED, awaits_replacement
from claim_check.messages.envelope import Envelope
from claim_check.messages.payload_kinds import Claim, Inline, PinnedClaim, compression_of, required_etag
from claim_check.payloads.source import json_text, opened
from claim_check.payloads.text import charset_of
from claim_check.payloads.writer import PayloadWriter
from claim_check.publish.preparation import SMALL_BYTES
from claim_check.publish.sending import send_all
from claim_check.retry import Retry
from claim_check.spec import object_keys, tables
from claim_check.spec.limits import DAY_SECONDS
from claim_check.spec.stored_formats import is_of_load
from claim_check_ops.operations.dlq import replacement_checks as checks
from claim_check_ops.operations.dlq.replacement_message import (
    content_type_for,
    dropped_original,
    outgoing,
    with_envelope,
)
from claim_check_ops.operations.dlq.replacement_warnings import charset_warnings, warnings_for
from claim_check_ops.operations.events.attempts import Baseline, has_failed_since
from claim_check_ops.operations.events.dead_letters import redacted
from claim_check_ops.shell.aws import get_queue

if TYPE_CHECKING:
    from pathlib import Path

    from claim_check.inbox import InboxRow
    from claim_check.payloads.source import PayloadSource
    from claim_check_ops.operations.dlq.queue import DeadLetterQueue, Source
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage

Outcome = Literal["completed", "loading", "waiting", "retrying", "dead-lettered", "overtaken", "skipped", "erased"]
"""The outcome of a replacement.

``loading`` means that the consumer has committed items of the new file, and ``overtaken`` that another operator's
replacement has won.
"""

_FILE_ERRORS: Final = frozenset(
    {
        ErrorCode.CHECKSUM_MISMATCH,
        ErrorCode.MISSING_PAYLOAD,
        ErrorCode.PAYLOAD_TOO_LARGE,
        ErrorCode.UNSUPPORTED_CONTENT_TYPE,
    }
)
_GIVEN_UP: Final[dict[str | None, Outcome]] = {SKIPPED: "skipped", ERASED: "erased"}
_RETRY: Final = Retry(attempts=4, base=0.5, cap=2.0)
_POLL_SECONDS: Final = 1.0
_DERIVED_GENERATION: Final = 1
"""The key generation that `PayloadReader.derive` uses, which a replacement must not reuse."""


class Unfinished(ClaimCheckError):
    """A step of the replacement failed. Repeating the command is safe."""


def may_need_another_file(message: DeadLetteredMessage) -> bool:
    """Return whether a corrected payload file might fix a dead-lettered message, so ``dlq replace`` may help.

    For example, the payload may be missing or invalid, or a resumable load may have failed partway.
    """
    row = message.row
    if row is None or row.state == "COMPLETED" or message.origin != "own" or message.refusal is not None:
        return False
    if message.is_conflict:
        return message.replaced and row.state == "DEAD_LETTERED"
    return is_of_load(row.position) or message.has_invalid_payload or message.reason in _FILE_ERRORS


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """The result of replacing a dead-lettered event's payload with a new file.

    Attributes:
        row: The inbox row from which the outcome was read.
        not_deleted: The IDs of the event's dead-lettered messages that carry the old payload and couldn't be deleted.
    """

    outcome: Outcome
    row: InboxRow
    not_deleted: Sequence[str]

    @property
    def succeeded(self) -> bool:
        """Whether the consumer accepted the new payload, and the event's dead-lettered messages were all deleted."""
        return self.outcome in {"completed", "loading"} and not self.not_deleted

    @property
    def error(self) -> str | None:
        """The error code and message if the new file failed, and otherwise None."""
        if self.outcome not in {"retrying", "dead-lettered"}:
            return None
        return ": ".join(filter(None, (self.row.last_code, redacted(self.row))))


class Replacement:
    """A validated plan to replace a dead-lettered event's payload with a new file. Nothing is changed until `run`.

    Attributes:
        old: The event as it was dead-lettered.
        new: The event with the new file. Its claim's key and compression aren't final until the file is uploaded.
        row: The event's inbox row before the replacement.
        is_dropped: Whether the event's original payload is a file that was uploaded to a ``load_from`` prefix.
        is_received: Whether the consumer already has the new file, because the command was run before. If so, only the
            event's dead-lettered messages remain to be deleted.
        warnings: Signs that the operator may not want to go ahead, such as a new file that is much smaller than the old
            one.
    """

    def __init__(
        self,
        dlq: DeadLetterQueue,
        messages: Sequence[DeadLetteredMessage],
        source: PayloadSource,
        *,
        old: Envelope,
        content_type: str,
        writer: PayloadWriter,
    ) -> None:
        """Run the checks that depend on the new payload. Use `of` to create a replacement."""
        self._dlq = dlq
        self._messages = messages
        self._source = source
        self._writer = writer
        self._queue = get_queue(dlq.sqs, dlq.settings.queue_url)
        self.message = message = messages[0]
        self.old = old
        now = dlq.runtime.now()
        payload = self._inline(content_type) or self._expected_claim(content_type)
        self.new = replace(old, payload=payload, published_at=datetime.fromtimestamp(now, UTC))
        self.row = message.row or dlq.inbox_changes.unreceived_row(old, message.delivery)
        self.is_dropped = dropped_original(message.delivery, old, dlq.settings) is not None
        self.is_received = self._is_received(now)
        self.warnings: list[str] = []
        if not self.is_received:
            checks.check_row(self.row, message, self.new, now=now)
            checks.check_accepted(dlq, with_envelope(message.delivery, old, self.new, bucket=writer.bucket), self.new)
            self.warnings += warnings_for(dlq, message, old, self.new)

    @classmethod
    @contextmanager
    def of(
        cls, dlq: DeadLetterQueue, named: Sequence[DeadLetteredMessage], file: Path, *, content_type: str | None = None
    ) -> Iterator[Self]:
        """Check that ``file`` can replace a dead-lettered event's payload, and yield the planned `Replacement`.

        ``named`` holds the dead-lettered messages that match the ID that the operator gave. The file stays open until
        the ``with`` block ends.

        Raises:
            InvalidSetting: The payload cannot be replaced.
        """
        messages = checks.messages_of_one_event(named)
        old = checks.checked_event(dlq, messages[0])
        checks.check_file(dlq, file, old)
        writer = PayloadWriter(
            dlq.objects,
            bucket=dlq.settings.bucket,
            before_send_seconds=DAY_SECONDS,
            runtime=dlq.runtime,
            compression=compression_of(old.payload),
        )
        with opened(file, max_bytes=dlq.settings.max_payload_bytes, part_size=writer.part_size) as source:
            new_type = content_type or _content_type(dlq, old, file, source)
            replacement = cls(dlq, messages, source, old=old, content_type=new_type, writer=writer)
            if not content_type and not replacement.is_received:
                replacement.warnings += charset_warnings(source, new_type)
            yield replacement

    def _is_received(self, now: float) -> bool:
        has_file = self.row.event_fingerprint == self.new.fingerprint
        if self.row.last_code in {ERASED, SKIPPED} or not has_file:
            return False
        return self.row.state == "COMPLETED" or (self.message.replaced and checks.is_in_the_queue(self.row, now))

    def run(self, *, settle_seconds: float, on_step: Callable[[str], object] = lambda _: None) -> Result:
        """Replace the file, and wait up to ``settle_seconds`` for the outcome.

        Raises:
            ClaimCheckError: A step failed, or the event has changed since it was checked.
        """
        row = self.row
        sqs_message_id = row.sqs_message_id
        if not self.is_received:
            on_step("Uploading the file")
            row, new = self._commit()
            sqs_message_id = self._send(new, row)
        on_step("Deleting the old message")
        not_deleted = self._delete_old_messages()
        deadline = self._dlq.runtime.monotonic() + settle_seconds
        while True:
            outcome, row = self._outcome(row, sqs_message_id)
            if outcome not in {"waiting", "loading", "retrying"} or self._dlq.runtime.monotonic() >= deadline:
                return Result(outcome=outcome, row=row, not_deleted=not_deleted)
            on_step(
                f"Loading: {row.position.items:,} committed" if outcome == "loading" else "Waiting for the consumer"
            )
            self._dlq.runtime.sleep(_POLL_SECONDS)

    # --- The new payload --------------------------------------------------------------------------------------------

    def _inline(self, content_type: str) -> Inline | None:
        """Return the new file as an inline payload, or None if the file must go to S3.

        The file is inline only if it fits and the old payload was inline too, so that sensitive data stays in S3.
        """
        if not isinstance(self.old.payload, Inline):
            return None
        text = json_text(self._source, content_type, min(SMALL_BYTES, self._queue.max_message_bytes // 4))
        return None if text is None else Inline(content_type=content_type, body=text)

    def _generation(self) -> int:
        """Return the generation number for the replacement file's S3 key.

        The generation is the key's numeric suffix, such as ``.2``. The number is higher than the old payload's, so even
        an identical file gets a new key. That matters because the object under the old key may be damaged.
        """
        claim = self.message.claim
        parts = None if claim is None else object_keys.parse_object_key(claim.key)
        return max(_DERIVED_GENERATION, parts.generation if parts else 0) + 1

    def _expected_claim(self, content_type: str) -> Claim:
        key = object_keys.object_key(
            tenant_id=self.old.tenant_id,
            event_type=self.old.event_type,
            idempotency_key=self.old.idempotency_key,
            sha256=self._source.sha256,
            generation=self._generation(),
        )
        return Claim(
            bucket=self._writer.bucket,
            key=key,
            content_type=content_type,
            content_length=self._source.content_length,
            sha256=self._source.sha256,
        )

    def _upload(self) -> Envelope:
        if isinstance(self.new.payload, Inline):
            return self.new
        claim = self._writer.put(
            self._source,
            tenant_id=self.old.tenant_id,
            event_type=self.old.event_type,
            idempotency_key=self.old.idempotency_key,
            message_id=self.old.message_id,
            content_type=self.new.payload.content_type,
            generation=self._generation(),
        )
        return replace(self.new, payload=claim)

    # --- The steps --------------------------------------------------------------------------------------------------

    def _commit(self) -> tuple[InboxRow, Envelope]:
        inbox = self._dlq.inbox_changes
        inbox_rights = "dynamodb:PutItem on the inbox (grant_rerun), or INSERT and UPDATE on it in PostgreSQL"
        with _step("The inbox was not changed", needs=inbox_rights):
            inbox.record_replaced(self.row)
        with _step("The file was not uploaded", needs="s3:PutObject and s3:GetObject on the payloads (grant_publish)"):
            new = self._upload()
        with _step("The inbox did not confirm the replacement", needs=inbox_rights):
            return inbox.replace_payload(self.row, new, exists=self.message.row is not None), new

    def _send(self, new: Envelope, row: InboxRow) -> str:
        dlq = self._dlq
        delivery = with_envelope(self.message.delivery, self.old, new, bucket=self._writer.bucket)
        message = outgoing(delivery, self._queue, reason=self.message.reason, token=row.owner, now=dlq.runtime.now())
        with _step("The file is replaced, but its message was not sent", needs="sqs:SendMessage on the queue"):
            (result,) = send_all(dlq.queue, self._queue.url, [message], retry=_RETRY, runtime=dlq.runtime)
            if result.sqs_message_id is None:
                raise PublishError(result.error_code)
        return result.sqs_message_id

    def _delete_old_messages(self) -> list[str]:
        """Delete the dead-lettered messages with the event's previous payload, and return the IDs of any that remain.

        The messages were released after they were first read, so that they didn't have to stay hidden while the new
        file was uploaded to S3. This method therefore receives them again to delete them.
        """
        old = {message.id for message in self._messages}
        deleted: set[str] = set()
        refused: set[str] = set()

        def delete(source: Source, messages: Sequence[DeadLetteredMessage]) -> None:
            found = [message.delivery for message in messages if message.id in old]
            if found:
                refused.update(source.remove(found))
                deleted.update(delivery.sqs_message_id for delivery in found)

        self._dlq.sample(visit=delete, keep=lambda _: False)
        return sorted((old - deleted) | refused)

    def _outcome(self, last_seen: InboxRow, sqs_message_id: str) -> tuple[Outcome, InboxRow]:
        rejection_key = tables.dead_letter_key(sqs_message_id)
        rows = self._dlq.inbox.rows([self.row.key, rejection_key])
        row = rows.get(self.row.key, last_seen)
        if row.event_fingerprint != self.new.fingerprint:
            return "overtaken", row
        if row.state == "COMPLETED":
            return _GIVEN_UP.get(row.last_code, "completed"), row
        if rejection_key in rows:
            return "dead-lettered", rows[rejection_key]
        if row.sqs_message_id == sqs_message_id and not awaits_replacement(row):
            if row.state == "DEAD_LETTERED":
                return "dead-lettered", row
            if has_failed_since(Baseline(items=self.row.position.items), row):  # a replacement resets the attempts
                return "retrying", row
        return "loading" if row.position.items > self.row.position.items else "waiting", row


def _content_type(dlq: DeadLetterQueue, old: Envelope, file: Path, source: PayloadSource) -> str:
    payload = old.payload
    if isinstance(payload, Claim | Inline) and payload.sha256 == source.sha256:
        return payload.content_type
    old_type = payload.content_type
    if isinstance(payload, PinnedClaim):  # the charset is recorded only on the object
        with suppress(ConsumeError):
            stored = dlq.objects.head(
                bucket=payload.bucket, key=payload.key, version_id=payload.version_id, etag=required_etag(payload)
            )
            if stored is not None and (charset := charset_of(stored.content_type)):
                old_type += f"; charset={charset}"
    return content_type_for(file.name, old_type)


@contextmanager
def _step(problem: str, *, needs: str) -> Iterator[None]:
    try:
        yield
    except LostLease:
        raise Unfinished(
            "Another operator or the consumer has just changed the event, so its file was not replaced. "
            "Fix: check its state with `claim-check inbox show`, and run the command again if it is still dead-lettered"
        ) from None
    except ClaimCheckError as error:
        cause = str(error).partition(". Fix: ")[0]
        if fix := key_fix(error):
            raise Unfinished(f"{problem}: {cause}. Fix: {fix}. Then run the same command again") from None
        raise Unfinished(f"{problem}: {cause}. Fix: run the same command again. It needs {needs}") from None
