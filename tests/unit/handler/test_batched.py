"""`@batched` joins the items of concurrent messages in one call, and each message keeps its own outcome."""

import asyncio
import decimal
import subprocess
import sys
import threading
from collections import Counter
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from contextvars import ContextVar
from unittest.mock import Mock

import pytest

from claim_check import Event, InvalidSetting, PermanentError, RetryLater, Table, Unavailable, batched
from claim_check.errors import BatchFailed
from claim_check.handler import batched as collector
from claim_check.sharing.permits import current_permit
from claim_check.testing import run, run_batch
from claim_check.testing.faults import Crash
from tests.support.frozen_time import freeze_time
from tests.support.harness import Fakes
from tests.support.worker_world import PATIENCE_SECONDS, make_worker, wait_for

SENT = Table("sent", partition_key="id")


@pytest.fixture(autouse=True)
def _no_timer(monkeypatch):
    """Batches then depend only on who can join them, and not on the machine's speed."""
    monkeypatch.setattr(collector, "QUIET_SECONDS", PATIENCE_SECONDS)
    monkeypatch.setattr(collector, "LONGEST_WAIT_SECONDS", PATIENCE_SECONDS)


class Api:
    """A bulk API that records its calls, and a handler that sends it each event's ID."""

    def __init__(self, respond=lambda _: None, size=50):
        self.calls = []
        self._respond = respond
        self.send = batched(size=size)(self._call)

    def _call(self, items):
        self.calls.append(list(items))
        return self._respond(items)

    def handle(self, message, tx):
        tx.put(SENT, {"id": message.message_id, "result": self.send(message.message_id)})

    async def handle_async(self, message, tx):
        tx.put(SENT, {"id": message.message_id, "result": await asyncio.to_thread(self.send, message.message_id)})

    @property
    def sizes(self):
        return sorted(map(len, self.calls), reverse=True)

    @property
    def items(self):
        return Counter(item for call in self.calls for item in call)


def events(count, *, groups=0):
    group_ids = [f"g{number % groups}" if groups else None for number in range(count)]
    return [
        Event("Job", tenant_id="t", message_id=f"e{number:02}", group_id=group_id, payload=b"")
        for number, group_id in enumerate(group_ids)
    ]


def raising(error, *, for_item="e03"):
    def respond(items):
        if for_item in items:
            raise error

    return respond


@pytest.fixture
def joined(monkeypatch):
    """The items that have joined a batch so far."""
    items, join = [], collector._Latest.join

    def record(latest, entry, *arguments):
        batch = join(latest, entry, *arguments)
        items.append(entry.item)
        return batch

    monkeypatch.setattr(collector._Latest, "join", record)
    return items


class OnlyOnce(RetryLater):
    attempt_limit = 1


# --- Batches --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("handler", ["handle", "handle_async"])
def test_each_message_gets_its_own_result_and_duplicates_are_never_sent(handler):
    api = Api(lambda items: [item.upper() for item in items], size=10)
    result = run_batch(getattr(api, handler), [*events(20), *events(4)], batch_size=10)
    assert (api.sizes, set(api.items.values())) == ([10, 10], {1})
    assert {row["id"]: row["result"] for row in result.rows(SENT)} == {item: item.upper() for item in api.items}


@pytest.mark.parametrize(
    "size, options, sizes",
    [
        (4, {"batch_size": 10}, [4, 4, 2]),
        (50, {"batch_size": 7}, [7, 3]),
        (50, {}, [1] * 10),
        (50, {"one_message": False}, [1] * 10),
    ],
)
def test_a_batch_goes_when_it_is_full_or_nothing_can_join(size, options, sizes):
    api = Api(size=size)
    assert run_batch(api.handle, events(10), **options).dead_letters == {}
    assert api.sizes == sizes


def test_grouped_events_fill_a_large_batch_on_a_standard_queue():
    api = Api()
    with pytest.raises(InvalidSetting, match=r"^batch_size = 12: .* group_id\. Fix: .* fifo=False"):
        run_batch(api.handle, events(12, groups=2), batch_size=12)
    assert run_batch(api.handle, events(12, groups=2), batch_size=12, fifo=False).dead_letters == {}
    assert api.sizes == [12]


@pytest.mark.parametrize("groups, sizes", [(20, [10, 10]), (2, [1] * 20)])
def test_a_fifo_batch_has_one_message_of_each_group(groups, sizes):
    api = Api()
    run_batch(api.handle, events(20, groups=groups), batch_size=10)
    assert api.sizes == sizes
    for group in range(groups):
        assert [item for item in api.items if int(item[1:]) % groups == group] == sorted(api.items)[group::groups]


def test_a_batch_works_with_either_inbox(store_url):
    api = Api(lambda items: [PermanentError() if item == "e03" else None for item in items])
    result = run_batch(lambda message: api.send(message.message_id), events(12), batch_size=12, database=store_url)
    assert (api.sizes, list(result.dead_letters)) == ([12], ["e03"])


def test_a_message_that_waits_for_a_joined_ones_memory_gets_the_next_batch(monkeypatch):
    monkeypatch.setattr(collector, "QUIET_SECONDS", 0.02)
    world, api = Fakes(), Api()
    for _ in range(2):
        world.send(world.envelope(bytes(1000)))
    consumer = world.consumer(api.handle, concurrency=2, access="memory", memory_budget_bytes=1500, one_message=False)
    assert (world.deliver(consumer), api.sizes) == ([], [1, 1])


def test_a_batch_that_never_gets_quiet_goes_after_the_longest_wait_even_on_a_frozen_clock(monkeypatch):
    monkeypatch.setattr(collector, "LONGEST_WAIT_SECONDS", 0.02)
    api, sent = Api(), threading.Event()

    def handle(message):
        if message.message_id == "e01":
            assert sent.wait(PATIENCE_SECONDS / 2)
        api.send(message.message_id)
        sent.set()

    with freeze_time():
        assert run_batch(handle, events(2), batch_size=2).attempts == 2


def test_a_message_that_has_the_turn_does_not_wait_for_those_in_line():
    api, sent = Api(), threading.Event()

    def handle(message):
        if message.message_id == "e00":
            assert current_permit.get().turn.take(is_required=True)
            api.send("first")
            sent.set()
        assert sent.wait(PATIENCE_SECONDS / 2)

    assert run_batch(handle, events(2), batch_size=2).attempts == 2


def test_outside_a_handlers_context_an_item_goes_at_once():
    api = Api(lambda items: items)
    assert api.send("direct") == "direct"
    with ThreadPoolExecutor(1) as pool:
        run_batch(lambda message: pool.submit(api.send, message.message_id).result(), events(2), batch_size=2)
    assert api.sizes == [1, 1, 1]


def test_the_function_has_the_decimal_settings_but_no_messages_variables():
    tenant = ContextVar("tenant", default=None)
    api = Api(lambda items: [[tenant.get(), decimal.getcontext().prec]] * len(items))

    def handle(message, tx):
        tenant.set(message.tenant_id)
        api.handle(message, tx)

    with decimal.localcontext(prec=9):
        assert [row["result"] for row in run_batch(handle, events(2), batch_size=2).rows(SENT)] == [[None, 9]] * 2


def test_a_shared_call_is_not_rolled_back_with_one_handlers_transaction(joined):
    session, stored = threading.local(), []  # as Django and SQLAlchemy's scoped_session keep their connections
    api = Api(lambda items: getattr(session, "uncommitted", stored).extend(items))

    def handle(message):
        wait_for(lambda: joined or message.message_id == "e00", "the first message has joined")
        session.uncommitted = []
        api.send(message.message_id)
        if message.message_id == "e00":
            raise PermanentError
        stored.extend(session.uncommitted)

    assert list(run_batch(handle, events(3), batch_size=3).dead_letters) == ["e00"]
    assert {"e01", "e02"} <= set(stored)


# --- Failures -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("handler", ["handle", "handle_async"])
@pytest.mark.parametrize("error", [PermanentError("rejected"), PermanentError])
def test_a_returned_error_fails_only_its_own_message(handler, error):
    api = Api(lambda items: [error if item == "e03" else None for item in items])
    result = run_batch(getattr(api, handler), events(10), batch_size=10)
    assert (api.sizes, list(result.dead_letters), len(result.rows(SENT))) == ([10], ["e03"], 9)


@pytest.mark.parametrize(
    "error, max_attempts, sizes",
    [
        (ValueError(), 5, [6, 6] + [1] * 8),
        (ValueError(), 2, [6] + [1] * 6),
        (ValueError(), 1, [1] * 6),
        (PermanentError(), 5, [6, 6] + [1] * 6),
        (ExceptionGroup("", [PermanentError()]), 5, [6, 6] + [1] * 6),
        (OnlyOnce("", seconds=1), 5, [6, 6] + [1] * 6),
        (asyncio.CancelledError(), 5, [6, 6] + [1] * 8),
    ],
    ids=repr,
)
def test_an_item_that_makes_the_function_raise_dead_letters_no_other(error, max_attempts, sizes):
    api = Api(raising(error))
    result = run_batch(api.handle, events(6), batch_size=6, max_attempts=max_attempts)
    assert (api.sizes, list(result.dead_letters), len(result.rows(SENT))) == (sizes, ["e03"], 5)


def test_retry_for_keeps_a_single_attempt_from_being_the_last():
    api = Api()
    run_batch(api.handle, events(6), batch_size=6, max_attempts=1, retry_for_seconds=900)
    assert api.sizes == [6]


def test_a_handler_that_skips_an_error_does_not_skip_it_for_another_item(capsys):
    api = Api(raising(ValueError("confidential")))

    def handle(message, tx):
        with suppress(ValueError):
            api.handle(message, tx)

    result = run_batch(handle, events(6), batch_size=6)
    assert (result.dead_letters, len(result.rows(SENT))) == ({}, 5)
    logged = [line for line in capsys.readouterr().err.splitlines() if line.startswith("An attempt failed")]
    assert "raised builtins.ValueError at test_batched.py:" in logged[0]
    assert "confidential" not in "".join(logged)


@pytest.mark.parametrize("error", [Unavailable("down"), RetryLater("busy", seconds=60, waiting=True)], ids=repr)
def test_an_outage_uses_no_attempts_and_keeps_the_batch_together(error):
    api = Api(lambda items: raising(error)(items) if len(api.calls) <= 4 else None)
    assert run_batch(api.handle, events(6), batch_size=6, max_attempts=2).dead_letters == {}
    assert api.sizes == [6] * 5


@pytest.mark.parametrize("seconds, receives", [(60, 12), (60, 3), (36_000, None)])
def test_an_item_that_makes_the_function_wait_dead_letters_no_other(seconds, receives):
    api = Api(raising(RetryLater("not ready", seconds=seconds, waiting=True)))
    result = run_batch(api.handle, events(6), batch_size=6, max_receive_count=receives)
    assert (result.dead_letters, len(result.rows(SENT))) == ({"e03": "Waiting"}, 5)


def test_after_a_crash_in_the_call_every_message_completes():
    api = Api(lambda items: raising(Crash())(items) if len(api.calls) == 1 else None)
    result = run_batch(api.handle, events(6), batch_size=6)
    assert (result.dead_letters, len(result.rows(SENT)), set(api.items.values())) == ({}, 6, {2})


@pytest.mark.parametrize(
    "returned, found",
    [
        ([], "0 results for 2 items"),
        ({0: 1, 1: 1}, "a dict"),
        ("ok", "a str"),
        (False, "a bool"),
        (iter([1, 1]), "a list_iterator"),
    ],
)
def test_any_other_result_fails_every_message(returned, found):
    api, errors = Api(lambda _: returned), []

    def handle(message):
        with pytest.raises(InvalidSetting) as raised:
            api.send(message.message_id)
        errors.append(str(raised.value))

    run_batch(handle, events(2), batch_size=2)
    assert [f"returned {found}." in error for error in errors] == [True, True]


@pytest.mark.parametrize("wrap", [lambda future: future, lambda future: {"parts": [future]}], ids=["alone", "nested"])
def test_a_returned_future_that_fails_fails_its_own_message(wrap):
    returned = []

    def send(item):
        if item == "e01":
            raise PermanentError

    with ThreadPoolExecutor(1) as pool:
        api = Api(lambda items: [wrap(pool.submit(send, item)) for item in items])
        result = run_batch(lambda message: returned.append(api.send(message.message_id)), events(3), batch_size=3)
    assert list(result.dead_letters) == ["e01"]
    assert [type(one) for one in returned] == [type(wrap(Future()))] * 2


@pytest.mark.parametrize("is_canceled", [False, True])
def test_a_returned_future_that_never_runs_fails_its_message(is_canceled):
    permits, future = [], Future()

    def respond(_items):
        if is_canceled:
            future.cancel()
        else:
            permits[-1].deadline.close()
        return [future]

    def handle(message):
        permits.append(current_permit.get())
        Api(respond).send(message.message_id)

    error = run(handle, max_attempts=1).error
    assert type(error).__name__ == ("CancelledError" if is_canceled else "DeadlineExceeded")


def test_returned_coroutines_are_refused_with_a_fix_that_works():
    async def send(item):
        if item == "e01":
            raise PermanentError

    async def send_all(items):
        return await asyncio.gather(*map(send, items), return_exceptions=True)

    result = run_batch(Api(lambda items: list(map(send, items))).handle, events(3), batch_size=3)
    assert (len(result.dead_letters), "asyncio.gather" in str(result.error)) == (3, True)
    result = run_batch(Api(lambda items: asyncio.run(send_all(items))).handle, events(3), batch_size=3)
    assert list(result.dead_letters) == ["e01"]


def test_results_for_a_reordered_list_reach_no_message():
    def respond(items):
        items.reverse()
        return [PermanentError() if item == "e00" else None for item in items]

    api = Api(respond)
    result = run_batch(api.handle, events(2), batch_size=2)
    assert (api.sizes, list(result.dead_letters)) == ([2, 2, 1, 1], ["e00"])


def replace_items(items):
    items[:] = map(str.upper, items)
    return items


@pytest.mark.parametrize("respond", [list.reverse, lambda items: [items.pop(0) for _ in items[:]], replace_items])
def test_a_function_may_change_its_list_if_no_result_can_go_astray(respond):
    api = Api(respond)
    assert (run_batch(api.handle, events(3), batch_size=3).dead_letters, api.sizes) == ({}, [3])


def test_a_waiting_message_rarely_wakes(monkeypatch):
    entry, waits = collector._Entry("item", Mock(**{"deadline.remaining.return_value": 30})), []
    monkeypatch.setattr(entry.is_done, "wait", lambda seconds: (waits.append(seconds), entry.finish("result")))
    assert (entry.wait(), waits) == ("result", [1])


def test_the_shared_error_has_the_functions_error_as_its_cause():
    error, causes = ValueError(), []
    api = Api(raising(error, for_item="e00"))

    def handle(message):
        with pytest.raises(BatchFailed) as raised:
            api.send(message.message_id)
        causes.append(raised.value.__cause__)

    run_batch(handle, events(2), batch_size=2)
    assert causes == [error, error]


# --- Deadlines ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("overdue", [0, 1], ids=["the first", "a later one"])
def test_an_overdue_item_is_left_out(overdue, joined):
    api, permits = Api(), {}

    def handle(message, tx):
        number = int(message.message_id[1:])
        if message.attempt == 1:
            permits[number] = current_permit.get()
            wait_for(lambda: len(joined) >= number, "the earlier messages have joined")
            if number == 2:
                permits[overdue].deadline.close()
        api.handle(message, tx)

    result = run_batch(handle, events(3), batch_size=3)
    assert api.calls == [[f"e0{1 - overdue}", "e02"], [f"e0{overdue}"]]
    assert len(result.rows(SENT)) == 3


def test_a_waiter_keeps_its_own_deadline_while_the_call_hangs():
    permits, ended = [], threading.Event()

    def hang(_items):
        for permit in permits:
            permit.deadline.close()
        assert ended.wait(PATIENCE_SECONDS / 2)

    api = Api(lambda items: hang(items) if len(api.calls) == 1 else None)
    errors = []

    def handle(message):
        permits.append(current_permit.get())
        try:
            api.send(message.message_id)
        except Exception as error:
            errors.append(type(error).__name__)
            ended.set()
            raise

    assert run_batch(handle, events(2), batch_size=2).dead_letters == {}
    assert errors == ["DeadlineExceeded"]


# --- Workers --------------------------------------------------------------------------------------------------------


def worker_of(world, handler, **options):
    return make_worker(world, handler, concurrency=10, consumer={"one_message": False}, **options)


def test_a_workers_concurrency_bounds_its_batches():
    world, api = Fakes(), Api()
    for _ in range(20):
        world.send()
    worker_of(world, api.handle).run()
    assert (api.sizes, len(world.table.items(SENT.name)), world.queued()) == ([10, 10], 20, [])


def test_a_worker_that_stops_sends_its_partial_batch(joined):
    world, api = Fakes(), Api()
    for _ in range(3):
        world.send()
    worker = worker_of(world, api.handle, ends=False, grace_seconds=PATIENCE_SECONDS).start()
    wait_for(lambda: len(joined) == 3, "all have joined")
    assert api.calls == []
    worker.stop()
    worker.join()
    assert (api.sizes, len(world.table.items(SENT.name))) == ([3], 3)


# --- Mistakes -------------------------------------------------------------------------------------------------------


async def coroutine_function(items): ...


def generator_function(items):
    yield from items


@pytest.mark.parametrize(
    "size, function, words",
    [
        (0, print, "size = 0"),
        ("50", print, "size = '50'"),
        (50, coroutine_function, "is async"),
        (50, generator_function, "is a generator"),
        (50, Api._call, "must take one argument"),
    ],
)
def test_a_function_that_cannot_work_is_rejected_at_import(size, function, words):
    with pytest.raises(InvalidSetting, match=words):
        batched(size=size)(function)


def test_an_annotation_may_be_imported_only_for_type_checkers():
    @batched(size=2)
    def send(documents: list[Document]) -> list[Answer]:  # noqa: F821 - as under TYPE_CHECKING
        return documents

    assert send("a") == "a"


def test_a_call_on_the_event_loop_is_rejected_even_for_one_message():
    api = Api()

    async def handle(message):
        api.send(message.message_id)

    assert ("asyncio.to_thread" in str(run(handle).error), api.calls) == (True, [])


def test_a_consumer_that_does_not_batch_never_imports_the_collector():
    program = (
        "import sys, claim_check.consume.wiring, claim_check.handlers;"
        "print('claim_check.handler.batched' in sys.modules)"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "False\n"
