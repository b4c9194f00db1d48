"""Helpers that run the archive job on fakes, and inspect the DLQ and the archive."""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass, field

from claim_check.dead_letters.archive import ArchivedMessage, decode_archived
from claim_check.dead_letters.archive_job import DeadLetterJob
from claim_check.dead_letters.messages import dead_letter_reason, redriven_copy
from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import PermanentError
from claim_check.handler.message import Message
from claim_check.messages.delivery import Delivery
from claim_check.settings import DeadLetterSettings
from claim_check.spec.limits import DAY_SECONDS
from tests.support.dead_letters import dead_letter_copy
from tests.support.fakes.archive import FakeArchive
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.harness import CONSUMER, TTL_SECONDS, Fakes

DAY = DAY_SECONDS
AFTER = 12 * DAY
"""The age at which the job archives a message: 14 days of retention, minus a margin of two."""

REMAINING = 900.0


class Broken(PermanentError):
    code = "Broken"


def broken(message: Message, tx: Transaction) -> None:  # noqa: ARG001 - a handler's signature
    raise Broken


@dataclass
class ArchiveWorld(Fakes):
    archive: FakeArchive = field(init=False)

    def __post_init__(self) -> None:
        super().__post_init__()
        self.archive = FakeArchive(faults=self.faults)
        self._attempts = itertools.count(1)

    def job(self, *, parallel: int = 1, archive: bool = True, inbox: bool = True, dlq: bool = True) -> DeadLetterJob:
        """Create the job, as a cold start would. By default, it uses no threads."""
        settings = DeadLetterSettings(
            consumer=CONSUMER,
            dlq_url=self.dlq_url if dlq else None,
            inbox_ttl_seconds=TTL_SECONDS,
            archive_after_seconds=AFTER,
        )
        return DeadLetterJob(
            self.queue,
            settings,
            archive=self.archive if archive else None,
            inbox=FakeInboxReader(self.table.rows, faults=self.faults) if inbox else None,
            runtime=self.clock.runtime(telemetry=self.telemetry, new_id=lambda: f"attempt-{next(self._attempts)}"),
            parallel=parallel,
        )

    def bury(self, body: str = "{}", *, code: str = "HandlerFailed", group: str | None = None) -> str:
        """Put a dead letter into the DLQ, bypassing `faults`, and return its SQS message ID."""
        delivery = Delivery(
            sqs_message_id=f"first-{next(self._identities)}",
            receipt_handle="",
            body=body,
            queue="documents.fifo" if self.fifo else "documents",
            group_id=(group or "g-1") if self.fifo else group,
        )
        copy = dead_letter_copy(delivery, code=code, attempts=5, now=self.clock.now(), fifo=self.fifo)
        result = self.queue._send(self.queue._queue(self.dlq_url), copy)
        assert result.sqs_message_id is not None, result.error_code
        return result.sqs_message_id

    def dead(self) -> list[str]:
        """Return the IDs of the messages in the DLQ, including hidden ones."""
        return [one.sqs_message_id for one in self.queue.messages(self.dlq_url)]

    def receivable(self) -> list[str]:
        """Return the IDs of the messages that can be received from the DLQ now."""
        now = self.clock.now()
        return [one.sqs_message_id for one in self.queue.messages(self.dlq_url) if one.visible_at <= now]

    def archived_messages(self) -> list[ArchivedMessage]:
        """Return the archived messages, oldest first, bypassing `faults`."""
        return [decode_archived(content) for _, content in sorted(self.archive.objects.items())]

    def archived(self) -> list[str]:
        """Return the IDs of the archived messages, oldest first."""
        return [message.id for message in self.archived_messages()]

    def everywhere(self) -> dict[str, Delivery]:
        """Return each dead letter by its ID, whether it's in the DLQ, in the archive, or in both."""
        return {delivery.sqs_message_id: delivery for delivery in self._both()}

    def _both(self) -> Iterator[Delivery]:
        yield from (message.delivery for message in self.archived_messages())
        name = self.dlq_url.rpartition("/")[2]
        for one in self.queue.messages(self.dlq_url):
            yield Delivery(
                sqs_message_id=one.sqs_message_id,
                receipt_handle=one.receipt_handle,
                body=one.message.body,
                attributes=one.message.attributes,
                queue=name,
                sent_at=one.sent_at,
                group_id=one.message.group_id,
            )

    def redrive_all(self) -> list[str]:
        """Redrive each dead letter once, and then empty the DLQ and the archive, as the CLI does."""
        sent = [self._send_back(delivery) for delivery in self.everywhere().values()]
        self.archive.objects.clear()
        self.queue._queue(self.dlq_url).messages.clear()
        return sent

    def _send_back(self, delivery: Delivery) -> str:
        reason = dead_letter_reason(delivery)
        copy = redriven_copy(
            delivery,
            reason="" if reason is None else reason.error_code,
            run="run-1",
            now=self.clock.now(),
            fifo=self.fifo,
        )
        result = self.queue._send(self.queue._queue(self.queue_url), copy)
        assert result.sqs_message_id is not None, result.error_code
        return result.sqs_message_id
