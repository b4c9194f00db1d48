"""One set of handlers runs in Lambda, in a worker, and in `claim_check.testing`, with the same right outcomes."""

import asyncio
import decimal
import sys
from collections import Counter
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import Context, ContextVar, copy_context
from dataclasses import replace
from enum import Enum
from functools import cache, partial
from importlib import import_module
from typing import NamedTuple

import pytest

from claim_check import (
    Event,
    InvalidPayload,
    PermanentError,
    RetryLater,
    Router,
    Table,
    Unavailable,
    expecting,
)
from claim_check.testing import run_batch
from tests.support.harness import EVENT_TYPE, TENANT, Fakes
from tests.support.worker_world import make_worker

RESULTS = Table("results", partition_key="id")
IDS = ("first", "second")
ATTEMPTS = 3
CUSTOMER = ContextVar("customer")


class Seen(NamedTuple):
    calls: int
    value: object = None
    dead_lettered: str | None = None


class Kind(Enum):
    UPLOADED = EVENT_TYPE


class Rejected(PermanentError):
    code = "Rejected"


def store(message, tx, value="done"):
    tx.put(RESULTS, {"id": message.message_id, "value": value})


def round_price(message, tx):
    store(message, tx, str(decimal.Decimal("2.665").quantize(decimal.Decimal("0.01"))))


def use_variable(message, tx):
    store(message, tx, CUSTOMER.get())
    CUSTOMER.set(message.message_id)


async def in_task(handler, message, tx):
    async with asyncio.TaskGroup() as group:
        group.create_task(asyncio.to_thread(handler, message, tx))


def failing(error, times=100):
    calls = Counter()

    def handle(message, tx):
        calls[message.message_id] += 1
        if calls[message.message_id] <= times:
            raise error()
        store(message, tx)

    return handle


def routed(handler):
    router = Router()
    router.on(Kind.UPLOADED)(handler)
    return lambda message, tx: router(message, tx)  # noqa: PLW0108 - hides the router from the consumer


def in_pool(message, tx):
    canceled = Future()
    canceled.cancel()
    with ThreadPoolExecutor(1) as pool:
        return [canceled, pool.submit(store, message, tx)]


def other_claim(envelope):
    return replace(envelope.payload, sha256="0" * 64)


OUTAGES = ATTEMPTS + 1
CASES = {
    "plain": (lambda: store, Seen(1, "done")),
    "rounding": (lambda: round_price, Seen(1, "2.67")),
    "rounding in a task": (lambda: partial(in_task, round_price), Seen(1, "2.67")),
    "context variable": (lambda: use_variable, Seen(1, "nobody")),
    "enum route": (lambda: routed(store), Seen(1, "done")),
    "futures": (lambda: in_pool, Seen(1, "done")),
    "other claim": (lambda: routed(expecting(other_claim)(lambda *_: None)), Seen(1, None, "ClaimMismatch")),
}
for name, error, times, seen in [
    ("bug", KeyError, 100, Seen(ATTEMPTS, None, "HandlerFailed")),
    ("permanent error", Rejected, 100, Seen(1, None, "Rejected")),
    ("invalid payload", InvalidPayload, 100, Seen(1, None, "InvalidPayload")),
    ("outage", Unavailable, OUTAGES, Seen(OUTAGES + 1, "done")),
    ("retry later", partial(RetryLater, "busy", seconds=5), 1, Seen(2, "done")),
]:
    CASES[name] = (partial(failing, error, times), seen)
    CASES[f"{name} in a task"] = (lambda error=error, times=times: partial(in_task, failing(error, times)), seen)


def on_fakes(consume, handler, group):
    world = Fakes(fifo=group is not None)
    names = {world.send(world.envelope(identity=name), group=group).sqs_message_id: name for name in IDS}
    consume(world, handler)
    assert world.queued() == []
    return world.table.items(RESULTS.name), {names[sent]: code for sent, code in world.dead_lettered()}


def as_lambda(world, handler):
    consumer = world.consumer(handler, max_attempts=ATTEMPTS)
    for _ in range(20):
        world.pass_time()
        world.deliver(consumer)


def as_worker(world, handler):
    started = make_worker(world, handler, consumer={"max_attempts": ATTEMPTS})
    started.worker.run()  # in this thread, which has the application's context


def in_testing(handler, group):
    events = [Event(EVENT_TYPE, tenant_id=TENANT, message_id=name, payload=b"a", group_id=group) for name in IDS]
    result = run_batch(handler, events, max_attempts=ATTEMPTS)
    return result.rows(RESULTS), result.dead_letters


PLACES = {"Lambda": partial(on_fakes, as_lambda), "worker": partial(on_fakes, as_worker), "testing": in_testing}


def outcomes_in(place, handler, group=None):
    calls = Counter()

    def counted(message, tx):
        calls[message.message_id] += 1
        return handler(message, tx)

    def program():
        decimal.setcontext(decimal.Context(rounding=decimal.ROUND_HALF_UP))
        CUSTOMER.set("nobody")
        return PLACES[place](counted, group)

    rows, dead_letters = copy_context().run(program)
    values = {row["id"]: row["value"] for row in rows}
    return [Seen(calls[name], values.get(name), dead_letters.get(name)) for name in IDS]


@pytest.mark.partly_slow(keep_every=5)
@pytest.mark.parametrize("group", [None, "one-group"], ids=["standard", "fifo"])
@pytest.mark.parametrize("case", CASES)
def test_a_handler_has_the_same_right_outcome_wherever_it_runs(case, group):
    create_handler, right = CASES[case]
    outcomes = {place: outcomes_in(place, create_handler(), group) for place in PLACES}
    assert outcomes == {place: [right] * len(IDS) for place in PLACES}


def round_up_in_place():
    decimal.getcontext().rounding = decimal.ROUND_HALF_UP


def round_up_in_new_context():
    decimal.setcontext(decimal.Context(rounding=decimal.ROUND_HALF_UP))


@pytest.mark.parametrize("consume", [as_lambda, as_worker])
@pytest.mark.parametrize("change", [round_up_in_place, round_up_in_new_context])
def test_one_messages_decimal_settings_do_not_reach_the_next(change, consume):
    world = Fakes(fifo=True)
    for name in IDS:
        world.send(world.envelope(identity=name), group="one-group")
    change_once = cache(change)

    def handle(message, tx):
        change_once()
        round_price(message, tx)

    Context().run(consume, world, handle)
    values = {row["id"]: row["value"] for row in world.table.items(RESULTS.name)}
    assert [values[name] for name in IDS] == ["2.67"] + ["2.66"] * (len(IDS) - 1)


@pytest.mark.parametrize("consume", [as_lambda, as_worker])
def test_decimal_settings_from_an_import_in_the_first_message_apply_to_all(consume, world, tmp_path, monkeypatch):
    name = f"money_{consume.__name__}"
    (tmp_path / f"{name}.py").write_text("import decimal\ndecimal.getcontext().rounding = decimal.ROUND_HALF_UP")
    monkeypatch.syspath_prepend(tmp_path)
    for identity in IDS:
        world.send(world.envelope(identity=identity))

    def handle(message, tx):
        import_module(name)
        round_price(message, tx)

    Context().run(consume, world, handle)
    del sys.modules[name]
    assert [row["value"] for row in world.table.items(RESULTS.name)] == ["2.67"] * len(IDS)


def test_a_worker_follows_the_default_context_of_decimal_unless_run_has_other_settings(world, monkeypatch):
    def program():
        decimal.getcontext()  # any earlier use of decimal does this
        monkeypatch.setattr(decimal.DefaultContext, "rounding", decimal.ROUND_HALF_UP)
        as_worker(world, round_price)

    world.send()
    Context().run(program)
    assert [row["value"] for row in world.table.items(RESULTS.name)] == ["2.67"]


def test_a_workers_handler_cannot_change_the_decimal_settings_of_other_threads(world):
    def program():
        round_up_in_place()
        as_worker(world, lambda *_: setattr(decimal.getcontext(), "rounding", decimal.ROUND_DOWN))
        return decimal.getcontext().rounding

    world.send()
    assert Context().run(program) == decimal.ROUND_HALF_UP


def test_a_worker_decodes_a_message_in_the_context_of_run(world, monkeypatch):
    world.send()
    worker = make_worker(world).worker
    read, seen = worker._consumer.read, []
    monkeypatch.setattr(worker._consumer, "read", lambda delivery: seen.append(CUSTOMER.get(None)) or read(delivery))
    context = copy_context()
    context.run(CUSTOMER.set, "nobody")
    context.run(worker.run)
    assert seen == ["nobody"]


def test_a_workers_threads_do_not_share_the_cache_client_of_a_django_command(world):
    caches = ContextVar("asgiref.local")  # up to 3.11, asgiref returns its value to any thread
    context = copy_context()
    context.run(caches.set, "the command's client")
    world.send()
    context.run(as_worker, world, lambda message, tx: store(message, tx, caches.get("a new client")))
    assert [row["value"] for row in world.table.items(RESULTS.name)] == ["a new client"]
