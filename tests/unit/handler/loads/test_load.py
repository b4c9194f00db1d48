"""``tx.load`` commits each item once, stops exactly before a bad one, and rejects what it could not resume."""

import asyncio
import csv
import math
import pickle
import threading
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from itertools import groupby, product
from uuid import uuid4

import pytest

from claim_check import (
    AlreadyStaged,
    Condition,
    Event,
    InvalidPayload,
    InvalidSetting,
    PermanentError,
    RetryLater,
    Transaction,
    Unavailable,
)
from claim_check.dynamodb.unit_of_work import DynamoDbUnit
from claim_check.handler.commit import ItemChanged, LostRace
from claim_check.handler.unit_of_work import unit_of
from claim_check.inbox import Position
from claim_check.runtime import Deadline, Runtime
from claim_check.states.event_state import state_of
from claim_check.testing import InMemoryOutbox, run
from tests.support.harness import BUCKET, Fakes
from tests.support.loads import load_as_loop
from tests.support.number_loads import ROWS, TOTALS, assert_loaded, failing_at, interrupt, loader, save, slow
from tests.support.outage_check import expect_outage

# --- Batches ----------------------------------------------------------------------------------------------------------


def sizes_of(count, apply=save, size=None, world=None):
    world = world or Fakes()
    world.send()
    sizes = []

    def recorded(numbers, tx):
        sizes.append(len(numbers))
        apply(numbers, tx)

    world.settle(lambda: world.consumer(loader(count, recorded, size)))
    assert_loaded(world.table.applied, count)
    return sizes


def test_batches_grow_until_transactions_are_full_and_no_item_is_applied_twice():
    sizes = sizes_of(1000)
    assert sum(sizes) == 1000
    assert sizes[:2] == [1, 10]
    assert set(sizes[4:-1]) <= {97, 98}


def test_an_explicit_batch_size_is_used_from_the_first_batch():
    assert sizes_of(25, size=10) == [10, 10, 5]


def test_a_batch_size_too_large_for_a_transaction_is_reduced_for_later_batches():
    sizes = sizes_of(2000, size=500)
    assert sizes[:5] == [500, 500, 250, 125, 62]  # the second call is a trial
    assert max(sizes[5:]) in {97, 98}


def test_slow_items_are_committed_about_once_a_second():
    world = Fakes()
    assert max(sizes_of(100, slow(world, 0.2), world=world)) in {4, 5}


def test_a_fixed_delay_per_batch_does_not_keep_the_batch_size_small():
    world = Fakes()

    def apply(numbers, tx):
        world.clock.advance(2)
        save(numbers, tx)

    assert max(sizes_of(500, apply, world=world)) in {97, 98}


@pytest.mark.slow
def test_large_items_make_small_batches():
    sizes = []
    items = ["a"] * 111 + ["b" * 100_000] * 500
    run(lambda _, tx: tx.load(items, lambda batch, _: sizes.append(len(batch))), interruptions=0)
    assert (sum(sizes), max(sizes[3:])) == (611, 50)


def test_a_batch_that_writes_one_key_twice_is_split():
    def apply(numbers, tx):
        for number in numbers:
            save([number], tx)

    assert_loaded(run(loader(50, apply)).writes, 50)


def test_no_write_is_lost_if_apply_swallows_the_transaction_full_error():
    def apply(numbers, tx):
        tx.update(TOTALS, {"id": "all"}, "ADD n :n", values={":n": sum(numbers)})
        for number in numbers:
            with suppress(Exception):
                tx.put(ROWS, {"id": number})

    assert_loaded(run(loader(300, apply, size=300), interruptions=0).writes, 300)


def test_the_error_identifies_an_item_with_too_many_writes_for_one_transaction():
    world = Fakes()
    sent = world.send()
    world.deliver(world.consumer(loader(3, lambda _, tx: save(range(100), tx))))
    assert world.row(sent).last_message.startswith("item 1: more than 99 writes. Fix: pass smaller items")


@pytest.mark.parametrize("is_local_class", [False, True])
def test_items_mutated_by_apply_are_restored_when_a_batch_is_split(is_local_class):
    @dataclass
    class Price:
        fields: dict

    def apply(prices, tx):
        while prices:
            price = prices.pop()
            fields = price.fields if is_local_class else price
            fields["amount"] *= 100
            tx.put(ROWS, fields)

    prices = [{"id": number, "amount": 2} for number in range(300)]
    items = list(map(Price, prices)) if is_local_class else prices
    rows = run(lambda _, tx: tx.load(items, apply, size=300), interruptions=0).rows("rows")
    assert Counter(row["amount"] for row in rows) == {200: 300}


@pytest.mark.parametrize("is_async_handler", [False, True])
def test_a_load_awaits_an_async_batch_callback(is_async_handler):
    async def apply(numbers, tx):
        await asyncio.sleep(0)
        save(numbers, tx)

    async def handle(_, tx):
        tx.load(range(1, 21), apply)

    assert_loaded(run(handle if is_async_handler else loader(20, apply)).writes, 20)


def test_consecutive_loads_each_return_their_item_count():
    def handle(_, tx):
        counts = [tx.load(part, save) for part in ([1, 2, 3], [], range(4, 30))]
        tx.put(TOTALS, {"id": "counts", "counts": counts})

    result = run(handle)
    assert_loaded(result.writes, 29)
    assert (result.attempts, result.rows("totals")) == (1, [{"id": "counts", "counts": [3, 0, 26]}])


# --- Loops that end early, and state that outlives apply --------------------------------------------------------------


def put_unless_bad(number, tx):
    if number in {7, 19}:
        raise KeyError
    tx.put(ROWS, {"id": number})


def catches_around_its_loop(numbers, tx):
    with suppress(KeyError):
        for number in numbers:
            put_unless_bad(number, tx)
    assert sum(numbers) >= 0  # a later loop reaches its end


def returns_from_its_loop(numbers, tx):
    for number in numbers:
        if number in {7, 19}:
            return
        put_unless_bad(number, tx)


def gives_up_before_writing(numbers, tx):
    if not any(number in {7, 19} for number in numbers):
        for number in numbers:
            put_unless_bad(number, tx)


@pytest.mark.parametrize("apply", [catches_around_its_loop, returns_from_its_loop, gives_up_before_writing])
def test_a_loop_that_ends_early_skips_only_its_bad_item(apply):
    result = run(lambda _, tx: tx.load(range(20), apply, size=10), interruptions=0)
    assert [row["id"] for row in result.rows("rows")] == [number for number in range(19) if number != 7]


def searches(numbers, tx):
    assert any(numbers)
    save(numbers, tx)
    assert any(numbers)


def zips(numbers, tx):
    save([number for _, number in zip(range(len(numbers)), numbers, strict=False)], tx)


@pytest.mark.parametrize("apply", [searches, zips])
def test_a_loop_that_skips_no_item_keeps_its_batch(apply):
    assert sizes_of(20, apply, size=10) == [10, 10]


def test_a_loop_that_zips_its_batch_and_writes_nothing_sees_each_item_about_twice():
    def apply(numbers, _tx):
        batches.append([number for _, number in zip(range(len(numbers)), numbers, strict=False)])

    batches = []
    assert run(lambda _, tx: tx.load(range(2000), apply, size=500), interruptions=0).error is None
    assert len(batches) < 50
    assert {number for batch in batches for number in batch} == set(range(2000))
    assert sum(map(len, batches)) < 3 * 2000


def parses(cells, _tx):
    return [int(cell) for cell in cells]


def parses_in_a_zip(cells, _tx):
    return [int(cell) for _, cell in zip(range(len(cells)), cells, strict=False)]


def parses_after_sorting(cells, tx):
    cells.sort()
    return parses_in_a_zip(cells, tx)


def parses_after_a_check(cells, tx):
    for cell in cells:
        if cell == "y":
            raise ValueError(cell)
    return parses_in_a_zip(cells, tx)


@pytest.mark.parametrize("parse", [parses, parses_in_a_zip, parses_after_sorting, parses_after_a_check])
def test_a_batch_that_writes_nothing_because_its_last_item_is_bad_loses_no_good_row(parse):
    def apply(cells, tx):
        with suppress(ValueError):
            for number in filter(None, parse(cells, tx)):  # most batches write nothing anyway
                tx.put(ROWS, {"id": number})

    for bad, zeros, place in product(["x", "xy"], range(8, 14), range(4)):
        cells = [*"0" * zeros, *"123"[:place], *bad, *"123"[place:]]
        result = run(lambda _, tx, cells=cells: tx.load(cells, apply, size=5), interruptions=0)
        assert [row["id"] for row in result.rows("rows")] == [1, 2, 3], cells


@pytest.mark.parametrize("size", [None, 30])
@pytest.mark.parametrize("bad", [[0, 5], [1], [17, 29]], ids=str)
def test_an_error_that_is_caught_after_a_zip_has_ended_loses_no_good_row(size, bad):
    def apply(cells, tx):
        with suppress(ValueError):
            by_place = dict(zip(range(len(cells)), cells, strict=False))
            save([int(cell) for cell in by_place.values()], tx)

    cells = ["x" if number in bad else str(number) for number in range(30)]
    assert len(run(lambda _, tx: tx.load(cells, apply, size), interruptions=0).rows("rows")) == 30 - len(bad)


def test_a_batch_is_pickled_as_a_list():
    copies = []
    run(lambda _, tx: tx.load([1], lambda batch, _: copies.append(pickle.dumps(batch))), interruptions=0)
    assert b"claim_check" not in copies[0]


@pytest.mark.parametrize("size", [None, 400])
def test_a_set_of_seen_keys_is_rejected_before_it_loses_a_row_even_after_a_redrive(size):
    def apply(numbers, tx):
        for number in numbers:
            if number not in seen:
                seen.add(number)
                for copy in range(1 + number // 50):
                    tx.put(ROWS, {"id": f"{number}-{copy}"})

    seen = set()
    world = Fakes()
    sent = world.send()
    warm = world.consumer(lambda _, tx: tx.load(range(400), apply, size))
    for _ in range(2):
        world.redrive()
        world.settle(lambda: warm)
        assert (world.row(sent).state, "wrote less" in world.row(sent).last_message) == ("DEAD_LETTERED", True)
        assert world.row(sent).position.items == len(world.table.applied)


def test_a_cache_and_a_rate_limit_are_not_mistaken_for_lost_rows():
    def apply(numbers, tx):
        calls.append(numbers)
        for number in numbers:
            if (len(calls), number) in {(1, 8), (2, 2)}:
                raise ConnectionError
            tx.put(ROWS, {"id": number, "rate": rates.setdefault(number % 3, 5)})

    calls, rates = [], {}
    assert len(run(lambda _, tx: tx.load(range(20), apply, size=10), interruptions=0).rows("rows")) == 20


def remembering(world, *, races, seconds_to_start=0):
    """A handler with a set of seen keys, whose first calls of ``apply`` for the number 5 lose a race."""
    left = [True] * races

    def handle(_, tx):
        def apply(numbers, tx):
            new = [number for number in numbers if number not in seen]
            seen.update(new)
            save(new, tx)
            if 5 in new and left and left.pop():
                raise LostRace(ItemChanged("a rival"))

        seen = set()
        world.clock.advance(seconds_to_start)
        tx.load(range(1, 31), apply, size=10)

    return handle


@pytest.mark.parametrize("seconds_to_start", [0, 40], ids=["early", "too late to start over"])
def test_a_set_of_seen_keys_loses_no_row_and_no_attempt_to_a_race(seconds_to_start):
    world = Fakes()
    world.send()
    handle = remembering(world, races=3, seconds_to_start=seconds_to_start)
    world.settle(lambda: world.consumer(handle, max_attempts=1))
    assert world.dead_lettered() == []
    assert_loaded(world.table.applied, 30)


def test_batches_grow_slowly_after_a_load_starts_over():
    def apply(numbers, tx):
        sizes.append(len(numbers))
        if len(sizes) <= 2:  # the batch and its trial
            raise LostRace(ItemChanged("a rival"))
        save(numbers, tx)

    sizes = []
    assert_loaded(run(loader(15, apply), interruptions=0).writes, 15)
    assert sizes[2:] == [1, 2, 3, 4, 5]


def test_a_cached_parent_survives_a_race_although_apply_reads_every_item():
    def handle(_, tx):
        def apply(numbers, tx):
            if not cache:
                cache.append("parent")
                tx.put(TOTALS, {"id": "parent"})
            save([number for number in numbers if tx.get(ROWS, {"id": number}) is None], tx)
            if races:
                raise races.pop()

        cache = []
        tx.load(range(10), apply, size=10)

    races = [LostRace(ItemChanged("a rival"))]
    result = run(handle, interruptions=0, max_attempts=1)
    assert (result.rows("totals"), len(result.rows("rows"))) == ([{"id": "parent"}], 10)


@pytest.mark.parametrize("first_load", [[], [{}]], ids=["after an empty load", "after another load"])
def test_a_false_condition_fails_a_load_that_starts_over(first_load):
    def handle(_, tx):
        def apply(numbers, tx):
            for number in set(numbers) - seen:
                seen.add(number)
                tx.put(ROWS, {"id": number}, condition=Condition(expression="attribute_not_exists(id)"))

        calls.append("handler")
        assert len(calls) <= 2
        seen = set()
        tx.load(first_load, lambda *_: None)
        world.table.refuse_write = 0
        tx.load([1], apply)

    calls = []
    world = Fakes()
    sent = world.send()
    world.deliver(world.consumer(handle))
    assert world.row(sent).last_message == "load 2, item 1: the condition of write 1 (Put on rows) does not hold"


def test_a_counter_that_is_only_logged_does_not_stop_a_load():
    def apply(numbers, tx):
        nonlocal calls
        calls += 1
        save(numbers, tx)

    calls = 0
    assert_loaded(run(loader(20, apply)).writes, 20)


def test_a_wrapper_of_rows_keeps_its_filter():
    class OddRows:
        def __init__(self, rows):
            self.rows = rows

        def __getattr__(self, name):
            return getattr(self.rows, name)

        def __iter__(self):
            return (row for row in self.rows if int(row["id"]) % 2)

    def handle(message, tx):
        tx.load(OddRows(message.rows()), lambda rows, tx: [tx.put(ROWS, row) for row in rows])

    assert [row["id"] for row in run(handle, b"id,name\n1,a\n2,b\n3,c\n").rows("rows")] == ["1", "3"]


# --- Interruptions ----------------------------------------------------------------------------------------------------


def test_a_load_spanning_many_invocations_uses_one_attempt_and_keeps_fifo_order():
    world = Fakes(fifo=True)
    sent = world.send()
    later = world.send()
    order = []

    def handle(message, tx):
        if message.message_id == sent.envelope.message_id:
            tx.load(range(1, 601), slow(world, 1))
        order.append(message.message_id)

    world.deliver(world.consumer(handle, max_attempts=1))
    state = state_of(world.row(sent), world.clock.now())
    assert (state.status, state.code, world.hidden(sent.sqs_message_id)) == ("processing", None, 1)
    assert 45 < state.items < 60
    assert world.settle(lambda: world.consumer(handle, max_attempts=1)) >= 10
    assert_loaded(world.table.applied, 600)
    assert order == [sent.envelope.message_id, later.envelope.message_id]
    assert (world.dead_lettered(), world.row(sent).fingerprint) == ([], sent.envelope.fingerprint)


def test_a_shutdown_pauses_the_load_after_the_current_batch():
    world = Fakes()
    sent = world.send()

    def apply(numbers, tx):
        save(numbers, tx)
        unit_of(tx).deadline.stopping = 4 in numbers

    world.deliver(world.consumer(loader(10, apply, size=3)))
    assert (world.row(sent).last_code, world.row(sent).position.items) == ("Paused", 6)
    assert_loaded(world.table.applied, 6)


@pytest.mark.parametrize("size", [None, 100])
def test_the_test_harness_exposes_the_bug_of_keeping_a_load_total_in_a_local_variable(size):
    def handle(_, tx):
        def add(numbers, _tx):
            nonlocal total
            total += sum(numbers)

        total = 0
        tx.load([1, 2, 3], add, size)
        tx.put(TOTALS, {"id": "all", "n": total})

    assert run(handle).rows("totals") == [{"id": "all", "n": 0}]


def test_the_test_harness_exposes_a_load_total_that_outlives_the_handler():
    added = []
    run(lambda _, tx: tx.load([1, 2, 3], lambda numbers, _: added.extend(numbers)))
    assert sum(added) > 6


def test_the_test_harness_rejects_deduplicating_load_items_with_a_local_set():
    def handle(_, tx):
        seen = set()

        def apply(numbers, tx):
            for number in set(numbers) - seen:
                seen.add(number)
                tx.put(ROWS, {"id": number})

        tx.load(range(3), apply)

    assert len(run(handle, interruptions=0).rows("rows")) == 3
    assert "wrote less" in str(run(handle).error)


@pytest.mark.parametrize("replacement", [None, PermanentError("the load has failed")])
def test_a_paused_load_resumes_even_if_the_handler_catches_the_pause(replacement):
    def handle(_, tx):
        try:
            tx.load(range(1, 6), save)
        except Exception:  # noqa: BLE001 - as a careless handler does
            if replacement:
                raise replacement from None

    result = run(handle)
    assert_loaded(result.writes, 5)
    assert (result.attempts, result.dead_lettered) == (1, None)


def test_a_load_keeps_its_checkpoint_when_the_response_to_a_commit_is_lost_in_an_outage():
    world = Fakes()
    sent = world.send()
    world.faults.fail("complete", Unavailable("no answer"), when="after", times=10**6)
    with expect_outage():
        world.deliver(world.consumer(loader(300, size=50)))
    assert (world.row(sent).state, world.row(sent).position.items) == ("FAILED", 50)


def test_a_batch_that_outlasts_the_invocation_is_reported_and_retried_smaller():
    world = Fakes()
    sent = world.send()
    handler = loader(90, slow(world, 1), size=90)
    world.deliver(world.consumer(handler))
    assert world.row(sent).last_message.startswith("items 1 to 90: time ran out before tx.load() committed any")
    world.settle(lambda: world.consumer(handler))
    assert_loaded(world.table.applied, 90)


# --- Errors -----------------------------------------------------------------------------------------------------------


@pytest.mark.partly_slow(keep_every=5)
@pytest.mark.parametrize("size", [None, 1, 64])
@pytest.mark.parametrize("bad", [1, 2, 150, 300])
def test_a_load_stops_exactly_before_a_bad_item_and_a_redrive_resumes_it(bad, size):
    world = Fakes()
    sent = world.send()
    world.settle(lambda: world.consumer(loader(300, failing_at(bad, InvalidPayload("cents: not a number")), size)))
    assert world.row(sent).last_message == f"item {bad}: cents: not a number"
    assert_loaded(world.table.applied, bad - 1)
    world.redrive()
    world.settle(lambda: world.consumer(loader(300, size=7)))
    assert_loaded(world.table.applied, 300)


def test_items_yielded_before_an_iterator_error_are_committed():
    def numbers():
        yield from range(1, 70)
        raise InvalidPayload("line 71: too short")

    world = Fakes()
    sent = world.send()
    world.deliver(world.consumer(lambda _, tx: tx.load(numbers(), save)))
    assert world.row(sent).last_message == "item 70: line 71: too short"
    assert_loaded(world.table.applied, 69)


def test_a_failed_write_condition_reports_the_load_and_item_number():
    world = Fakes()
    sent = world.send()

    def apply(numbers, tx):
        world.table.refuse_write = numbers.index(40) if 40 in numbers else None
        for number in numbers:
            tx.put(ROWS, {"id": number}, condition=Condition(expression="attribute_not_exists(id)"))

    world.deliver(world.consumer(lambda _, tx: [tx.load(part, apply) for part in (range(10), range(10, 99))]))
    assert world.row(sent).last_message == "load 2, item 31: the condition of write 1 (Put on rows) does not hold"
    assert len(world.table.applied) == 40


def test_swallowing_an_item_error_does_not_complete_the_event():
    def handle(_, tx):
        with suppress(KeyError):
            tx.load(range(1, 9), failing_at(5, KeyError()))
        with suppress(KeyError):
            tx.load([100], save)
        tx.put(TOTALS, {"id": "done"})

    result = run(handle)
    assert (result.dead_lettered, result.rows("totals")) == ("HandlerFailed", [])
    assert_loaded(result.writes, 4)


def test_a_handler_can_replace_an_item_error_with_a_custom_error():
    class BadOrder(PermanentError):
        code = "BadOrder"

    def handle(_, tx):
        try:
            tx.load(range(1, 9), failing_at(5, KeyError()))
        except KeyError as error:
            raise BadOrder from error

    assert run(handle).dead_lettered == "BadOrder"


@pytest.mark.parametrize("size", [None, 60])
def test_a_load_finishes_despite_being_rate_limited_in_every_attempt(size):
    def handle(_, tx):
        calls = []

        def apply(numbers, tx):
            calls.extend(numbers)
            if len(calls) > 20:
                raise RetryLater("429", seconds=1)
            save(numbers, tx)

        tx.load(range(1, 61), apply, size)

    assert_loaded(run(handle, interruptions=0).writes, 60)


def test_nothing_is_committed_from_a_payload_corrupted_near_its_end():
    world = Fakes()
    content = b"id\n" + b"".join(b"%d\n" % number for number in range(300_000))
    sent = world.send(world.envelope(content))
    world.objects.delete(BUCKET, sent.envelope.payload.key)
    world.objects._write(BUCKET, sent.envelope.payload.key, content[:-2] + b"0\n", "application/octet-stream", {})

    def handle(message, tx):
        tx.load((int(row["id"]) for row in csv.DictReader(message.open_text())), save)

    world.deliver(world.consumer(handle))
    assert (world.table.applied, world.row(sent).last_code) == ([], "ChecksumMismatch")


def test_nothing_is_committed_after_a_read_of_the_payload_has_failed_even_if_the_error_was_caught():
    world = Fakes()
    world.send(world.envelope(b"x" * 3_000_000))

    def handle(message, tx):
        stream = message.open()
        stream.read(2_000_000)

        def apply(numbers, tx):
            content = b""
            with suppress(Exception):  # the first call cannot go back in the download
                content = message.open().read(1)
            tx.put(ROWS, {"id": numbers[0], "content": content})

        tx.load([1, 2], apply, size=1)

    world.settle(lambda: world.consumer(handle))
    assert world.table.items("rows") == [{"id": 1, "content": b"x"}, {"id": 2, "content": b"x"}]


# --- Other items in a later attempt -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "loads",
    [
        [[1, 2], [3, 5, 4, 6]],
        [[1, 2], [3]],
        [[1], [2, 3, 4, 5]],
        [[1, 2, 3, 4, 5, 6]],
        [[1, 2, 9, 9, 9], [3, 4]],
        [[], [1, 2], [3, 4, 5]],
        [[1, 2]],
        [],
    ],
    ids=str,
)
def test_a_retry_that_yields_different_items_is_dead_lettered_without_writing(loads):
    world = Fakes()
    sent = world.send()
    interrupt(world, lambda _, tx: [tx.load(part, save, 2) for part in ([1, 2], [3, 4, 5, 6])], commits=2)
    position = world.row(sent).position

    def handle(_, tx):
        for part in loads:
            tx.load(part, save)
        tx.put(TOTALS, {"id": "done"})

    world.settle(lambda: world.consumer(handle))
    assert "an earlier attempt committed" in world.row(sent).last_message
    assert (world.row(sent).state, world.row(sent).position, position.items) == ("DEAD_LETTERED", position, 4)
    assert_loaded(world.table.applied, 4)


@pytest.mark.parametrize("digest", ["", "loop-0123456789abcdef", "loop-0123456789abcdef-long-nan"])
def test_a_load_that_tx_resumable_began_is_dead_lettered_without_calling_the_handler(digest):
    world = Fakes()
    sent = world.send()
    interrupt(world, lambda _, tx: load_as_loop(tx, range(1, 6), save, digest), commits=2)
    calls = []

    world.settle(lambda: world.consumer(lambda *_: calls.append("handler")))
    row = world.row(sent)
    assert (calls, row.state, row.position) == ([], "DEAD_LETTERED", Position(1, 2, digest))
    assert "started with tx.resumable(), and its 2 committed items" in row.last_message
    assert row.last_message.endswith("which says what to undo"), "the whole advice fits"
    assert_loaded(world.table.applied, 2)


def test_a_retry_may_change_items_that_are_not_yet_committed():
    world = Fakes()
    world.send()
    interrupt(world, lambda _, tx: tx.load([1, 2, 99], save, 2), commits=1)
    world.settle(lambda: world.consumer(loader(5)))
    assert_loaded(world.table.applied, 5)


def test_a_load_fails_in_the_test_harness_when_its_items_differ_between_attempts():
    result = run(lambda _, tx: tx.load([uuid4(), uuid4()], lambda *_: None))
    assert "create IDs and timestamps in apply" in str(result.error)


# --- Misuse -----------------------------------------------------------------------------------------------------------


def catching(call):
    def apply(numbers, tx):
        with suppress(ValueError):
            call(numbers, tx)

    return apply


def reused_buffer():
    buffer = []
    for number in range(5):
        buffer.append(number)
        yield "key", buffer
        buffer.clear()


def writes_first(tx):
    tx.put(ROWS, {"id": 0})
    tx.load([1], save)


def returns_early(tx):
    has_begun = threading.Event()

    def apply(numbers, batch_tx):
        has_begun.set()
        while unit_of(tx).call.progress.failure is None:
            threading.Event().wait(0.001)
        save(numbers, batch_tx)

    def load():
        with suppress(InvalidSetting):
            tx.load([1], apply)

    threading.Thread(target=load).start()
    assert has_begun.wait(30)


@pytest.mark.parametrize(
    "misuse, text",
    [
        (writes_first, "has written before tx.load()"),
        (lambda tx: tx.load((tx.put(ROWS, {"id": 0}) for _ in "a"), save), "the iterator of tx.load() has written"),
        (lambda tx: tx.load([1], lambda numbers, _: save(numbers, tx)), "use only the tx that apply(batch, tx)"),
        (lambda tx: tx.load([1], lambda _, inner: inner.load([1], save)), "inside another load's apply function"),
        (lambda tx: tx.load([1], lambda *_: tx.load([1], save)), "while another load was running"),
        (lambda tx: tx.load({1, 2}, save), "sorted(items)"),
        (lambda tx: tx.load(groupby([1, 2]), save), "groupby without list()"),
        (lambda tx: tx.load([object()], save), "is of type object"),
        (lambda tx: tx.load([1], lambda numbers, _: (number for number in numbers)), "was never run"),
        (lambda tx: tx.load([1], None), "pass a function"),
        (lambda tx: tx.load([1], save, size=0), "size = 0"),
        (lambda tx: tx.load([1], catching(lambda numbers, _: save(numbers, tx))), "use only the tx that apply"),
        (lambda tx: tx.load([1], catching(lambda _, tx: save(range(100), tx))), "more than 99 writes"),
        (lambda tx: tx.load(reused_buffer(), lambda *_: None, size=5), "yield a new list"),
        (returns_early, "wait for threads"),
    ],
)
def test_misusing_load_fails_with_an_explanation_and_writes_nothing(misuse, text):
    world = Fakes()
    sent = world.send()
    world.deliver(world.consumer(lambda _, tx: misuse(tx)))
    assert text in world.row(sent).last_message
    assert (world.table.applied, world.row(sent).position) == ([], Position())


def test_writing_to_a_batchs_transaction_after_the_batch_ends_raises():
    transactions = []
    run(loader(1, lambda _, tx: transactions.append(tx)))
    with pytest.raises(ValueError, match="would be lost"):
        save([1], transactions[0])


def test_load_outside_a_consumer_raises_and_suggests_load_from():
    with pytest.raises(InvalidSetting, match=r"pipeline\.load_from"):
        Transaction(DynamoDbUnit(Deadline(Runtime(), math.inf))).load([1], save)


# --- With other features ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("commits", [1, 2])
def test_a_resumed_load_stops_at_an_item_whose_event_is_already_staged(commits):
    outbox = InMemoryOutbox()
    world = Fakes()
    world.table.applied = outbox.writes
    sent = world.send()

    def book(orders, tx):
        for order in orders:
            outbox.stage(Event.json({}, event_type="Booked", tenant_id="t-1", message_id=order), tx)
            tx.update(TOTALS, {"id": order}, "ADD n :one", values={":one": 1})

    def handle(_, tx):
        tx.load(["a", "b", "a"], book, size=1)

    interrupt(world, handle, commits=commits)
    world.settle(lambda: world.consumer(handle))
    assert (world.row(sent).last_code, world.row(sent).position.items) == ("AlreadyStaged", 2)
    assert [write.key["id"] for write in outbox.writes if write.table == "totals"] == ["a", "b"]
    assert len(outbox.staged) == 2


def test_a_load_writes_every_new_item_even_when_its_callback_ignores_duplicate_event_errors():
    outbox = InMemoryOutbox()
    world = Fakes()
    world.table.applied = outbox.writes

    def book(numbers, tx):
        with suppress(AlreadyStaged):
            for number in numbers:
                outbox.stage(Event.json({}, event_type="Booked", tenant_id="t-1", message_id=str(number)), tx)
                tx.put(ROWS, {"id": number})

    for numbers in ([40], range(1, 101)):
        world.send()
        world.settle(lambda numbers=numbers: world.consumer(lambda _, tx: tx.load(numbers, book)))
    assert sorted(item["id"] for item in world.table.items("rows")) == list(range(1, 101))


def rerun(world, sent, handler):
    world.inbox().rerun(world.row(sent))
    world.send(sent.envelope)
    world.settle(lambda: world.consumer(handler))


def test_a_rerun_resumes_a_skipped_load_but_restarts_a_completed_one():
    world = Fakes()
    sent = world.send()
    world.deliver(world.consumer(loader(30, failing_at(20, KeyError()))))
    world.inbox().skip(world.row(sent), note="later")
    world.settle(lambda: world.consumer(loader(30)))
    assert_loaded(world.table.applied, 19)
    rerun(world, sent, loader(30))
    assert_loaded(world.table.applied, 30)
    rerun(world, sent, loader(30))
    assert_loaded(world.table.applied, 30, times=2)


@pytest.mark.parametrize("values", [[1, 2, 1], [1] * 50 + [2] * 50, [1] * 50 + [2]], ids=len)
@pytest.mark.parametrize("wrap", [lambda row: row, lambda row: [row]], ids=["item", "part of an item"])
def test_an_iterator_that_mutates_and_yields_the_same_object_is_detected(values, wrap):
    def items():
        yield from range(11)  # the first two batches, after which one holds 100 items
        row = {}
        for value in values:
            row["amount"] = value
            yield wrap(row)

    applied = []
    world = Fakes()
    sent = world.send()
    world.deliver(world.consumer(lambda _, tx: tx.load(items(), lambda batch, _: applied.extend(batch))))
    assert applied == list(range(11))
    assert "yield a new list" in world.row(sent).last_message


def test_a_load_with_batches_of_one_item_resumes_even_if_its_iterator_reuses_the_item():
    def chunks():
        chunk = []
        for first in (1, 3, 5):
            chunk[:] = [first, first + 1]
            yield chunk

    def handle(_message, tx):
        tx.load(chunks(), lambda batch, tx: save(batch[0], tx), size=1)

    world = Fakes()
    world.send()
    interrupt(world, handle, commits=2)
    world.settle(lambda: world.consumer(handle))
    assert_loaded(world.table.applied, 6)


@pytest.mark.parametrize("size", [None, 10])
def test_a_load_with_larger_batches_that_reuses_its_item_fails_instead_of_advancing_one_item_per_retry(size):
    def items():
        row = {}
        for amount in range(30):
            row["amount"] = amount
            yield row

    assert run(lambda _, tx: tx.load(items(), lambda *_: None, size)).dead_lettered == "HandlerFailed"


def test_a_load_accepts_the_same_dict_instance_several_times():
    applied = []
    run(lambda _, tx: tx.load([{"amount": 1}] * 3, lambda batch, _: applied.extend(batch), size=3), interruptions=0)
    assert applied == [{"amount": 1}] * 3
