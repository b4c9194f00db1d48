"""A simulated dead-letter archive of any size, which generates its responses and records each request."""

import io
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final, cast

from claim_check.dead_letters.archive import ArchivedMessage, archive_key, archive_prefix, encode_archived
from claim_check.dead_letters.bucket import S3DeadLetterArchive
from claim_check.messages.delivery import Delivery

_PAGE_KEYS: Final = 1000
_TIME: Final = datetime(2026, 1, 1, tzinfo=UTC)


class LargeArchive:
    """A fake S3 client for the archive's bucket.

    Attributes:
        archive: A real `S3DeadLetterArchive` that uses this client.
        requests: The kind of each request so far: ``list`` or ``get``.
    """

    def __init__(self, queue: str, messages: int) -> None:
        """Simulate an archive that holds ``messages`` messages from the DLQ named ``queue``."""
        self._first = Delivery(sqs_message_id="0", receipt_handle="", body="{", queue=queue, sent_at=_TIME.timestamp())
        self._messages = messages
        self.requests: list[str] = []
        self.archive = S3DeadLetterArchive(cast("Any", self), "archive")

    def list_objects_v2(self, **request: Any) -> dict[str, Any]:
        """Generate one page of keys."""
        self.requests.append("list")
        total = self._messages if request["Prefix"] == archive_prefix(self._first.queue) else 0
        start = int(request.get("ContinuationToken", 0))
        end = min(total, start + _PAGE_KEYS)
        keys = (archive_key(self._delivery(number)) for number in range(start, end))
        contents = [{"Key": key, "Size": 1, "ETag": '"0"', "LastModified": _TIME} for key in keys]
        return {"Contents": contents, "IsTruncated": end < total, "NextContinuationToken": str(end)}

    def get_object(self, **request: Any) -> dict[str, Any]:
        """Generate the archived message for a key."""
        self.requests.append("get")
        number = int(request["Key"].rpartition("_")[2].removesuffix(".json"))
        content = encode_archived(ArchivedMessage.of(self._delivery(number), now=_TIME.timestamp()))
        return {"Body": io.BytesIO(content), "ContentLength": len(content), "ETag": '"0"', "LastModified": _TIME}

    def _delivery(self, number: int) -> Delivery:
        return replace(self._first, sqs_message_id=str(number), sent_at=self._first.sent_at + number)
