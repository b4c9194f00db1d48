"""Reads the messages in a consumer's dead-letter queue and its archive, without removing them."""

from __future__ import annotations

import os
import sys
from collections import Counter
from collections.abc import Callable, Collection, Generator, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import islice
from typing import TYPE_CHECKING, Final, Protocol, Self, TypeAlias, TypeVar, cast

from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import Clients, shared
from claim_check.aws.wiring import inbox_table, polled_queue
from claim_check.dead_letters.archive import ArchivedMessage
from claim_check.dead_letters.backlog import Backlog
from claim_check.dead_letters.bucket import S3DeadLetterArchive
from claim_check.dead_letters.reader import DeadLetterReader
from claim_check.errors import ClaimCheckError, InvalidSetting
from claim_check.inbox import Inbox
from claim_check.messages.delivery import MessageQueue, is_fifo, queue_name
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings, DeadLetterSettings, IngestSettings
from claim_check.spec.limits import SQS_MAX_IN_FLIGHT
from claim_check_ops.discovery import deployments
from claim_check_ops.discovery.inventory import current_inventory
from claim_check_ops.operations.dlq.bodies import without_body
from claim_check_ops.operations.dlq.ingests import NoRows, NotificationInspector, queue_settings
from claim_check_ops.operations.dlq.role import ConsumerRole
from claim_check_ops.operations.events.dead_letters import PARALLEL, DeadLetteredMessage, MessageInspector
from claim_check_ops.operations.events.origin import Origins
from claim_check_ops.operations.events.republishing import ONLY_HERE
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.shell.aws import Queue, get_queue
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.terminal import echo

if TYPE_CHECKING:
    from mypy_boto3_sqs import SQSClient

    from claim_check.dead_letters.archive import DeadLetterArchive
    from claim_check.inbox import InboxStore
    from claim_check.messages.delivery import Delivery
    from claim_check.payloads.objects import ObjectStore

_Window = TypeVar("_Window")

WINDOW: Final = 200
"""The number of messages to read in one batch, which this package calls a window."""

COUNTED_AHEAD: Final = 1000
"""How many archived messages to count beyond the read limit. S3 lists this many in one request."""

_MAX_SKEW_SECONDS: Final = 300.0
"""AWS rejects requests from a machine whose clock is further off than this."""

AT_LIMIT: Final = (
    f"SQS allows about {SQS_MAX_IN_FLIGHT:,} messages in flight, and each message that is read stays in flight until "
    "the read ends. To reach the rest, redrive or delete some of those that `claim-check dlq list` shows, and try again"
)


class PartlyRead(ClaimCheckError):
    """Nothing was found in the part of a dead-letter queue that SQS returned."""


class Source(Protocol):
    """A place that holds dead-lettered messages: the queue, read by a `DeadLetterReader`, or its archive."""

    @property
    def name(self) -> str:
        """The name of the place that holds the dead-lettered messages, such as ``queue`` or ``archive``."""

    @property
    def ordered(self) -> bool:
        """Whether the messages in a group must stay in order."""

    def take(self, count: int) -> Sequence[Delivery]:
        """Return up to ``count`` more messages, or an empty sequence if there are none left."""

    def keep(self) -> None:
        """Keep the taken messages hidden from other readers. Call this regularly."""

    def remove(self, taken: Sequence[Delivery]) -> Collection[str]:
        """Delete messages, and return the IDs of any that couldn't be deleted."""

    def give_back(self) -> Collection[str]:
        """Make the remaining messages visible again, and return the IDs of any that stay hidden until their timeout."""


def is_at_limit(source: Source) -> bool:
    """Return whether a source ran dry only because SQS allows no more messages in flight."""
    return isinstance(source, DeadLetterReader) and source.at_limit


def backlog_of(source: Source) -> Backlog:
    """Return what a source held when the read began. Only a queue has arrivals."""
    return source.backlog if isinstance(source, DeadLetterReader) else Backlog()


class _WatchedArchive(S3DeadLetterArchive):
    """An archive that reports each read. A FIFO archive can take many minutes to yield its first message."""

    on_read: Callable[[], object] | None = None

    def _read_all(self, listed: Iterator[Sequence[str]]) -> Iterator[ArchivedMessage]:
        for message in super()._read_all(listed):
            if self.on_read is not None:
                self.on_read()
            yield message


class ArchiveSource:
    """A `Source` that reads a dead-letter queue's archive, starting with the oldest messages."""

    name = "archive"

    def __init__(self, archive: DeadLetterArchive, queue: str) -> None:
        """Read the archived messages of the dead-letter queue named ``queue``."""
        self._archive = archive
        self.ordered = is_fifo(queue)
        self._messages = archive.messages(queue)
        self._taken: dict[str, ArchivedMessage] = {}

    def take(self, count: int) -> Sequence[Delivery]:
        messages = list(islice(self._messages, count))
        for message in messages:
            self._taken[message.id] = replace(message, delivery=replace(message.delivery, body="", attributes={}))
        return [message.delivery for message in messages]

    def dated(self, message: DeadLetteredMessage) -> DeadLetteredMessage:
        """Return a copy of an archived message, with its ``archived_at`` time filled in."""
        return replace(message, archived_at=self._taken[message.id].archived_at or None)

    def keep(self) -> None:
        """Do nothing, because archived messages have no SQS visibility timeout to extend."""

    def remove(self, taken: Sequence[Delivery]) -> set[str]:
        messages = [self._taken[delivery.sqs_message_id] for delivery in taken]
        return {message.id for message in self._archive.remove(messages)}

    def give_back(self) -> set[str]:
        """Release nothing, because archived messages are never hidden."""
        return set()


Visit: TypeAlias = Callable[[Source, Sequence[DeadLetteredMessage]], object]


@dataclass(slots=True)
class Sample:
    """The result of reading a dead-letter queue and its archive once.

    Attributes:
        seen: The number of distinct messages read from the selected source queues, before the caller's filter is
            applied.
        received: The number of messages read from all source queues. A message that is in both the dead-letter queue
            and the archive counts twice.
        arrived: How many of those arrived during the read.
        totals: The approximate number of messages in each source when the read began.
        counted_all: False if counting the archived messages stopped at a limit. The archive's total is then a lower
            bound.
        complete: False if the caller ended the read early. Even otherwise, some messages may be `unseen`.
        at_limit: Whether the read ended at SQS's limit for in-flight messages.
        hidden: The IDs of messages that couldn't be released, and stay hidden until their visibility timeout ends.
        other_queues: The number of messages from each source queue that the command doesn't select, such as another
            consumer's queue. These messages are left out of the sample.
    """

    messages: list[DeadLetteredMessage] = field(default_factory=list)
    seen: int = 0
    received: int = 0
    arrived: int = 0
    totals: dict[str, int] = field(default_factory=dict)
    counted_all: bool = True
    complete: bool = True
    at_limit: bool = False
    hidden: set[str] = field(default_factory=set)
    other_queues: Counter[str] = field(default_factory=Counter)
    backlog: Backlog = field(default_factory=Backlog)

    @property
    def unseen(self) -> int:
        """The approximate number of messages that weren't read."""
        missing = sum(self.totals.values()) - (self.received - self.arrived)
        return max(int(self.at_limit), missing, self.backlog.missed)

    @property
    def is_partial(self) -> bool:
        """Whether the caller's limit or SQS's ended the read before the last message."""
        return self.at_limit or (self.unseen > 0 and not self.complete)


@dataclass(frozen=True, kw_only=True)
class DeadLetterQueue:
    """A dead-letter queue, with the clients and settings that are needed to work on its messages.

    Attributes:
        source_queue: The name of the queue whose dead-lettered messages are selected. None means the consumer's queue,
            or every queue if ``url`` isn't the consumer's dead-letter queue.
        ingest: The settings of the S3 ingest that owns the dead-letter queue, or None if a consumer owns it.
        monitor: The settings of the function that archives the messages, if they are known.
        log_group: The log group of the consumer or ingest, if it's known.
    """

    settings: ConsumerSettings
    url: str
    sqs: SQSClient
    queue: MessageQueue
    inbox: InboxStore
    objects: ObjectStore
    archive: DeadLetterArchive | None = None
    runtime: Runtime = field(default_factory=Runtime)
    parallel: int = PARALLEL
    role: ConsumerRole = field(default_factory=ConsumerRole)
    source_queue: str | None = None
    ingest: IngestSettings | None = None
    monitor: DeadLetterSettings | None = None
    log_group: str | None = None

    @classmethod
    def of(
        cls,
        settings: ConsumerSettings,
        *,
        url: str | None = None,
        archive_bucket: str | None = None,
        clients: Clients | None = None,
    ) -> Self:
        """Connect to a consumer's dead-letter queue on AWS.

        Raises:
            InvalidSetting: The consumer has no dead-letter queue.
        """
        url = url or settings.dlq_url
        if url is None:
            raise InvalidSetting(
                f"Consumer {settings.consumer} has no dead-letter queue: failed messages block their group, and "
                "can't be redriven or given another file. Fix: deploy a handler that accepts the message, or skip it "
                f"and publish the corrected data as a new event, {ONLY_HERE}, without any items that are "
                "already committed. "
                f"`{suggest('inbox list', consumer=settings.service)}` prints the command to skip it. "
                "To read a former dead-letter queue, pass --dlq-url"
            )
        clients = clients or shared()
        runtime = Runtime()
        return cls(
            settings=settings,
            url=url,
            sqs=clients.sqs,
            queue=polled_queue(settings, clients),
            inbox=inbox_table(settings.inbox_table, clients, runtime),
            objects=S3ObjectStore(clients.s3),
            archive=None if archive_bucket is None else _WatchedArchive(clients.s3, archive_bucket),
            runtime=runtime,
        )

    @property
    def is_missing(self) -> bool:
        """Whether the consumer has no dead-letter queue.

        If so, ``url`` is the URL of the consumer's main queue, and callers must never receive from that URL.
        """
        return self.settings.dlq_url is None and self.url == self.settings.queue_url

    @cached_property
    def inspector(self) -> MessageInspector | NotificationInspector:
        """The object that decodes this queue's messages, which are S3 notifications if an `S3Ingest` owns the queue."""
        own = queue_name(self.settings.queue_url)
        origins = Origins(own=own, named=self.source_queue, all_named=self.url != self.settings.dlq_url)
        if self.ingest is not None:
            return NotificationInspector(self.ingest, origins, self.objects, parallel=self.parallel)
        return MessageInspector(
            self.settings, self.inbox, self.objects, origins=origins, runtime=self.runtime, parallel=self.parallel
        )

    @cached_property
    def inbox_changes(self) -> Inbox:
        """The `Inbox` through which commands change the consumer's rows."""
        ttl = self.settings.inbox_ttl_seconds
        return Inbox(self.inbox, consumer=self.settings.consumer, ttl_seconds=ttl, runtime=self.runtime)

    def watch_fifo_archive(self, on_read: Callable[[], object]) -> None:
        """From now on, call ``on_read`` for each object read from a FIFO archive. It can raise to end the read."""
        if is_fifo(self.url) and isinstance(self.archive, _WatchedArchive):
            self.archive.on_read = on_read

    def describe(self) -> Queue:
        """Fetch the queue's ARN, retention, and approximate number of messages."""
        return get_queue(self.sqs, self.url)

    def count(self, source: Source, limit: int | None = None) -> int:
        """Return the approximate number of messages in ``source``, which is the dead-letter queue or its archive.

        The queue's count includes in-flight messages. ``limit`` applies only to the archive.
        """
        if source.name == ArchiveSource.name and self.archive is not None:
            return self.archive.count(queue_name(self.url), limit)
        return self.describe().total

    def count_at_start(self, source: Source, limit: int | None = None) -> int:
        """Return `count`, except that the queue's is from the moment when `sources` opened it."""
        return source.backlog.count if isinstance(source, DeadLetterReader) else self.count(source, limit)

    @contextmanager
    def sources(self, hidden: set[str]) -> Iterator[Sequence[Source]]:
        """Open readers for the archive, if there is one, and the dead-letter queue, for use in a ``with`` block.

        The archive's reader comes first in the list, because its messages are older. When the block ends, the messages
        that are still in flight are made visible in the queue again.

        Args:
            hidden: A set to which this method adds the IDs of any messages that it couldn't make visible again.
        """
        archive = [] if self.archive is None else [ArchiveSource(self.archive, queue_name(self.url))]
        with self.reader(hidden, self._count_backlog()) as reader:
            yield [*archive, reader]

    @contextmanager
    def reader(self, hidden: set[str], backlog: Backlog | None = None) -> Iterator[DeadLetterReader]:
        """Open only the queue's reader. Unlike `sources`, this needs no permission to count the messages."""
        backlog = backlog or Backlog(began_at=self.runtime.now() + _MAX_SKEW_SECONDS, ordered=is_fifo(self.url))
        parallel = min(self.parallel, 8)
        reader = DeadLetterReader(self.queue, self.url, runtime=self.runtime, parallel=parallel, backlog=backlog)
        try:
            yield reader
        finally:
            try:
                hidden |= reader.give_back()
            except KeyboardInterrupt:
                hidden |= reader.give_back()
                raise

    def ahead(self, source: Source, windows: Generator[_Window, None, None]) -> Generator[_Window, None, None]:
        """Wrap an iterator of message batches (``windows``) so that the next batch is prefetched.

        A FIFO source isn't prefetched, because a group yields more messages only after earlier ones are deleted.
        """
        return one_ahead(windows) if self.parallel > 1 and not source.ordered else windows

    def sample(
        self,
        limit: int | None = None,
        *,
        visit: Visit | None = None,
        keep: Callable[[DeadLetteredMessage], object] = lambda _: True,
        bodies: bool = True,
        arrivals: bool = True,
        on_progress: Callable[[int, int], object] = lambda *_: None,
    ) -> Sample:
        """Read up to ``limit`` dead-lettered messages, and then release them.

        Several source queues can share one dead-letter queue. Messages from a source queue that the command doesn't
        select are counted, but are left out of the sample.

        Args:
            limit: The maximum number of messages to read, or None for all of them.
            visit: Called with each batch of messages, and may delete them. If it returns true, reading stops.
            keep: Called once for each message. It returns whether to include the message in the sample.
            bodies: If false, only ``visit`` gets whole messages. See `without_body`.
            arrivals: If false, messages that arrive during the read are only counted.
            on_progress: Called with the number of messages read so far, and the approximate total.
        """
        sample = Sample()
        archived = set[str]()
        with self.sources(sample.hidden) as sources, ExitStack() as reading:
            self._estimate_totals(sample, sources, limit, may_stop_early=visit is not None)
            for source in sources:
                sample.backlog = backlog_of(source)
                windows = self.ahead(source, _windows(source, (limit or sys.maxsize) - sample.received))
                for window in reading.enter_context(closing(windows)):
                    older = [delivery for delivery in window if not sample.backlog.is_newer(delivery)]
                    sample.received += len(window)
                    sample.arrived += len(window) - len(older)
                    messages = self._decode(source, window if arrivals else older)
                    new = _tally(sample, source, messages, archived)
                    sample.messages += filter(keep, new if bodies else map(without_body, new))
                    on_progress(sample.seen, sum(sample.totals.values()))
                    source.keep()
                    if visit and visit(source, _without_other_queues(messages)):
                        sample.complete = False
                        return sample
                if source.name == ArchiveSource.name and sample.received != limit:  # the archive was read to its end
                    sample.counted_all = True
                sample.at_limit = is_at_limit(source)
        sample.complete = limit is None or sample.received < limit
        return sample

    def _count_backlog(self) -> Backlog:
        """Count the queue's messages. The operator's clock is trusted only if it shows the same second as SQS's."""
        queue = self.describe()
        now = self.runtime.now()
        began_at = now if queue.described_at is None else queue.described_at + 1
        counted_at = now if began_at - 1 <= now <= began_at else began_at
        return Backlog(
            began_at=began_at, count=queue.total, counted_at=counted_at, in_flight=queue.in_flight, ordered=queue.fifo
        )

    def _estimate_totals(
        self, sample: Sample, sources: Sequence[Source], limit: int | None, *, may_stop_early: bool
    ) -> None:
        reads_all = limit is None and not may_stop_early
        count_up_to = None if reads_all else (limit or 0) + COUNTED_AHEAD
        sample.totals |= {source.name: self.count_at_start(source, count_up_to) for source in sources}
        sample.counted_all = count_up_to is None or sample.totals.get(ArchiveSource.name, 0) < count_up_to

    def _decode(self, source: Source, window: Sequence[Delivery]) -> Sequence[DeadLetteredMessage]:
        messages = self.inspector.read(window, source=source.name)
        return list(map(source.dated, messages)) if isinstance(source, ArchiveSource) else messages


def _tally(
    sample: Sample, source: Source, messages: Sequence[DeadLetteredMessage], archived: set[str]
) -> list[DeadLetteredMessage]:
    """Add a window to the sample's counts, and return its new messages from the selected source queues.

    ``archived`` collects the IDs of archived messages, so that their duplicates in the queue don't count as new.
    """
    new = [message for message in messages if message.id not in archived]
    selected = _without_other_queues(new)
    sample.other_queues.update(message.source_queue or "-" for message in new if message.origin == "other")
    sample.seen += len(selected)
    if source.name == ArchiveSource.name:  # the archive is read first
        archived.update(message.id for message in new)
        sample.totals[source.name] = max(sample.totals[source.name], sample.received)
    return selected


def _without_other_queues(messages: Sequence[DeadLetteredMessage]) -> list[DeadLetteredMessage]:
    return [message for message in messages if message.origin != "other"]


def selected_messages(sample: Sample, selection: Selection, now: float) -> list[DeadLetteredMessage]:
    """Return the messages of a sample that match a selection at the time ``now``.

    Raises:
        InvalidSetting: There are messages but none of them matches, or an ID matches events of several tenants.
        PartlyRead: None of the messages up to SQS's in-flight limit matches.
    """
    selected = [message for message in sample.messages if selection.matches(message, now=now)]
    if sample.messages and not selected:
        kinds = Counter(message.kind for message in sample.messages)
        raise no_match(selection, kinds, unseen=sample.unseen, at_limit=sample.at_limit)
    selection.refuse_ambiguous((message.tenant_id, message.ids) for message in selected)
    return selected


def no_match(
    selection: Selection, kinds: Counter[tuple[str, str, str]], *, unseen: int, at_limit: bool
) -> ClaimCheckError:
    """Return the error for filters that match nothing. At SQS's limit they may be right, so it's no usage error."""
    error = selection.without_match(kinds, unseen=unseen)
    return PartlyRead(f"{error}. {AT_LIMIT}") if at_limit else error


def _windows(source: Source, most: int) -> Generator[Sequence[Delivery], None, None]:
    while most > 0 and (window := source.take(min(WINDOW, most))):
        most -= len(window)
        yield window


def one_ahead(windows: Generator[_Window, None, None]) -> Generator[_Window, None, None]:
    """Yield each batch in ``windows``, reading the next batch in a thread while the caller works on the current one."""
    with ThreadPoolExecutor(1, thread_name_prefix="ahead") as pool:
        coming = pool.submit(next, windows, None)
        while (window := coming.result()) is not None:
            coming = pool.submit(next, windows, None)
            yield window


def find_dlq(
    function: str | None,
    consumer: str | None = None,
    url: str | None = None,
    archive_bucket: str | None = None,
    *,
    archive: bool = True,
    ingest: str | None = None,
    required: bool = True,
) -> DeadLetterQueue:
    """Find the dead-letter queue that is selected by a command's CLI options.

    If the consumer has no dead-letter queue and ``required`` is false, the result is a placeholder whose `is_missing`
    is true.
    """
    inventory = current_inventory()
    deployed = deployments.dead_letter_source(
        inventory, os.environ, function=function, consumer=consumer, ingest=ingest
    )
    if ingest is not None or not deployed.is_consumer:
        ingest_settings = IngestSettings.from_environment(deployed.variables)
        url = url or ingest_settings.dlq_url
        if not url:
            raise InvalidSetting(
                "This ingest has no dead-letter queue: a failed notification blocks its group, and can't be redriven "
                "or skipped. Fix: find the error in its function's log, and deploy a handler that accepts or ignores "
                "the object. To read a former dead-letter queue, pass --dlq-url"
            )
        has_listed_functions = function is None and deployed.deployed_name is not None
        omits_archive = archive and archive_bucket is None  # reading it by default would need more permissions
        if omits_archive and has_listed_functions and (found := deployments.archive_bucket(inventory, {}, url)):
            echo(f"Any archived messages are left out. To include them, add --archive-bucket {found}", err=True)
        bucket = archive_bucket if archive else None
        dlq = DeadLetterQueue.of(queue_settings(ingest_settings), url=url, archive_bucket=bucket)
        return replace(dlq, inbox=cast("InboxStore", NoRows()), ingest=ingest_settings, log_group=deployed.logs)
    settings = ConsumerSettings.from_environment(deployed.variables)
    url = url or settings.dlq_url
    if url is None and not required:
        return DeadLetterQueue.of(settings, url=settings.queue_url)
    if archive and archive_bucket is None and url is not None:
        archive_bucket = deployments.archive_bucket(inventory, {} if function else os.environ, url)
    dlq = DeadLetterQueue.of(settings, url=url, archive_bucket=archive_bucket if archive else None)
    dlq = replace(dlq, log_group=deployed.logs)
    if archive_bucket is not None:
        dlq = replace(dlq, monitor=deployments.archive_settings(inventory, {} if function else os.environ, dlq.url))
    if settings.payload_access == "none":
        return dlq
    return replace(dlq, role=ConsumerRole(settings.payload_role or deployed.role))
