"""An archive of dead-lettered messages in memory."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace

from claim_check.dead_letters.archive import (
    ArchivedMessage,
    archive_key,
    archive_prefix,
    encode_archived,
    in_fifo_order,
    keys_by_message,
    read_archived,
)
from claim_check.messages.delivery import Delivery, is_fifo
from claim_check.testing.faults import Faults


@dataclass
class FakeArchive:
    """An in-memory `DeadLetterArchive`. It stores messages as JSON, as the real one does.

    Calls: ``archive_put``, ``archive_read``, ``archive_remove``.

    Attributes:
        faults: Injects failures into its calls.
        objects: Stored messages by key.
        refuse_removal: The SQS IDs of the messages whose removal fails.
    """

    faults: Faults = field(default_factory=Faults)
    objects: dict[str, bytes] = field(default_factory=dict)
    refuse_removal: set[str] = field(default_factory=set)

    def put(self, message: ArchivedMessage) -> bool:
        """Store a message unless it's already archived."""
        with self.faults.around("archive_put"):
            key = archive_key(message.delivery)
            if key in self.objects:
                return False
            self.objects[key] = encode_archived(message)
            return True

    def messages(self, queue: str) -> Iterator[ArchivedMessage]:
        """Messages of a queue, in its order."""
        listed = keys_by_message([self._keys(queue)])
        yield from in_fifo_order(listed, self._read_all) if is_fifo(queue) else self._read_all(listed)

    def _read_all(self, listed):
        for (key,) in listed:
            with self.faults.around("archive_read"):
                content = self.objects.get(key)
            if content is not None:
                yield replace(read_archived(key, content), keys=[key])

    def count(self, queue: str, limit: int | None = None) -> int:
        return len(self._keys(queue)[:limit])

    def stored(self, delivery: Delivery) -> ArchivedMessage | None:
        with self.faults.around("archive_read"):
            key = archive_key(delivery)
            return read_archived(key, self.objects[key]) if key in self.objects else None

    def remove(self, messages: Sequence[ArchivedMessage]) -> list[ArchivedMessage]:
        with self.faults.around("archive_remove"):
            refused = [message for message in messages if message.id in self.refuse_removal]
            for message in messages:
                if message.id not in self.refuse_removal:
                    self.objects.pop(archive_key(message.delivery), None)
            return refused

    def _keys(self, queue: str) -> list[str]:
        return sorted(key for key in self.objects if key.startswith(archive_prefix(queue)))
