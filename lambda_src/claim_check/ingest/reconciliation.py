"""Compares a bucket with its ledger, and queues a synthetic event for every difference.

The bucket listing and the ledger rows are both sorted by key, so they're merged as streams, in constant memory. A
synthetic event records the ETag and row revision that were seen. The ingester applies the event only if the row is
unchanged and the bucket still matches the event. So the comparison needn't be exact, and notifications can keep
arriving while the reconciliation runs.
"""

import hashlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal

from claim_check.errors import AccessDenied, Unavailable
from claim_check.ingest.events import Seen, same_second
from claim_check.ingest.ledger import LedgerRow, LedgerTable, unknown_state_of
from claim_check.ingest.notifications import synthetic
from claim_check.messages.delivery import MessageQueue, OutgoingMessage, SendResult, is_fifo
from claim_check.metrics import Metric
from claim_check.reconciliation.runs import Checkpoint, MemoryCheckpoint, Reconciliation, Run
from claim_check.runtime import Retry, Runtime
from claim_check.spec import object_keys
from claim_check.spec.limits import SQS_MAX_BATCH_ENTRIES
lazy from claim_check.payloads.objects import ListedObject, ObjectListing, ObjectReader
lazy from claim_check.settings import KeyFilter, ReconciliationSettings

SETTLE_SECONDS: Final = 60.0
"""How long an object must stay missing before it's reported, because its delete event may still be on its way."""

RESERVE_SECONDS: Final = 180.0
"""The time reserved at the end of a run to recheck missing objects and send their events."""

_SEND_RESERVE_SECONDS: Final = 30.0
"""The time that rechecking missing objects must leave for sending the last events and saving the progress."""

SETTLE_EVERY_SECONDS: Final = 240.0
SETTLE_EVERY_KEYS: Final = 10_000
MAX_MISSING: Final = 1000
_RETRY: Final = Retry(attempts=6)


@dataclass(frozen=True, slots=True)
class Difference:
    """An object about which the bucket and the ledger disagree.

    Attributes:
        kind: ``new`` if only the bucket has the object, ``changed`` if the ledger records different content, or
            ``gone`` if only the ledger has the object. ``archived`` is a new or changed object that the ingester can't
            read until it's restored, so no event is queued for it.
    """

    kind: Literal["new", "changed", "gone", "archived"]
    key: str = field(repr=False)
    seen: Seen


class LedgerReconciliation(Reconciliation):
    COUNTS = ("listed", "young", "new", "changed", "gone", "archived", "queued")

    def __init__(
        self,
        settings: ReconciliationSettings,
        *,
        listing: ObjectListing,
        ledger: LedgerTable,
        checkpoint: Checkpoint,
        objects: ObjectReader,
        queue: MessageQueue,
        runtime: Runtime,
        dry_run: bool = False,
        on_difference: Callable[[Difference], object] = lambda _: None,
    ) -> None:
        """Assemble a reconciliation from its parts. A dry run doesn't queue or save anything."""
        super().__init__(
            checkpoint=MemoryCheckpoint() if dry_run else checkpoint,
            scope=settings.bucket,
            every_seconds=settings.every_seconds,
            runtime=runtime,
        )
        self._settings = settings
        self._listing = listing
        self._ledger = ledger
        self._objects = objects
        self._queue = queue
        self._dry_run = dry_run
        self._on_difference = on_difference
        self._prefixes = prefixes_of(settings.filters)
        self._max_missing = min(MAX_MISSING, int(settings.rate * SETTLE_SECONDS))
        self._missing: list[tuple[Difference, dict[str, int]]] = []  # each with the listing's counters at its key
        self._messages: list[OutgoingMessage] = []
        self._next_send = 0.0

    def _compare(self, run: Run) -> bool:
        self._missing = []
        self._messages = []
        after = run.progress.after
        keys = 0
        settled_at = self._runtime.monotonic()
        for key, listed, row in self._side_by_side(after):
            if keys and run.seconds_left() < RESERVE_SECONDS:
                self._settle(run, after)
                return False
            if self._is_notified(key):
                self._compare_key(run, key, listed, row)
            after = key
            keys = keys + 1
            elapsed = self._runtime.monotonic() - settled_at
            enough = elapsed > SETTLE_EVERY_SECONDS or len(self._missing) >= self._max_missing
            if enough or (keys % SETTLE_EVERY_KEYS == 0 and not self._missing):
                if not self._settle(run, after):
                    return False
                settled_at = self._runtime.monotonic()
        return self._settle(run, after)

    def _emit(self, run: Run) -> None:
        self._runtime.telemetry.count(Metric.INGEST_LISTED, run.counted("listed"))
        differences = sum(run.counted(kind) for kind in ("new", "changed", "gone"))
        self._runtime.telemetry.count(Metric.INGEST_DIFFERENCES, differences)
        if archived := run.counted("archived"):
            self._runtime.telemetry.log(
                "warning",
                f"archived objects that were skipped: {archived}. Fix: list them with `claim-check ingest reconcile "
                "--reveal`, and restore them",
            )

    # --- Comparison -------------------------------------------------------------------------------------------------

    def _side_by_side(self, after: str) -> Iterator[tuple[str, ListedObject | None, LedgerRow | None]]:
        """Yield ``(key, listed object, ledger row)`` for each key after ``after``, in order.

        All keys under the filters' prefixes are included, whatever their suffix, because skipping them takes time too.
        """
        for prefix in self._prefixes:
            if after.startswith(prefix):
                yield from self._under(prefix, after)
            elif after.encode() < prefix.encode():
                yield from self._under(prefix, "")

    def _under(self, prefix: str, after: str) -> Iterator[tuple[str, ListedObject | None, LedgerRow | None]]:
        bucket = self._settings.bucket
        listing = self._listing.pages(bucket=bucket, prefix=prefix, start_after=after)
        objects = (listed for page in listing for listed in page)
        rows = iter(self._ledger.rows(bucket=bucket, prefix=prefix, start_after=after))
        listed = next(objects, None)
        row = next(rows, None)
        while listed is not None or row is not None:
            key = min((side.key for side in (listed, row) if side is not None), key=str.encode)
            in_bucket = listed is not None and listed.key == key
            in_ledger = row is not None and row.key == key
            yield key, listed if in_bucket else None, row if in_ledger else None
            if in_bucket:
                listed = next(objects, None)
            if in_ledger:
                row = next(rows, None)

    def _is_notified(self, key: str) -> bool:
        return not self._settings.filters or any(key_filter.matches(key) for key_filter in self._settings.filters)

    def _compare_key(self, run: Run, key: str, listed: ListedObject | None, row: LedgerRow | None) -> None:
        if row is not None and (error := unknown_state_of(row)):
            self._runtime.telemetry.log(
                "error", str(error), errorCode=error.code, payloadKeyHash=object_keys.key_hash(key)
            )
            return
        revision = None if row is None else row.revision
        if listed is None:
            if row is not None and row.state == "PRESENT":
                counts = {name: run.counts[name] for name in ("listed", "young", "new", "changed", "archived")}
                self._missing.append((Difference("gone", key, Seen(None, revision)), counts))
            return
        run.counts["listed"] += 1
        written_at = listed.last_modified.timestamp()
        if written_at > self._runtime.now() - self._settings.grace_seconds:
            run.counts["young"] += 1
            return
        seen = Seen(listed.etag, revision)
        if row is None or row.state == "DELETED":
            difference = Difference("new", key, seen)
        elif row.etag != listed.etag or not same_second(row.modified_at, written_at):
            difference = Difference("changed", key, seen)
        else:
            return
        if self._needs_restore(listed):
            difference = Difference("archived", key, seen)
        self._report_difference(run, difference)

    def _needs_restore(self, listed: ListedObject) -> bool:
        """Return whether the ingester would fail to read an object because it's archived."""
        if not listed.may_be_archived or self._settings.payload_access == "none":
            return False
        try:
            stored = self._objects.head(bucket=self._settings.bucket, key=listed.key)
        except AccessDenied, Unavailable:  # one object must not stop the run, and the ingester reports its own errors
            return False
        return stored is not None and stored.is_archived

    def _settle(self, run: Run, after: str) -> bool:
        """Finish reconciling the keys up to ``after``, and save the progress.

        Some objects may be in the ledger but not in the bucket listing. Their delete events may still be on the way, so
        these objects are checked again after a delay, and reported only if nothing has changed. Then any buffered
        synthetic events are sent to the queue.

        If time runs out, return False. The next call then resumes after the last object that was checked again.
        """
        if self._missing:
            self._runtime.sleep(SETTLE_SECONDS)
        bucket = self._settings.bucket
        reached = after
        for number, (difference, counts) in enumerate(self._missing, start=1):
            row = self._ledger.read(bucket=bucket, key=difference.key)
            unchanged = row is not None and row.revision == difference.seen.revision
            if unchanged and self._objects.head(bucket=bucket, key=difference.key) is None:
                self._report_difference(run, difference)
            if number < len(self._missing) and run.seconds_left() < _SEND_RESERVE_SECONDS:
                reached = difference.key
                run.counts |= counts
                break
        self._missing = []
        self._send(run)
        run.done(reached)
        return reached == after

    # --- Events -----------------------------------------------------------------------------------------------------

    def _report_difference(self, run: Run, difference: Difference) -> None:
        run.counts[difference.kind] += 1
        self._on_difference(difference)
        if self._dry_run or difference.kind == "archived":
            return
        self._messages.append(self._message(difference, run.progress.started_at))
        if len(self._messages) == SQS_MAX_BATCH_ENTRIES:
            self._send(run)

    def _message(self, difference: Difference, started_at: float) -> OutgoingMessage:
        bucket = self._settings.bucket
        key = difference.key
        body = synthetic(bucket=bucket, key=key, seen=difference.seen)
        if not is_fifo(self._settings.queue_url):
            return OutgoingMessage(body=body, attributes={})
        return OutgoingMessage(
            body=body,
            attributes={},
            group_id=object_keys.ingest_group(bucket=bucket, key=key),
            deduplication_id=hashlib.sha256(f"{started_at}/{body}".encode()).hexdigest(),
        )

    def _send(self, run: Run) -> None:
        """Send the pending events (at most ten), within the configured rate."""
        if not self._messages:
            return
        for _ in _RETRY.tries(self._runtime):
            self._runtime.sleep(max(0.0, self._next_send - self._runtime.monotonic()))
            self._next_send = self._runtime.monotonic() + len(self._messages) / self._settings.rate
            results = zip(self._messages, self._results(self._messages), strict=True)
            refused = [message for message, result in results if result.sqs_message_id is None]
            run.counts["queued"] += len(self._messages) - len(refused)
            self._messages = refused
            if not refused:
                return
        raise Unavailable(f"the queue did not accept {len(self._messages)} synthetic events")

    def _results(self, messages: list[OutgoingMessage]) -> list[SendResult]:
        try:
            return self._queue.send_batch(self._settings.queue_url, messages)
        except Unavailable:
            return [SendResult(error_code="Unavailable") for _ in messages]


def prefixes_of(filters: Sequence[KeyFilter]) -> list[str]:
    """Return the filters' prefixes in byte order, without those that another covers. No filters give ``""``."""
    prefixes: list[str] = []
    for prefix in sorted({key_filter.prefix for key_filter in filters} or {""}, key=str.encode):
        if not prefixes or not prefix.startswith(prefixes[-1]):
            prefixes.append(prefix)
    return prefixes
