"""The places that a command takes messages from: a dead-letter queue, its archive, or, in a rerun, inbox rows."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from itertools import islice

from claim_check.dead_letters.archive import ArchivedMessage, DeadLetterArchive
from claim_check.dead_letters.backlog import Backlog
from claim_check.dead_letters.messages import redriven_copy
from claim_check.dead_letters.reader import DeadLetterReader
from claim_check.messages.delivery import Delivery, OutgoingMessage, is_fifo
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.shell.aws import Queue


class Source(ABC):
    """One read of one place. Its counts let the reader work out how many messages it has missed.

    Attributes:
        name: ``queue``, ``archive``, or ``inbox``.
        ordered: Whether the messages in a group must stay in order.
        backlog: What the source held when the read began. Only a queue has arrivals.
        at_limit: Whether the last `take` was empty only because SQS allows no more messages in flight.
    """

    name: str

    def __init__(self, *, ordered: bool) -> None:
        self.ordered = ordered
        self.backlog = Backlog()
        self.at_limit = False

    @abstractmethod
    def take(self, count: int) -> Sequence[Delivery]:
        """Return up to ``count`` more messages, or an empty sequence if there are none left."""

    @abstractmethod
    def remove(self, taken: Sequence[Delivery], /) -> Collection[str]:
        """Delete messages, and return the IDs of any that couldn't be deleted."""

    @abstractmethod
    def count(self, limit: int | None = None, /) -> int:
        """Return about how many messages there are now, including taken ones. Counting may stop at ``limit``."""

    def count_at_start(self, limit: int | None = None, /) -> int:
        """Return how many messages the read should find. Call this before the first `take`."""
        return self.count(limit)

    def keep(self) -> None:  # noqa: B027 - only a queue hides messages
        """Keep the taken messages hidden from other readers. Call this regularly."""

    def prepare(self, message: DeadLetteredMessage) -> None:  # noqa: B027 - a dead letter's row is ready
        """Get a message's inbox row ready for its copy. Raise `LostLease` if someone else has changed the row."""

    def copy_of(self, message: DeadLetteredMessage, to: Queue, *, run: str, now: float) -> OutgoingMessage:
        """Build the message that the redrive with the ID ``run`` sends."""
        return redriven_copy(
            message.delivery,
            reason=message.reason,
            run=run,
            now=now,
            fifo=to.fifo,
            skipped=message.row is not None and message.row.was_skipped,
            max_bytes=to.max_message_bytes,
        )


class QueueSource(Source):
    name = "queue"

    def __init__(self, reader: DeadLetterReader, describe: Callable[[], Queue]) -> None:
        super().__init__(ordered=reader.ordered)
        self.backlog = reader.backlog
        self._reader = reader
        self._describe = describe

    def take(self, count: int) -> Sequence[Delivery]:
        taken = self._reader.take(count)
        self.at_limit = self._reader.at_limit
        return taken

    def remove(self, taken: Sequence[Delivery]) -> set[str]:
        return self._reader.remove(taken)

    def count(self, _limit: int | None = None) -> int:
        return self._describe().total

    def count_at_start(self, _limit: int | None = None) -> int:
        """Return the count from when the queue was opened, which is before the archive is read."""
        return self.backlog.count

    def keep(self) -> None:
        self._reader.keep()


class ArchiveSource(Source):
    name = "archive"

    def __init__(self, archive: DeadLetterArchive, queue: str) -> None:
        super().__init__(ordered=is_fifo(queue))
        self._archive = archive
        self._queue = queue
        self._messages = archive.messages(queue)
        self._taken: dict[str, ArchivedMessage] = {}

    def take(self, count: int) -> Sequence[Delivery]:
        messages = list(islice(self._messages, count))
        for message in messages:
            self._taken[message.id] = replace(message, delivery=replace(message.delivery, body="", attributes={}))
        return [message.delivery for message in messages]

    def remove(self, taken: Sequence[Delivery]) -> set[str]:
        messages = [self._taken[delivery.sqs_message_id] for delivery in taken]
        return {message.id for message in self._archive.remove(messages)}

    def count(self, limit: int | None = None) -> int:
        return self._archive.count(self._queue, limit)

    def dated(self, message: DeadLetteredMessage) -> DeadLetteredMessage:
        return replace(message, archived_at=self._taken[message.id].archived_at or None)
