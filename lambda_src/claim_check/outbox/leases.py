"""A relay's leases in DynamoDB. A lease covers either one row for a standard queue, or a whole FIFO group.

Each lease has an owner and an expiry time. A relay that has lost its lease can't record any results, so only the
current owner can advance a group.
"""

import math
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import chain
from typing import Final, Protocol

from claim_check.errors import Unavailable
from claim_check.outbox.due_items import DueItems, DueItemStore
from claim_check.outbox.items import Group
from claim_check.outbox.rows import BATCH, WRITE_RETRY, OutboxRow, Run, report_if_unknown
from claim_check.spec.tables import OutboxState

READ_AHEAD: Final = 10
"""The number of a group's rows that are read in one request."""

_GATHER_SECONDS: Final = 1.0
"""How long to search for a full batch. Among many rows that must wait, that search could take the whole sweep."""

_TIMED_OUT_SECONDS: Final = WRITE_RETRY.budget - WRITE_RETRY.cap
"""Retries that lasted this long ran out of time. Conflicts use up their attempts within two seconds."""


class OutboxItemStore(DueItemStore, Protocol):
    """The DynamoDB requests that lease rows and groups, and that record send results. Every request is idempotent."""

    def rows(self, keys: Sequence[str]) -> Mapping[str, OutboxRow]:
        """Read any number of rows by key, omitting those that don't exist."""

    def open_rows(self, state: OutboxState) -> Iterator[OutboxRow]:
        """Yield the rows in a state. See `claim_check.outbox.rows.OutboxStore`."""

    def replace_scheduled(self, stored: OutboxRow, row: OutboxRow) -> bool:
        """Overwrite a scheduled row. See `claim_check.outbox.rows.OutboxStore`."""

    def lease_row(self, key: str, *, owner: str, now: float, until: float) -> OutboxRow | None:
        """Lease and return a standard queue's row. Return None if it isn't pending or due, or another relay has it."""

    def lease_group(self, key: str, *, owner: str, now: float, until: float) -> Group | None:
        """Lease and return a FIFO group. Return None if another relay holds the lease, or the group doesn't exist."""

    def settle_row(self, row: OutboxRow, *, owner: str | None) -> bool:
        """Replace a pending row and end ``owner``'s lease. Return True on success, including a repeated one.

        ``owner`` is None for a FIFO row, where the group is leased.
        """

    def settle_head(self, row: OutboxRow, *, group: str, owner: str) -> bool:
        """If ``owner`` holds the group's lease, save its first row's result, advance the group, and return True."""

    def drop_head(self, key: str, *, group: str, owner: str) -> bool:
        """If ``owner`` holds the lease, remove a group's first entry, whose row is missing, finished, or scheduled."""

    def release_group(self, key: str, *, owner: str, emptied: bool, ttl: int) -> bool:
        """Release ``owner``'s lease on a group, and return whether it was released. An empty group expires at ``ttl``.

        With ``emptied``, it must still be empty, or a row that was staged meanwhile would wait for the next sweep.
        """


class ItemLeases:
    """The DynamoDB implementation of `claim_check.outbox.rows.Leases`.

    If a request fails because the table is unavailable, only that lease is abandoned. Requests for different leases run
    in parallel, but no two threads work on the same lease.
    """

    def __init__(self, store: OutboxItemStore, run: Run) -> None:
        self.store = store
        self.run = run
        self._counted: set[str] = set()
        self.oldest = math.inf
        found = self._due() if run.keys is None else self._reported(run.keys)
        self._rows = chain(tuple(run.interrupted), found)
        self._scheduled = DueItems(store, run)
        self._released: deque[OutboxRow] = deque()
        self._groups: dict[str, GroupLease] = {}
        self._keys: dict[str, list[str]] = {}
        self._failed: set[str] = set()

    @property
    def pending(self) -> int:
        return len(self._counted)  # a row can be seen twice: before and after its release

    @property
    def failed(self) -> frozenset[str]:
        return frozenset(key for name in self._failed for key in self._keys[name])

    def release_scheduled(self) -> bool:
        """Release the next due rows of FIFO groups. A standard queue's row is released together with its lease."""
        if self._released:
            return True
        portion = self._scheduled.read()
        self._counted.update(row.key for row in portion)
        self.oldest = min(self.oldest, self._scheduled.oldest)
        for row in self._scheduled.join_groups(portion):
            if _name(row) not in self._groups and _name(row) not in self._failed:
                self._keys.pop(_name(row), None)  # this pass may have finished the group already
            self._released.append(row)
        return self._scheduled.has_more

    def next(self) -> Sequence[OutboxRow]:
        """Return up to `BATCH` rows: the next one of each leased FIFO group, and then newly leased ones."""
        sendable = self._each({name: partial(self._continue_group, name) for name in self._groups})
        send_at = self.run.runtime.monotonic() + _GATHER_SECONDS
        while len(sendable) < BATCH and (more := self._gather(held=len(sendable))):
            new = {}
            for row in more:
                name = _name(row)
                if name not in self._keys:
                    new[name] = partial(self._lease, row)
                self._keys.setdefault(name, []).append(row.key)
            sendable += self._each(new)
            if sendable and self.run.runtime.monotonic() >= send_at:
                break
        return sendable

    def settle(self, rows: Sequence[OutboxRow]) -> set[str]:
        """Record each row's result in a separate request, and return the keys that were recorded."""
        return set(self._each({_name(row): partial(self._settle, row) for row in rows}))

    def release(self) -> None:
        """Release the leased FIFO groups. A standard queue's unsettled row is sent after its lease expires."""
        self._each({name: group.release for name, group in self._groups.items()})

    def retry[Answer](self, call: Callable[[], Answer]) -> Answer:
        """Call the store, retrying on conflicts and throttling. Raise `Unavailable` if all attempts fail."""
        return WRITE_RETRY.call(call, self.run.runtime)

    def lease_group(self, key: str) -> Group | None:
        """Lease a group or extend its lease. Return None if another relay holds the lease."""
        now = self.run.runtime.now()
        return self.retry(lambda: self.store.lease_group(key, owner=self.run.owner, now=now, until=self.run.until))

    def _gather(self, *, held: int) -> list[OutboxRow]:
        """Return more due rows for a batch that already has ``held`` rows."""
        monotonic = self.run.runtime.monotonic
        ends = monotonic() + _GATHER_SECONDS
        rows = []
        released = (self._released.popleft() for _ in range(len(self._released)))
        for row in chain(released, self._rows):
            if row is not None:
                rows.append(row)
            size = held + len(rows)
            if size == BATCH or (size and monotonic() >= ends):
                break
        return rows

    def _reported(self, keys: Sequence[str]) -> list[OutboxRow]:
        rows = self.store.rows(list(dict.fromkeys(keys)))
        for row in rows.values():
            report_if_unknown(row, self.run.runtime.telemetry)
        return [rows[key] for key in dict.fromkeys(keys) if key in rows and rows[key].state == "PENDING"]

    def _pending_rows(self) -> Iterator[OutboxRow]:
        """Yield each pending row, starting where this relay's previous sweep ran out of time, and wrapping around.

        Otherwise, enough rows that can't be sent yet would keep every sweep from reaching the later index shards.
        """
        unread = self.run.unread
        seen = set()
        for row in unread[0] if unread else ():
            seen.add(row.key)
            yield row
        unread[:] = [iter(self.store.open_rows("PENDING"))]
        for row in unread[0]:  # to the end, because the resumed read may have missed rows that were staged since
            if row.key not in seen:
                yield row
            elif not self.run.has_time():
                return
        unread.clear()

    def _due(self) -> Iterator[OutboxRow | None]:
        """Yield each row that is due, and None for each that must wait, until there is no time left to send them."""
        now = self.run.runtime.now()
        due_by = min(now, self.run.began)
        for row in self._pending_rows():
            if row.state != "PENDING":
                report_if_unknown(row, self.run.runtime.telemetry)
                continue
            self._counted.add(row.key)
            self.oldest = min(self.oldest, row.staged_at)
            if not self.run.has_time():
                return  # skipping rows that aren't due takes time too
            leased = row.owner is not None and row.lease_until > now
            is_due = row.staged_at + self.run.min_age_seconds <= now and row.due_at <= due_by and not leased
            yield row if is_due else None

    def _lease(self, row: OutboxRow) -> OutboxRow | None:
        """Lease a standard queue's row, or a FIFO row's whole group. Return the first row to send, if there is one."""
        run = self.run
        if not run.has_time() or run.pauses.skip(row.destination):
            return None
        if row.group_key is None:
            now = run.runtime.now()
            if row.state == "SCHEDULED":
                leased = replace(row.released(now), owner=run.owner, lease_until=run.until)
                return leased if self.retry(lambda: self.store.replace_scheduled(row, leased)) else None
            return self.retry(lambda: self.store.lease_row(row.key, owner=run.owner, now=now, until=run.until))
        group = self.lease_group(row.group_key)
        if group is None:
            return None
        self._groups[group.key] = GroupLease(group, row.destination, self)
        return self._continue_group(group.key)

    def _continue_group(self, name: str) -> OutboxRow | None:
        row = self._groups[name].next()
        if row is not None and not self.run.pauses.skip(row.destination):
            return row
        self._groups[name].release()
        del self._groups[name]
        return None

    def _settle(self, row: OutboxRow) -> str | None:
        """Record the result of sending a row. Return the row's key if the result was recorded, or None if it wasn't."""
        if row.group_key is None:
            settled = self.retry(lambda: self.store.settle_row(row, owner=self.run.owner))
        else:
            settled = self._groups[row.group_key].settle(row)
        return row.key if settled else None

    def _each[Answer](self, actions: Mapping[str, Callable[[], Answer | None]]) -> list[Answer]:
        answers = self.run.calls.map(lambda name: self._guarded(name, actions[name]), list(actions))
        return [answer for answer in answers if answer is not None]

    def _guarded[Answer](self, name: str, act: Callable[[], Answer | None]) -> Answer | None:
        """Run an action on a lease. If the table is unavailable, abandon only that lease."""
        began = self.run.runtime.monotonic()
        try:
            return act()
        except Unavailable as error:
            telemetry = self.run.runtime.telemetry
            telemetry.count(error.code)
            telemetry.log("warning", str(error), errorCode=error.code, call="outbox")
            self._abandon(name, timed_out=self.run.runtime.monotonic() - began >= _TIMED_OUT_SECONDS)
            return None

    def _abandon(self, name: str, *, timed_out: bool) -> None:
        """Give up a lease. Try to release a group, unless that would mean waiting for another timeout."""
        self._failed.add(name)
        group = self._groups.pop(name, None)
        if group is not None and not timed_out and self.run.has_time():
            with suppress(Unavailable):  # the group then waits until its lease expires
                group.release()


def _name(row: OutboxRow) -> str:
    return row.group_key or row.key


class GroupLease:
    """A leased FIFO group, which yields its rows in commit order and stops at the first row that can't be sent.

    All methods raise `Unavailable` if the store doesn't respond.
    """

    def __init__(self, group: Group, destination: str, leases: ItemLeases) -> None:
        self._pending = list(group.pending)
        self._ahead: dict[str, OutboxRow] = {}
        self._destination = destination
        self._leases = leases
        self._ours = True
        self.name = group.key

    def next(self) -> OutboxRow | None:
        """Return the first unsent outbox row of this FIFO message group, or None if no row can be sent now."""
        reread_for = None
        while self._ours and (self._pending or self._refilled()):
            key = f"{self._destination}#{self._pending[0]}"
            row = self._row(key)
            # An entry names a scheduled row only if the event was erased while pending, and then staged with a delay.
            if row is None or row.state in {"SENT", "DISCARDED", "SCHEDULED"}:
                drop = partial(self._leases.store.drop_head, key, group=self.name, owner=self._leases.run.owner)
                if self._leases.retry(drop):
                    self._advance()
                elif key == reread_for:
                    return None
                else:  # the lease may still be ours, because a read can miss a row that is just being committed
                    reread_for = key
                    self._read_again()
            elif row.state != "PENDING":
                report_if_unknown(row, self._leases.run.runtime.telemetry)
                return None
            elif row.due_at > self._leases.run.runtime.now():
                return None
            else:
                return row
        return None

    def settle(self, row: OutboxRow) -> bool:
        """Record the result of sending the first row, which may leave the group. Return whether it was recorded."""
        store = self._leases.store
        owner = self._leases.run.owner
        if not self._leases.run.leaves_group(row):
            self._ahead.pop(row.key, None)
            return self._leases.retry(lambda: store.settle_row(row, owner=None))
        if self._leases.retry(lambda: store.settle_head(row, group=self.name, owner=owner)):
            self._advance()
            return True
        self.release()  # the lease is still ours if the row was erased
        return False

    def release(self) -> None:
        if self._ours:
            self._end(emptied=False)
            self._ours = False

    def _advance(self) -> None:
        self._ahead.pop(f"{self._destination}#{self._pending.pop(0)}", None)

    def _row(self, key: str) -> OutboxRow | None:
        if key not in self._ahead:
            keys = [f"{self._destination}#{entry}" for entry in self._pending[:READ_AHEAD]]
            self._ahead = dict(self._leases.retry(lambda: self._leases.store.rows(keys)))
        return self._ahead.get(key)

    def _refilled(self) -> bool:
        """Load the group's newly staged rows, or else release it. Return whether there were any."""
        if self._end(emptied=True):
            self._ours = False
            return False
        self._read_again()
        return bool(self._pending)

    def _read_again(self) -> None:
        group = self._leases.lease_group(self.name)
        self._ours = group is not None
        self._pending = list(group.pending) if group else []
        self._ahead = {}

    def _end(self, *, emptied: bool) -> bool:
        store = self._leases.store
        owner = self._leases.run.owner
        ttl = int(self._leases.run.runtime.now()) + self._leases.run.settings.ttl_seconds
        return self._leases.retry(lambda: store.release_group(self.name, owner=owner, emptied=emptied, ttl=ttl))
