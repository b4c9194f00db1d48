"""Loops over ``tx.resumable`` of release 0.3 apply each write once, whatever interrupts them."""

import csv
import math
import re
from contextlib import suppress
from itertools import groupby

import pytest

from claim_check import (
    Condition,
    Event,
    InfrastructureUnavailable,
    InvalidPayload,
    InvalidSetting,
    RetryLater,
    Transaction,
    Unavailable,
)
from claim_check.consume.inbox import Position
from claim_check.runtime import Deadline, Runtime
from claim_check.states.event_state import state_of
from claim_check.testing import InMemoryOutbox, run
from tests.support.harness import BUCKET, Fakes
from tests.support.number_loads import ROWS, TOTALS, assert_loaded, interrupt, save

pytestmark = pytest.mark.filterwarnings("ignore:Transaction.resumable is deprecated")


def write(tx, number):
    tx.put(ROWS, {"id": number})
    tx.update(TOTALS, {"id": "all"}, "ADD n :n", values={":n": number})


def loader(world, count, *, seconds=0.0):
    def handle(_, tx):
        for number in tx.resumable(range(1, count + 1)):
            world.clock.advance(seconds)
            write(tx, number)

    return handle


def test_a_resumable_load_merges_updates_to_the_same_counter_to_need_fewer_transactions():
    world = Fakes()
    sent = world.send()
    world.deliver(world.consumer(loader(world, 980)))
    assert_loaded(world.table.applied, 980)
    assert len(world.calls("complete")) == 11
    assert (world.row(sent).fingerprint, world.row(sent).attempts) == (sent.envelope.fingerprint, 1)


def test_a_load_that_outlasts_many_invocations_needs_one_attempt_and_keeps_the_order():
    world = Fakes(fifo=True)
    sent = world.send()
    later = world.send()
    order = []

    def handle(message, tx):
        if message.message_id == sent.envelope.message_id:
            loader(world, 600, seconds=1)(message, tx)
        order.append(message.message_id)

    world.deliver(world.consumer(handle, max_attempts=1))
    state = state_of(world.row(sent), world.clock.now())
    assert (state.status, state.code, world.hidden(sent.sqs_message_id)) == ("processing", None, 1)
    assert 50 < state.items < 60
    assert world.settle(lambda: world.consumer(handle, max_attempts=1)) >= 10
    assert_loaded(world.table.applied, 600)
    assert order == [sent.envelope.message_id, later.envelope.message_id]
    assert world.dead_lettered() == []


def test_a_resumable_load_commits_after_every_item_when_processing_is_slow():
    world = Fakes()
    world.send()
    world.deliver(world.consumer(loader(world, 4, seconds=5)))
    assert len(world.calls("complete")) == 5


def test_a_worker_shutdown_pauses_the_loop_before_the_next_item():
    world = Fakes()
    sent = world.send()

    def handle(message, tx):
        for number in tx.resumable(range(1, 10)):
            write(tx, number)
            message._deadline.stopping = number == 3

    world.deliver(world.consumer(handle))
    assert (world.row(sent).last_code, world.row(sent).position) == ("Paused", Position(1, 3))
    assert_loaded(world.table.applied, 3)


def test_after_a_bad_item_a_redrive_resumes_and_a_rerun_starts_over():
    world = Fakes()
    sent = world.send()

    def handle(_, tx):
        for number in tx.resumable(range(1, 301)):
            write(tx, number)
            if number == 250:
                raise InvalidPayload("cents: not a number")

    world.settle(lambda: world.consumer(handle))
    assert world.row(sent).last_message == "item 250: cents: not a number"
    assert_loaded(world.table.applied, 249)
    world.redrive()
    world.settle(lambda: world.consumer(loader(world, 300)))
    assert_loaded(world.table.applied, 300)
    world.inbox().rerun(world.row(sent))
    world.send(sent.envelope)
    world.settle(lambda: world.consumer(loader(world, 300)))
    assert_loaded(world.table.applied, 300, times=2)


@pytest.mark.parametrize("count", [10, 200])
def test_the_error_for_a_failed_condition_names_its_item(count):
    world = Fakes()
    sent = world.send()
    world.table.refuse_write = 6

    def handle(_, tx):
        for number in tx.resumable(range(count)):
            tx.put(ROWS, {"id": number}, condition=Condition(expression="attribute_not_exists(id)"))

    world.settle(lambda: world.consumer(handle, max_attempts=1))
    assert re.fullmatch(r"item 7: the condition of .* \(Put on rows\) does not hold", world.row(sent).last_message)
    assert world.row(sent).state == "DEAD_LETTERED"


def test_the_progress_of_a_partial_load_is_kept_when_its_message_is_deleted():
    world = Fakes()
    sent = world.send()
    row = world.seed_row(sent, "DEAD_LETTERED", fingerprint=f"{sent.envelope.fingerprint}@1/5", ttl=2**40)
    world.inbox().mark_deleted(row, note="deleted")
    assert (world.row(sent).ttl, world.row(sent).position) == (2**40, Position(1, 5))


def test_nothing_is_committed_from_a_payload_that_fails_its_checksum():
    world = Fakes()
    content = b"id\n" + b"".join(b"%d\n" % number for number in range(300_000))
    sent = world.send(world.envelope(content))
    world.objects.delete(BUCKET, sent.envelope.payload.key)
    world.objects._write(BUCKET, sent.envelope.payload.key, content[:-2] + b"0\n", "application/octet-stream", {})

    def handle(message, tx):
        for row in tx.resumable(csv.DictReader(message.open_text())):
            tx.put(ROWS, row)

    world.deliver(world.consumer(handle))
    assert (world.table.applied, world.row(sent).last_code) == ([], "ChecksumMismatch")


def test_a_load_keeps_its_committed_progress_when_commit_responses_are_lost():
    world = Fakes()
    sent = world.send()
    world.faults.fail("complete", Unavailable("no answer"), when="after", times=10**6)
    with pytest.raises(InfrastructureUnavailable):
        world.deliver(world.consumer(loader(world, 300)))
    assert (world.row(sent).state, world.row(sent).position) == ("FAILED", Position(1, 98))


@pytest.mark.parametrize("interruptions", range(8))
def test_writes_outside_the_loops_of_a_resumable_load_are_applied_exactly_once(interruptions):
    def handle(_, tx):
        tx.put(TOTALS, {"id": "all", "n": 0})
        for part in ([1, 2, 3], [], [4, 5]):
            tx.update(TOTALS, {"id": f"part {len(part)}"}, "ADD begun :one", values={":one": 1})
            rows = tx.resumable(part)
            for number in rows:
                write(tx, number)
        tx.update(TOTALS, {"id": "all"}, "SET last_part = :count", values={":count": rows.count})

    writes = run(handle, interruptions=interruptions).writes
    assert_loaded(writes, 5)
    assert [one.action for one in writes if one.key == {"id": "all"}].count("Put") == 1
    assert [one.key["id"] for one in writes if ":one" in one.values] == ["part 3", "part 0", "part 2"]
    assert [one.values[":count"] for one in writes if ":count" in one.values] == [2]


def test_an_event_that_was_staged_before_the_loop_is_not_staged_again():
    outbox = InMemoryOutbox()
    world = Fakes()
    world.table.applied = outbox.writes
    world.send()

    def handle(message, tx):
        outbox.stage(Event.json({}, event_type="LoadBegan", tenant_id=message.tenant_id, message_id="began"), tx)
        loader(world, 100, seconds=1)(message, tx)

    assert world.settle(lambda: world.consumer(handle)) > 1
    assert_loaded(world.table.applied, 100)
    assert [envelope.message_id for envelope in outbox.staged] == ["began"]


@pytest.mark.parametrize("interruptions", range(4))
def test_a_loop_that_collects_items_and_writes_them_together_loses_none(interruptions):
    def handle(_, tx):
        collected = []
        for number in tx.resumable(range(25)):
            collected.append(number)
            if len(collected) == 10:
                tx.put(ROWS, {"id": number, "numbers": collected})
                collected = []
        tx.put(ROWS, {"id": -1, "numbers": collected})

    rows = run(handle, interruptions=interruptions).rows("rows")
    assert [number for row in rows for number in row["numbers"]] == list(range(25))


def test_a_local_counter_undercounts_when_the_test_helper_interrupts_a_resumable_load():
    def handle(_, tx):
        total = 0
        for number in tx.resumable(range(10)):
            tx.put(ROWS, {"id": number})
            total += 1
        tx.put(TOTALS, {"id": "all", "rows": total})

    result = run(handle)
    assert (result.attempts, result.rows("totals")) == (1, [{"id": "all", "rows": 2}])


def test_a_load_finishes_even_if_the_handler_swallows_the_exception_that_pauses_it():
    def handle(_, tx):
        try:
            for number in tx.resumable(range(1, 6)):
                write(tx, number)
        except Exception:  # noqa: BLE001 - as a careless handler does
            return

    result = run(handle, interruptions=2)
    assert_loaded(result.writes, 5)
    assert result.attempts == 1


def nested(tx):
    for _ in tx.resumable([1]):
        for _ in tx.resumable([1]):
            pass


def writing_iterator(tx):
    for _ in tx.resumable(tx.put(ROWS, {"id": number}) for number in range(2)):
        pass


@pytest.mark.parametrize(
    "misuse, text",
    [
        (lambda tx: enumerate(tx.resumable([1])), "put the function inside"),
        (lambda tx: groupby(tx.resumable([1])), "put the function inside"),
        (lambda tx: list(tx.resumable([1])), "put the function inside"),
        (lambda tx: tx.resumable({"a", "b"}), "sorted(items)"),
        (nested, "innermost loop"),
        (writing_iterator, "write in the body"),
    ],
)
def test_misusing_the_resumable_iterator_fails_the_handler_before_any_write_is_committed(misuse, text):
    result = run(lambda _, tx: misuse(tx))
    assert text in str(result.error)
    assert (result.dead_lettered, result.writes) == ("HandlerFailed", [])


@pytest.mark.parametrize("items", [None, 2])
def test_a_handler_fails_if_it_yields_fewer_items_than_were_committed(items):
    world = Fakes()
    sent = world.send()
    world.seed_row(sent, "FAILED", fingerprint=f"{sent.envelope.fingerprint}@1/5")
    world.deliver(world.consumer(loader(world, items) if items else lambda _, tx: write(tx, 1)))
    assert "committed 5 items" in world.row(sent).last_message
    assert (world.table.applied, world.row(sent).position) == ([], Position(1, 5))


def test_the_timeout_error_suggests_a_fix_when_a_resumable_load_writes_nothing():
    world = Fakes()
    sent = world.send()

    def handle(_, tx):
        for _ in tx.resumable(range(100)):
            world.clock.advance(1)

    world.deliver(world.consumer(handle))
    assert "let each item write to tx" in world.row(sent).last_message


def test_starting_a_resumable_load_fails_when_the_transaction_has_no_inbox_row():
    with pytest.raises(InvalidSetting, match="needs an event's inbox row"):
        Transaction(Deadline(Runtime(), math.inf)).resumable([1])


def test_the_deprecation_warning_names_the_risk_and_the_replacement():
    with pytest.warns(DeprecationWarning, match=r"use tx\.load\(items, apply\).* can lose or repeat") as warnings:
        run(loader(Fakes(), 1))
    assert warnings[0].filename == __file__


def test_a_long_resumable_loop_commits_its_last_items_as_soon_as_the_loop_ends():
    world = Fakes()
    sent = world.send()

    def handle(message, tx):
        loader(world, 150)(message, tx)
        assert_loaded(world.table.applied, 150)

    world.deliver(world.consumer(handle))
    assert world.row(sent).state == "COMPLETED"


def test_a_loop_that_is_left_with_break_commits_its_items():
    def handle(_, tx):
        for number in tx.resumable(range(1, 10)):
            write(tx, number)
            if number == 5:
                break

    assert_loaded(run(handle, interruptions=0).writes, 5)


def test_an_error_after_a_commit_keeps_the_finished_items():
    def handle(_, tx):
        calls = iter(range(1, 200))
        for number in tx.resumable(range(1, 361)):
            write(tx, number)
            if next(calls) > 120:
                raise RetryLater("429", seconds=1)

    result = run(handle, interruptions=0)
    assert_loaded(result.writes, 360)
    assert result.attempts == 3


def test_staging_an_event_twice_fails_with_already_staged_even_after_the_load_resumes():
    outbox = InMemoryOutbox()
    world = Fakes()
    world.table.applied = outbox.writes
    sent = world.send()

    def handle(_, tx):
        for order in tx.resumable("aba"):
            outbox.stage(Event.json({}, event_type="Booked", tenant_id="t-1", message_id=order), tx)
            tx.update(TOTALS, {"id": order}, "ADD n :one", values={":one": 1})
            world.clock.advance(1)

    interrupt(world, handle, commits=1)
    world.settle(lambda: world.consumer(handle))
    assert (world.row(sent).last_code, world.row(sent).position.items) == ("AlreadyStaged", 2)
    assert [write.key["id"] for write in outbox.writes if write.table == "totals"] == ["a", "b"]
    assert len(outbox.staged) == 2


def test_nothing_is_committed_after_a_read_of_the_payload_has_failed_even_if_the_error_was_caught():
    world = Fakes()
    world.send(world.envelope(b"x" * 3_000_000))

    def handle(message, tx):
        message.open().read(2_000_000)
        for number in tx.resumable([1, 2]):
            content = b""
            with suppress(Exception):  # the first call cannot go back in the download
                content = message.open().read(1)
            tx.put(ROWS, {"id": number, "content": content})
            world.clock.advance(1)

    world.settle(lambda: world.consumer(handle))
    assert [item["content"] for item in world.table.items("rows")] == [b"x", b"x"]


@pytest.mark.parametrize("begins_as_loop", [True, False])
def test_a_half_finished_load_cannot_switch_between_tx_resumable_and_tx_load(begins_as_loop):
    world = Fakes()
    sent = world.send()
    forms = [loader(world, 5, seconds=1), lambda _, tx: tx.load(range(1, 6), save, 1)]
    first, other = forms if begins_as_loop else reversed(forms)
    interrupt(world, first, commits=2)
    world.deliver(world.consumer(other))
    assert "this load was started with" in world.row(sent).last_message
    assert_loaded(world.table.applied, 2)
    world.settle(lambda: world.consumer(first))
    assert_loaded(world.table.applied, 5)
