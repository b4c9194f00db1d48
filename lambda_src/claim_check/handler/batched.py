"""Collects the items of concurrent messages, and passes them to one call of the application's function.

The protocol doesn't change. Each message keeps its own thread, lease, deadline, and transaction, and its handler merely
waits for the call. The first message in a batch waits for the others, and then has the call made.

It waits with a timer, not a barrier, because a message that needs a waiting one's memory or row lock would never
arrive. The timer counts ticks, which don't add up while the process is frozen, and go on if a test freezes the clock.
"""

import decimal
import inspect
import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from contextvars import Context, copy_context
from dataclasses import dataclass, field
from functools import wraps
from typing import Any, Final, Protocol, overload

from claim_check.errors import BatchFailed, InvalidSetting, RetryLater, Unavailable
from claim_check.handler.libraries import close_django_connections
from claim_check.handler.signatures import signature_of
from claim_check.handler.tasks.returned_futures import is_future, wait_for_futures_in
from claim_check.per_process import PerProcess
from claim_check.sharing.permits import Permit, current_permit, unfinished_groups
from claim_check.telemetry.frames import last_line, own_line, type_name
from claim_check.telemetry.own_code import OwnCode

QUIET_SECONDS: Final = 0.2
"""A batch goes once nothing has joined it for this long."""

LONGEST_WAIT_SECONDS: Final = 5
_LONGEST_WAIT_SHARE: Final = 0.25
"""A trickle of items can't hold a batch open for longer than that, or than this share of its first message's time."""

_TICK_SECONDS: Final = 0.01

_WAKE_SECONDS: Final = 1
"""How often a waiting message checks whether a worker has changed its deadline. Waking slows those still to join."""


class _Decorator(Protocol):
    @overload
    def __call__[Item](
        self, function: Callable[[list[Item]], Sequence[Exception | None] | None], /
    ) -> Callable[[Item], None]: ...

    @overload
    def __call__[Item, Result](
        self, function: Callable[[list[Item]], Sequence[Result | Exception]], /
    ) -> Callable[[Item], Result]: ...


def batched(*, size: int) -> _Decorator:
    """Decorate a function that takes a list of items, so that concurrent handlers can each call it with one item.

    ::

        @batched(size=50)
        def index(documents: list[dict]) -> list[Exception | None]:
            return [None if answer.ok else PermanentError("rejected") for answer in search.bulk(documents)]

    A handler calls ``index(document)``, which returns once the batch is sent.

    The function returns None, or a list with one result for each item, in the same order. Each handler gets its own
    item's result. If that's an exception, it's raised in the handler. If it's a `concurrent.futures.Future`, the call
    waits for it and raises its error. A coroutine is refused, as are results for a list that was reordered in place.

    If the function itself raises an error for several items, their handlers get a `claim_check.errors.BatchFailed`
    instead, which is retried. `RetryLater` and `Unavailable` reach them unchanged. From a message's third attempt or
    sixth receive, and on its last, its item is sent alone.

    A batch is sent when it's full, when no other message can join it, when none has for 0.2 seconds, or after at most
    5 seconds. The pipeline's ``concurrent_records`` limits how many messages can join. Outside a pipeline's handler,
    and on a thread that doesn't have the handler's context variables, each item is sent at once.

    The function can run on several threads at a time, and sees none of the handlers' context variables. For several
    items, it gets a new thread, so it must commit its own writes. In an async handler, call it with
    ``await asyncio.to_thread(index, document)``.

    Args:
        size: The maximum number of items in one call.

    Returns:
        A decorator for a synchronous function whose only required parameter is the list.

    Raises:
        InvalidSetting: ``size`` isn't a positive integer, or the function is async, is a generator, or takes other
            arguments.
    """
    if type(size) is not int or size < 1:
        raise InvalidSetting(f"@batched: size = {size!r}: must be an integer of 1 or more")

    def decorate(function: Callable[[list[Any]], object], /) -> Callable[[Any], Any]:
        collector = _Collector(function, size)

        @wraps(function, assigned=("__module__", "__name__", "__qualname__", "__doc__"))
        def call(item: object, /) -> object:
            return collector.call(item)

        del call.__wrapped__  # `inspect.signature` would show the list
        return call

    return decorate


@dataclass(eq=False)
class _Entry:
    """One item, and its result once ``is_done`` is set."""

    item: object
    permit: Permit | None
    result: object = None
    is_done: threading.Event = field(default_factory=threading.Event)

    @property
    def is_overdue(self) -> bool:
        return self.permit is not None and self.permit.deadline.remaining() <= 0

    def finish(self, result: object) -> None:
        self.result = result
        self.is_done.set()

    def wait(self) -> object:
        while not self.is_done.is_set():
            if self.permit is None:
                self.is_done.wait()
            else:
                self.permit.deadline.check()
                self.is_done.wait(min(_WAKE_SECONDS, self.permit.deadline.remaining()))
        result = self.result
        if isinstance(result, BaseException) or (isinstance(result, type) and issubclass(result, BaseException)):
            raise result
        return result


@dataclass(eq=False)
class _Batch:
    entries: list[_Entry] = field(default_factory=list)
    messages: set[Permit] = field(default_factory=set)
    is_closed: threading.Event = field(default_factory=threading.Event)


@dataclass
class _Latest:
    """A process's latest batch. The lock guards joining and closing it."""

    batch: _Batch = field(default_factory=_Batch)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def join(self, entry: _Entry, permit: Permit, size: int) -> _Batch:
        with self.lock:
            batch = self.batch
            batch.entries.append(entry)
            batch.messages.add(permit)
            if len(batch.entries) >= size or len(batch.messages) >= permit.concurrency:
                self.batch = _Batch()
                batch.is_closed.set()
            return batch

    def close(self, batch: _Batch) -> None:
        with self.lock:
            if self.batch is batch:
                self.batch = _Batch()


class _Collector:
    def __init__(self, function: Callable[[list[Any]], object], size: int) -> None:
        self._function = function
        self._size = size
        self._name = f"@batched function {getattr(function, '__qualname__', type(function).__qualname__)}"
        self._latest = PerProcess(_Latest)
        self._check_function()

    def _check_function(self) -> None:
        function = self._function
        if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
            fix = "make it synchronous, and call it from an async handler with asyncio.to_thread"
            raise InvalidSetting(f"{self._name}: is async, so calling it would not run its body. Fix: {fix}")
        if inspect.isgeneratorfunction(function):
            raise InvalidSetting(f"{self._name}: is a generator function. Fix: return a list of the results")
        try:
            signature_of(function).bind([])
        except ValueError:  # some compiled functions have no signature
            return
        except TypeError:
            fix = "give any other parameter a default. For a method, use batched(size=…)(instance.method)"
            raise InvalidSetting(f"{self._name}: must take one argument, the list of items. Fix: {fix}") from None

    def call(self, item: object) -> object:
        if _is_on_event_loop():
            fix = "call it with await asyncio.to_thread(function, item)"
            raise InvalidSetting(f"{self._name}: was called on an event loop, which it would block. Fix: {fix}")
        permit = current_permit.get(None)
        entry = _Entry(item, permit)
        if permit is None or not permit.may_batch or permit.turn.is_held:  # the others are waiting for that turn
            self._send([entry])
        elif (batch := self._latest.get().join(entry, permit, self._size)).entries[0] is entry:
            self._lead(batch, permit)
        result = entry.wait()
        if result is not None:
            self._require_finished(result, permit)
        return result

    def _require_finished(self, result: object, permit: Permit | None) -> None:
        """Wait for an item's futures and raise their errors, or its message would complete although they fail."""
        awaitables = wait_for_futures_in(result, permit.deadline if permit else None, in_iterators=False)
        if is_future(result):
            result.result()  # raises if it was canceled
        if awaitables or (inspect.isawaitable(result) and not hasattr(result, "done")):
            for coroutine in filter(inspect.iscoroutine, awaitables):
                coroutine.close()
            raise InvalidSetting(
                f"{self._name}: returned an awaitable, so its work hasn't run. Fix: await them all with "
                "asyncio.gather(..., return_exceptions=True) in an async function, and return asyncio.run() of that"
            )

    def _lead(self, batch: _Batch, permit: Permit) -> None:
        try:
            try:
                _wait_for_others(batch, permit)
            finally:
                self._latest.get().close(batch)
            if len(batch.entries) == 1:
                self._send(batch.entries)
            else:
                self._send_on_new_thread(batch.entries)
        except BaseException as error:
            for entry in batch.entries:
                entry.finish(self._shared(error, len(batch.entries)))
            raise

    def _send_on_new_thread(self, entries: list[_Entry]) -> None:
        """Keep the call out of this thread's ORM transaction, whose rollback would lose the other messages' items."""
        errors: list[BaseException] = []

        def send() -> None:
            try:
                self._send(entries)
            except BaseException as error:  # noqa: BLE001 - it's raised below
                errors.append(error)
            finally:
                close_django_connections()

        thread = threading.Thread(target=copy_context().run, args=[send], name="batched", daemon=True)
        thread.start()
        thread.join()
        if errors:
            raise errors[0]

    def _send(self, entries: list[_Entry]) -> None:
        """Leave out overdue items, which a thread that Lambda froze would otherwise write over newer data."""
        entries = [entry for entry in entries if not entry.is_overdue]
        if not entries:
            return
        context = Context()  # without any one message's transaction, credentials, or log keys
        context.run(decimal.setcontext, decimal.getcontext().copy())
        items = [entry.item for entry in entries]
        try:
            returned = context.run(self._function, items)
        except Exception as error:  # noqa: BLE001 - it's raised in each handler
            returned = [error] if len(entries) == 1 else [self._shared(error, len(entries)) for _ in entries]
        else:
            if returned is not None and _is_reordered(items, entries):
                fix = "sort a copy, and return the results in the order of the original list"
                text = f"{self._name}: reordered its list, so its results could reach the wrong messages. Fix: {fix}"
                returned = [InvalidSetting(text) for _ in entries]
        for entry, result in zip(entries, self._results(returned, len(entries)), strict=True):
            entry.finish(result)

    def _results(self, returned: object, count: int) -> Sequence[object]:
        if returned is None:
            return [None] * count
        if not isinstance(returned, Sequence) or isinstance(returned, str | bytes | bytearray):
            found = f"a {type(returned).__name__}"
        elif len(returned) != count:
            found = f"{len(returned)} results for {count} items"
        else:
            return returned
        text = f"{self._name}: returned {found}. Fix: return None, or a list with one result for each item"
        return [InvalidSetting(text) for _ in range(count)]

    def _shared(self, error: BaseException, count: int) -> BaseException:
        """Hide an error that one item may have caused, so that no other is dead-lettered, or skipped by its handler."""
        if isinstance(error, RetryLater | Unavailable) and not (error.permanent or error.attempt_limit):
            return error
        line = own_line(error, OwnCode([self._function])) or last_line(error)
        failure = BatchFailed(f"{self._name}: raised {type_name(error)} at {line}, for a batch of {count} items")
        failure.__cause__ = error
        return failure


def _is_reordered(items: list[object], entries: list[_Entry]) -> bool:
    """Return whether a list has the same items in another order. A function may also replace or remove them."""
    before = [id(entry.item) for entry in entries]
    after = list(map(id, items))
    return before != after and sorted(before) == sorted(after)


def _is_on_event_loop() -> bool:
    if asyncio := sys.modules.get("asyncio"):
        with suppress(RuntimeError):  # there is no event loop
            return bool(asyncio.get_running_loop())
    return False


def _wait_for_others(batch: _Batch, permit: Permit) -> None:
    longest = min(LONGEST_WAIT_SECONDS, _LONGEST_WAIT_SHARE * permit.deadline.remaining())
    count_unfinished = unfinished_groups.get(None)
    waited = 0.0
    last_joined = 0.0
    items = 1
    while not batch.is_closed.wait(_TICK_SECONDS):
        waited += _TICK_SECONDS
        if len(batch.entries) > items:
            items = len(batch.entries)
            last_joined = waited
        elif count_unfinished is not None and len(batch.messages) >= count_unfinished():
            return
        if waited >= min(longest, last_joined + QUIET_SECONDS) or permit.deadline.stopping:
            return
