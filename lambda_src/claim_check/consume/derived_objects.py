"""Implements `Message.derive`, which stores a handler's own data in S3.

Unlike a write to ``tx``, that happens at once, before the payload is verified, and a failed attempt doesn't undo it.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from claim_check.consume.reasons import DeriveDenied
from claim_check.errors import PublishError, Unavailable
from claim_check.messages.envelope import Envelope
from claim_check.messages.payload_kinds import Claim
from claim_check.payloads.objects import ObjectStore
from claim_check.runtime import Runtime, blocking_call
from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import DAY_SECONDS, S3_MAX_OBJECT_BYTES
lazy from claim_check.messages.event import Content, guess_content_type
lazy from claim_check.payloads.source import opened
lazy from claim_check.payloads.writer import PayloadWriter

_DENIED: Final = ("AccessDenied", "KMS.AccessDeniedException")

_CAUGHT_DERIVE: Final = (
    "message.derive() failed, and the error was caught, so nothing was committed. Fix: catch only the errors that you "
    "expect"
)


class DerivedObjects:
    """Stores the objects that one call of a handler derives, and remembers those that it couldn't store."""

    def __init__(
        self, envelope: Envelope, settings: ConsumerSettings, objects: Callable[[str], ObjectStore], runtime: Runtime
    ) -> None:
        self._envelope = envelope
        self._settings = settings
        self._objects = objects
        self._runtime = runtime
        self._errors: dict[str, Exception] = {}  # by the content's SHA-256, until a repeat stores that content

    def store(self, content: Content, content_type: str | None) -> Claim:
        envelope = self._envelope
        writer = PayloadWriter(
            self._objects(envelope.tenant_id),
            bucket=self._settings.bucket,
            before_send_seconds=DAY_SECONDS,
            runtime=self._runtime,
            compression=self._settings.compression,
        )
        with opened(content, max_bytes=S3_MAX_OBJECT_BYTES, part_size=writer.part_size) as source:
            self._errors.pop(source.sha256, None)
            try:
                with _naming_grant(self._settings), blocking_call():
                    return writer.put(
                        source,
                        tenant_id=envelope.tenant_id,
                        event_type=envelope.event_type,
                        idempotency_key=envelope.idempotency_key,
                        message_id=envelope.message_id,
                        content_type=content_type or guess_content_type(content),
                        generation=1,  # never share the original payload's object, which may be deleted sooner
                    )
            except (PublishError, Unavailable) as error:
                self._errors[source.sha256] = error
                raise

    def check_all_stored(self) -> None:
        """Prevent a commit if the handler caught an error from `store`, because an object is then missing."""
        if error := next(iter(self._errors.values()), None):
            raise error if isinstance(error, DeriveDenied) else Unavailable(_CAUGHT_DERIVE)


@contextmanager
def _naming_grant(settings: ConsumerSettings) -> Iterator[None]:
    try:
        yield
    except PublishError as error:
        if error._aws_code not in _DENIED:  # noqa: SLF001 - not public API
            raise
        grantee = "pipeline.payload_role" if settings.payload_role else "pipeline.function"
        raise DeriveDenied(
            f"message.derive() may not write to the bucket. Fix: call pipeline.bucket.grant_put({grantee}), and deploy"
        ) from error
