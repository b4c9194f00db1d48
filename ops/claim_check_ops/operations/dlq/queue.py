"""Reads the messages in a consumer's dead-letter queue and its archive, without removing them."""

import sys
from collections import Counter
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import islice
from typing import ClassVar, Final, Self, cast

from botocore.exceptions import ClientError

from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import Clients, shared
from claim_check.dead_letters.archive import ArchivedMessage, DeadLetterArchive
from claim_check.dead_letters.backlog import Backlog
from claim_check.dead_letters.bucket import S3DeadLetterArchive
from claim_check.dead_letters.reader import DeadLetterReader
from claim_check.errors import ClaimCheckError, InvalidSetting
from claim_check.inbox import InboxRow, InboxStore
from claim_check.inbox.repairs import InboxRepairs
from claim_check.inbox_stores import inbox_table
from claim_check.messages.delivery import Delivery, MessageQueue, is_fifo, queue_name
from claim_check.messages.payload_kinds import Inline
from claim_check.payloads.objects import ObjectStore
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings, DeadLetterSettings, IngestSettings
from claim_check.spec.limits import SQS_MAX_IN_FLIGHT
from claim_check.stub_types import SQSClient
from claim_check.worker.wiring import polled_queue
from claim_check_ops.discovery.catalog import Target, discover
from claim_check_ops.discovery.components import Consumer, Ingest
from claim_check_ops.operations.defaults import MAX_LOOKUP_ROWS
from claim_check_ops.operations.dlq.ingests import NoRows, NotificationInspector, queue_settings
from claim_check_ops.operations.dlq.role import ConsumerRole
from claim_check_ops.operations.dlq.sources import ArchiveSource, QueueSource, Source
from claim_check_ops.operations.events.advice import ONLY_HERE
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.operations.events.inspector import PARALLEL, MessageInspector
from claim_check_ops.operations.events.source_queues import Origins
from claim_check_ops.shell.aws import Queue, get_queue
from claim_check_ops.shell.suggestions import suggest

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


class Observer:
    """Is told what an operation does while it runs. This one ignores it; the CLI and the console have their own."""

    def warn(self, text: str, command: str = "") -> None:
        """Tell the operator something that can't wait for the report, with any command that the text introduces."""

    def reading(self) -> AbstractContextManager[Callable[[str], object]]:
        """Wrap a long read, and provide a function that reports its progress. Both may raise to end the read."""
        return nullcontext(lambda _: None)


class _WatchedArchive(S3DeadLetterArchive):
    """An archive that reports each read. A FIFO archive can take many minutes to yield its first message."""

    on_read: Callable[[], object] | None = None

    def _read_all(self, listed: Iterator[Sequence[str]]) -> Iterator[ArchivedMessage]:
        for message in super()._read_all(listed):
            if self.on_read is not None:
                self.on_read()
            yield message


type Visit = Callable[[Source, Sequence[DeadLetteredMessage]], object]


@dataclass(slots=True)
class Sample:
    """The result of reading a dead-letter queue and its archive once, which counts what it couldn't see.

    Attributes:
        seen: The number of distinct messages from the selected source queues, before the caller's filter.
        received: The number of all messages that were read. One that's both queued and archived counts twice.
        arrived: How many of those arrived during the read.
        totals: The approximate number of messages in each source when the read began.
        counted_all: False if counting the archive stopped at a limit, so that its total is a lower bound.
        complete: False if the caller ended the read early. Even otherwise, some messages may be `unseen`.
        at_limit: Whether the read ended at SQS's limit for in-flight messages.
        hidden: The IDs of messages that couldn't be released, and stay hidden until their visibility timeout ends.
        other_queues: The number of messages that were left out, by their source queue, such as another consumer's.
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
        missing = sum(self.totals.values()) - (self.received - self.arrived)
        return max(int(self.at_limit), missing, self.backlog.missed)

    @property
    def is_partial(self) -> bool:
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
    observer: Observer = field(default_factory=Observer)

    @classmethod
    def of(
        cls,
        settings: ConsumerSettings,
        *,
        url: str | None = None,
        archive_bucket: str | None = None,
        clients: Clients | None = None,
    ) -> Self:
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
        """Whether the consumer has no dead-letter queue. ``url`` is then its main queue's: never receive from it."""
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

    def dead_lettered_rows(self) -> list[InboxRow]:
        """Return the consumer's rows of dead letters, or none if the operator may not search the inbox."""
        try:
            rows = islice(self.inbox.open_rows(self.settings.consumer, state="DEAD_LETTERED"), MAX_LOOKUP_ROWS)
            return [row for row in rows if row.is_dead_letter]
        except ClaimCheckError, ClientError:
            return []

    @cached_property
    def inbox_changes(self) -> InboxRepairs:
        ttl = self.settings.inbox_ttl_seconds
        return InboxRepairs(self.inbox, consumer=self.settings.consumer, ttl_seconds=ttl, runtime=self.runtime)

    def watch_fifo_archive(self, on_read: Callable[[], object]) -> None:
        """From now on, call ``on_read`` for each object read from a FIFO archive. It can raise to end the read."""
        if is_fifo(self.url) and isinstance(self.archive, _WatchedArchive):
            self.archive.on_read = on_read

    def describe(self) -> Queue:
        return get_queue(self.sqs, self.url)

    @contextmanager
    def sources(self, hidden: set[str]) -> Iterator[Sequence[Source]]:
        """Open the archive, if there is one, and then the queue, whose messages are newer.

        At the end, the messages in flight are released. ``hidden`` receives the IDs of those that couldn't be.
        """
        archive = [] if self.archive is None else [ArchiveSource(self.archive, queue_name(self.url))]
        with self.reader(hidden, self._count_backlog()) as reader:
            yield [*archive, QueueSource(reader, self.describe)]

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

    def ahead[Window](self, source: Source, windows: Generator[Window]) -> Generator[Window]:
        """Prefetch the next window, unless the source is FIFO: a group yields more only after deletions."""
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
        """Read up to ``limit`` messages, and then release them. Those from other source queues are only counted.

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
        with self.observer.reading() as show, self.sources(sample.hidden) as sources, ExitStack() as reading:
            self._estimate_totals(sample, sources, limit, may_stop_early=visit is not None)
            for source in sources:
                sample.backlog = source.backlog
                windows = self.ahead(source, _windows(source, (limit or sys.maxsize) - sample.received))
                for window in reading.enter_context(closing(windows)):
                    older = [delivery for delivery in window if not sample.backlog.is_newer(delivery)]
                    sample.received += len(window)
                    sample.arrived += len(window) - len(older)
                    messages = self._decode(source, window if arrivals else older)
                    new = _tally(sample, source, messages, archived)
                    sample.messages += filter(keep, new if bodies else map(without_body, new))
                    on_progress(sample.seen, sum(sample.totals.values()))
                    show(f"Receiving: {sample.seen} of {sum(sample.totals.values())}")
                    source.keep()
                    if visit and visit(source, _without_other_queues(messages)):
                        sample.complete = False
                        return sample
                if source.name == ArchiveSource.name and sample.received != limit:  # the archive was read to its end
                    sample.counted_all = True
                sample.at_limit = source.at_limit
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
        sample.totals |= {source.name: source.count_at_start(count_up_to) for source in sources}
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


def _windows(source: Source, most: int) -> Generator[Sequence[Delivery]]:
    while most > 0 and (window := source.take(min(WINDOW, most))):
        most -= len(window)
        yield window


def one_ahead[Window](windows: Generator[Window]) -> Generator[Window]:
    """Yield each batch, while a thread reads the next."""
    with ThreadPoolExecutor(1, thread_name_prefix="ahead") as pool:
        coming = pool.submit(next, windows, None)
        while (window := coming.result()) is not None:
            coming = pool.submit(next, windows, None)
            yield window


def find_dlq(
    target: Target,
    url: str | None = None,
    archive_bucket: str | None = None,
    *,
    owner: Consumer | Ingest | None = None,
    archive: bool = True,
    required: bool = True,
) -> DeadLetterQueue:
    """Find the dead-letter queue of the target, or of ``owner``. Unless it's ``required``, it may be `is_missing`."""
    catalog = discover()
    owner = owner or catalog.consumer_or_ingest(target)
    url = url or owner.settings.dlq_url
    if isinstance(owner, Ingest):
        if not url:
            raise InvalidSetting(
                "This ingest has no dead-letter queue: a failed notification blocks its group, and can't be redriven "
                "or skipped. Fix: find the error in its function's log, and deploy a handler that accepts or ignores "
                "the object. To read a former dead-letter queue, pass --dlq-url"
            )
        if archive and archive_bucket is None and owner.function.deployed_name is not None:
            archive_bucket = discover({}).archive_bucket(url)  # the shell's variables can only be a consumer's
        bucket = archive_bucket if archive else None
        dlq = DeadLetterQueue.of(queue_settings(owner.settings), url=url, archive_bucket=bucket)
        return replace(dlq, inbox=cast("InboxStore", NoRows()), ingest=owner.settings, log_group=owner.function.logs)
    settings = owner.settings
    if url is None and not required:
        return DeadLetterQueue.of(settings, url=settings.queue_url)
    if archive and archive_bucket is None and url is not None:
        archive_bucket = catalog.archive_bucket(url, target)
    dlq = DeadLetterQueue.of(settings, url=url, archive_bucket=archive_bucket if archive else None)
    dlq = replace(dlq, log_group=owner.function.logs)
    if archive_bucket is not None:
        dlq = replace(dlq, monitor=catalog.archive_settings(dlq.url, target))
    if settings.payload_access == "none":
        return dlq
    return replace(dlq, role=ConsumerRole(settings.payload_role or owner.function.role))


# --- Messages without their bodies -----------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True, kw_only=True)
class _Dropped(Inline):
    """Takes the place of an inline payload, and gives its envelope the same size and fingerprint."""

    length: int
    digest: str

    @property
    def content_length(self) -> int:
        return self.length

    @property
    def sha256(self) -> str:
        return self.digest


class _DroppedUnverified(_Dropped):
    __slots__ = ()

    verified: ClassVar[bool] = False


def without_body(message: DeadLetteredMessage) -> DeadLetteredMessage:
    """Return a message that can be selected, planned, and listed, but must never be sent, exported, or backed up."""
    envelope = message.envelope
    if envelope is not None and isinstance(inline := envelope.payload, Inline):
        kind = _Dropped if inline.verified else _DroppedUnverified
        dropped = kind(content_type=inline.content_type, body="", length=inline.content_length, digest=inline.sha256)
        envelope = replace(envelope, payload=dropped)
    body = message.delivery.body if message.delivery.replacement_note else ""  # the note names the original file
    delivery = replace(message.delivery, body=body, receipt_handle="")
    return replace(message, delivery=delivery, envelope=envelope, row=message.row and message.row.without_copy())
