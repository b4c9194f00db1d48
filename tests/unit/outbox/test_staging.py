"""How an outbox stages events with an application's writes."""

import asyncio
import io
import json
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from datetime import UTC, date, datetime, timedelta, timezone
from enum import Enum
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from sqlalchemy.orm import Session

from claim_check import Producer
from claim_check.dynamodb.transaction import Transaction
from claim_check.dynamodb.unit_of_work import DynamoDbUnit
from claim_check.dynamodb.writes import Condition, Table
from claim_check.errors import (
    AlreadyStaged,
    CommitFailed,
    Conflict,
    HandlerFailed,
    InvalidEvent,
    OutboxFull,
    PublishError,
    TransactionLimit,
    Unavailable,
)
from claim_check.handler.unit_of_work import unit_of
from claim_check.messages.event import Event
from claim_check.messages.payload_kinds import Claim, Inline
from claim_check.outbox.delays import Delays
from claim_check.outbox.staging import Outbox
from claim_check.runtime import Deadline
from claim_check.spec import object_keys, tables
from claim_check.testing import InMemoryOutbox, run
from claim_check.testing.clock import ManualClock
from tests.support.harness import CONSUMER, Fakes
from tests.support.outbox_world import (
    BUCKET,
    DESTINATION,
    EVENT_TYPE,
    ORDERS,
    TENANT,
    OutboxWorld,
    event_of,
    place_order,
)
from tests.support.request_stores import ClaimFiled
from tests.support.sql_loads import url_with_empty_table

GROUP = "order-1"


def test_a_domain_write_and_its_message_commit_together(world: OutboxWorld) -> None:
    world.stage("o-1")
    assert world.ordered() == ["o-1"]
    assert world.row("o-1").state == "PENDING"
    assert world.sent() == []  # nothing is sent before it is committed, nor by who stages


def test_a_failed_condition_commits_neither_the_write_nor_the_message(world: OutboxWorld) -> None:
    world.table.refuse_write = 0
    outbox = world.outbox()
    with pytest.raises(HandlerFailed), outbox.transaction() as tx:  # noqa: PT012 - the block is what is committed
        in_stock = Condition(expression="attribute_exists(stock)")
        tx.put(ORDERS, {"pk": "o-1"}, condition=in_stock, if_condition_fails=HandlerFailed("sold out"))
        outbox.stage(event_of("o-1"), tx)
    assert (world.ordered(), world.states()) == ([], [])


def test_nothing_is_committed_when_the_block_raises(world: OutboxWorld) -> None:
    outbox = world.outbox()
    with pytest.raises(ValueError, match="no stock"), outbox.transaction() as tx:  # noqa: PT012 - the whole block is the call
        place_order(outbox, tx, "o-1")
        raise ValueError("no stock")
    assert world.faults.count("commit") == 0


def test_an_empty_transaction_makes_no_request(world: OutboxWorld) -> None:
    with world.outbox().transaction():
        pass
    assert world.faults.calls == []


def test_the_payload_is_uploaded_before_the_commit(world: OutboxWorld) -> None:
    world.stage("o-1", content=b"x" * 100_000, content_type="application/pdf")
    assert world.faults.calls.index("put_if_absent") < world.faults.calls.index("commit")
    row = world.row("o-1")
    assert (row.payload_bucket, row.payload_bytes, row.body is not None) == (BUCKET, 100_000, True)


def test_stage_returns_the_claim_and_ids_of_the_event(world: OutboxWorld) -> None:
    outbox = world.outbox()
    with outbox.transaction() as tx:
        large = outbox.stage(event_of("o-1", payload=b"x", content_type="text/plain"), tx)
        small = outbox.stage(event_of("o-2"), tx)
    assert isinstance(large.claim, Claim)
    assert large.claim.key == world.row("o-1").payload_key
    assert isinstance(small.payload, Inline)
    assert small.claim is None
    assert (large.message_id, large.idempotency_key, large.destination) == ("o-1", "o-1", DESTINATION)


def test_staging_the_same_event_again_raises_already_staged(world: OutboxWorld) -> None:
    world.stage("o-1")
    with pytest.raises(AlreadyStaged):
        world.stage("o-1")
    assert world.ordered() == ["o-1"]


def test_staging_the_same_event_again_uploads_no_second_payload(world: OutboxWorld) -> None:
    world.stage("o-1", content=b"x", content_type="text/plain")
    with pytest.raises(AlreadyStaged):
        world.stage("o-1", content=b"x", content_type="text/plain")
    assert world.faults.count("put_if_absent") == 1


def test_staging_an_event_that_was_already_sent_raises_already_staged(world: OutboxWorld) -> None:
    world.stage("o-1")
    world.deliver()
    with pytest.raises(AlreadyStaged):
        world.stage("o-1")


@pytest.mark.parametrize("change", [{"content": b"[]"}, {"event_version": 2}], ids=["content", "version"])
def test_staging_the_same_id_with_different_content_raises_conflict(world: OutboxWorld, change: dict[str, Any]) -> None:
    world.stage("o-1")
    with pytest.raises(Conflict):
        world.stage("o-1", **change)
    assert world.ordered() == ["o-1"]


@pytest.mark.parametrize("content, error", [(b"{}", AlreadyStaged), (b"[]", Conflict)], ids=["same", "other"])
def test_a_race_to_stage_one_id_raises_already_staged_or_conflict(
    world: OutboxWorld, content: bytes, error: type[Exception]
) -> None:
    world.faults.on("commit", lambda: world.stage("o-1", content=content))
    with pytest.raises(error):
        world.stage("o-1")
    assert world.ordered() == ["o-1"]


def test_a_handler_gets_a_retryable_error_when_another_writer_stages_the_same_event_id_first(
    world: OutboxWorld,
) -> None:
    tx = Transaction(DynamoDbUnit(Deadline(world.clock.runtime(), 60)))
    world.outbox().stage(event_of("o-1"), tx)
    assert isinstance(unit_of(tx).error_of_condition(0), CommitFailed)  # and the next attempt meets the row
    assert not unit_of(tx).error_of_condition(0).permanent


def test_an_event_without_an_id_gets_a_new_row_each_time(world: OutboxWorld) -> None:
    outbox = world.outbox()
    for _ in range(2):
        with outbox.transaction() as tx:
            outbox.stage(event_of(None), tx)
    assert world.states() == ["PENDING", "PENDING"]
    assert world.faults.count("rows") == 0


def test_a_commit_whose_response_is_lost_is_applied_once(world: OutboxWorld) -> None:
    world.faults.fail("commit", Unavailable("no answer"), when="after")
    world.stage("o-1")
    assert (world.ordered(), world.states()) == (["o-1"], ["PENDING"])


def test_transaction_conflicts_are_retried_and_finally_raise_unavailable(world: OutboxWorld) -> None:
    world.faults.fail("commit", Unavailable("TransactionConflict"), times=3)
    world.stage("o-1")
    assert world.faults.count("commit") == 4
    world.faults.fail("commit", Unavailable("TransactionConflict"), times=99)
    with pytest.raises(Unavailable, match="repeat the whole"):
        world.stage("o-2")


def test_a_failed_payload_upload_commits_nothing(world: OutboxWorld) -> None:
    world.faults.fail("put_if_absent", PublishError("denied"))
    with pytest.raises(PublishError):
        world.stage("o-1", content=b"x", content_type="text/plain")
    assert world.states() == []


def test_a_fifo_destination_needs_a_group(fifo: OutboxWorld) -> None:
    with pytest.raises(InvalidEvent, match="group_id"):
        fifo.stage("o-1")


def test_several_events_of_a_group_in_one_transaction_keep_their_order(fifo: OutboxWorld) -> None:
    outbox = fifo.outbox()
    with outbox.transaction() as tx:
        for number in range(5):
            place_order(outbox, tx, f"o-{number}", group=GROUP)
    assert len([write for write in tx.writes if write.action == "Update"]) == 1
    fifo.deliver()
    assert fifo.sent() == [f"o-{number}" for number in range(5)]


def test_staging_into_a_full_fifo_group_raises_outbox_full(fifo: OutboxWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("claim_check.outbox.items._MOST_BEFORE", 1)
    fifo.stage("o-1", group=GROUP)
    fifo.stage("o-2", group=GROUP)
    with pytest.raises(OutboxFull, match="OutboxLag"):
        fifo.stage("o-3", group=GROUP)
    fifo.stage("o-4", group="another")


def test_an_event_that_exceeds_the_transaction_limit_does_not_block_its_fifo_group(fifo: OutboxWorld) -> None:
    tx = Transaction(DynamoDbUnit(Deadline(fifo.clock.runtime(), 60)))
    for number in range(98):
        tx.put(ORDERS, {"pk": f"o-{number}"})
    with pytest.raises(TransactionLimit):
        fifo.outbox().stage(event_of("o-x", group=GROUP), tx)
    assert fifo.table.commit(tx.writes, token="t") is None  # who ignores the error loses nothing, and sends nothing
    fifo.stage("o-y", group=GROUP)
    fifo.deliver()
    assert fifo.sent() == ["o-y"]


def test_stage_requires_a_destination_name_if_there_are_several(world: OutboxWorld) -> None:
    outbox = world.outbox(destinations=(DESTINATION, "audit"))
    tx = Transaction(DynamoDbUnit(Deadline(world.clock.runtime(), 60)))
    with pytest.raises(InvalidEvent, match="audit, invoices"):
        outbox.stage(event_of("o-1"), tx)
    with pytest.raises(InvalidEvent, match="destination: 'invoice'"):
        outbox.stage(event_of("o-1"), tx, destination="invoice")
    outbox.stage(event_of("o-1"), tx, destination="audit")
    outbox.stage(event_of("o-1"), tx, destination=DESTINATION)  # the same event, for both
    world.table.apply(tx.writes)
    world.relay(destinations=(DESTINATION, "audit")).run(list(world.table.items), remaining_seconds=60)
    assert [len(world.queue.messages(url)) for url in (world.queue_url, world.other_url)] == [1, 1]


def test_a_file_payload_can_be_staged_and_is_recognized_when_repeated(world: OutboxWorld, tmp_path: Path) -> None:
    path = tmp_path / "scan.pdf"
    path.write_bytes(b"%PDF" * 1000)
    outbox = world.outbox()
    for expectation in (nullcontext(), pytest.raises(AlreadyStaged)):
        with expectation, outbox.transaction() as tx:
            outbox.stage(event_of("o-1", payload=path, content_type="application/pdf"), tx)


def test_staging_logs_only_at_debug_level(world: OutboxWorld) -> None:
    world.stage("o-1")
    assert world.telemetry.events() == world.telemetry.events("debug")
    assert "staged" in world.telemetry.events()


def test_logs_contain_no_object_key_or_payload(world: OutboxWorld) -> None:
    world.stage("o-1", content=b"very secret", content_type="text/plain")
    world.queue.refuse_entries[world.row("o-1").body or ""] = (1, True)
    world.deliver()
    world.clock.advance(60)
    world.sweep()
    text = json.dumps([[line.event, line.fields] for line in world.telemetry.lines])
    assert "published" in text
    assert not any(word in text for word in ("very secret", str(world.row("o-1").payload_key), "payloads/"))
    assert "very secret" not in repr(world.row("o-1"))


def test_a_row_key_is_derived_from_the_destination_tenant_and_event_id() -> None:
    key = tables.outbox_key(destination=DESTINATION, tenant_id=TENANT, id_hash=object_keys.id_hash("o-1"))
    world = OutboxWorld()
    assert world.stage("o-1") == key
    assert world.row("o-1").event_type == EVENT_TYPE
    assert not object_keys.is_name(tables.outbox_group_key(destination="a", group_id="g").partition("#")[0])


Target = Enum("Target", {"INVOICES": "invoices"}, type=str)


@pytest.mark.parametrize("fifo", [True, False])
def test_an_enum_member_can_name_the_destination(fifo):
    world = OutboxWorld(fifo=fifo)
    outbox = world.outbox()
    with outbox.transaction() as tx:
        outbox.stage(event_of("o-1", group="g" if fifo else None), tx, destination=Target.INVOICES)
    world.deliver()
    assert world.row("o-1").state == "SENT"


def test_a_row_whose_key_spells_the_enum_member_is_still_recognized():
    world = OutboxWorld()
    world.stage("o-1", outbox=world.outbox(destinations=["Target.INVOICES"]))  # the key that 0.21 stored
    outbox = world.outbox()
    with pytest.raises(AlreadyStaged), outbox.transaction() as tx:
        outbox.stage(event_of("o-1"), tx, destination=Target.INVOICES)


@pytest.mark.parametrize("first, second", [("auto", "never"), ("never", "auto")])
def test_an_event_is_a_repeat_whether_it_travels_inline_or_in_s3(first, second):
    world = OutboxWorld()
    event = Event.json({"total": 12}, event_type=EVENT_TYPE, tenant_id=TENANT, message_id="o-1")

    def stage(inline):
        outbox = world.outbox(inline=inline)
        with outbox.transaction() as tx:
            return outbox.stage(event, tx)

    assert (stage(first).claim is None) == (first == "auto")
    with pytest.raises(AlreadyStaged):
        stage(second)


def test_a_transaction_commits_nothing_after_its_limit_was_caught():
    world = OutboxWorld()
    outbox = world.outbox()

    def place_too_many():
        with outbox.transaction() as tx:
            outbox.stage(event_of("o-1"), tx)
            for number in range(150):
                with suppress(TransactionLimit):
                    tx.put(ORDERS, {"pk": str(number)})

    with pytest.raises(TransactionLimit):
        place_too_many()
    assert world.states() == []


def test_with_a_transaction_for_each_event_a_repeat_drops_no_other_event():
    world = OutboxWorld()
    world.stage("o-1")
    outbox = world.outbox()

    def place(*orders):
        with outbox.transaction() as tx:
            for order in orders:
                place_order(outbox, tx, order)

    with pytest.raises(Conflict, match="unrelated events their own transactions"):
        place("o-2", "o-1", "o-3")
    assert world.states() == ["PENDING"]
    for order in ("o-2", "o-1", "o-3"):
        with suppress(AlreadyStaged):
            place(order)
    assert world.states() == ["PENDING"] * 3


# --- Transactions that append ---------------------------------------------------------------------------------------


def test_appends_to_the_same_list_are_merged_into_one_write() -> None:
    tx, table = Transaction(DynamoDbUnit(Deadline(ManualClock().runtime(), 60))), Table("t", partition_key="pk")
    tx.append(table, {"pk": "a"}, "names", ["x"], most=5)
    tx.append(table, {"pk": "b"}, "names", ["y"], most=5)
    tx.append(table, {"pk": "a"}, "names", ["z"], most=5)
    assert [write.values[":more"] for write in tx.writes] == [["x", "z"], ["y"]]
    with pytest.raises(TransactionLimit, match="one item twice"):
        tx.put(table, {"pk": "a"})


def test_appending_to_a_list_attribute_counts_toward_the_transaction_size_limit() -> None:
    tx, table = Transaction(DynamoDbUnit(Deadline(ManualClock().runtime(), 60))), Table("t", partition_key="pk")
    for _ in range(39):
        tx.append(table, {"pk": "a"}, "names", ["x" * 100_000], most=5)
    with pytest.raises(TransactionLimit, match="bytes in one transaction"):
        tx.append(table, {"pk": "a"}, "names", ["x" * 100_000], most=5)


# --- Given transactions -----------------------------------------------------------------------------------------------
# An outbox in DynamoDB stages only in its own open transactions.


EVENT = event_of("o-1", payload=b"%PDF", content_type="application/pdf")


@pytest.mark.parametrize("tx", [None, Session()], ids=["nothing", "session"])
def test_stage_rejects_an_unsupported_transaction_before_uploading(tx):
    world = OutboxWorld()
    with pytest.raises(InvalidEvent, match=r"outbox\.transaction\(\).*store="):
        world.outbox().stage(EVENT, tx)
    assert world.faults.calls == []


@pytest.mark.parametrize("event", [EVENT, ClaimFiled("c-1")], ids=["event", "model"])
def test_swapped_arguments_are_named_as_the_mistake(world, event):
    outbox = world.outbox()
    with outbox.transaction() as tx:
        for stage, events in ((outbox.stage, event), (outbox.stage_many, [event])):
            with pytest.raises(InvalidEvent, match="Fix: pass the event first"):
                stage(tx, events)


@pytest.mark.parametrize("event", [EVENT, ClaimFiled("c-1")], ids=["event", "model"])
def test_an_unknown_argument_is_named_and_fails_the_transaction_even_if_it_is_caught(world, event):
    outbox = world.outbox()

    def request():
        with outbox.transaction() as tx, suppress(InvalidEvent):
            tx.put(ORDERS, {"pk": "o-1"})
            outbox.stage(event, tx, tenant_id=TENANT, message_id="o-1", delay=timedelta(minutes=5))

    with pytest.raises(InvalidEvent, match=r"^delay: is not an argument.*Fix: .*deliver_at"):
        request()
    assert world.faults.calls == []


def test_stage_rejects_a_transaction_whose_block_has_ended():
    world = OutboxWorld()
    outbox = world.outbox()
    with outbox.transaction() as tx:
        pass
    with pytest.raises(ValueError, match="would be lost"):
        outbox.stage(EVENT, tx)
    assert world.faults.calls == []


def test_stage_async_needs_postgresql():
    world = OutboxWorld()
    outbox = world.outbox()
    with outbox.transaction() as tx, pytest.raises(InvalidEvent, match=r"call outbox\.stage\("):
        asyncio.run(outbox.stage_async(EVENT, tx))
    assert world.faults.calls == []


# --- Concurrent uploads -----------------------------------------------------------------------------------------------


def photo(identity, payload=b"JFIF", **fields):
    return event_of(identity, payload=payload, content_type="image/jpeg", **fields)


def stage_together(world, events):
    outbox = world.outbox()
    with outbox.transaction() as tx:
        return outbox.stage_many(events, tx)


def test_stage_many_uploads_concurrently_and_keeps_the_order(fifo, tmp_path):
    (tmp_path / "c").write_bytes(b"c")
    payloads = {"a": b"a", "b": b"b", "c": tmp_path / "c"}
    fifo.faults.on("put_if_absent", threading.Barrier(3, timeout=10).wait, times=3)
    events = [photo(name, payload, group=GROUP) for name, payload in payloads.items()]
    *uploaded, inline = stage_together(fifo, [*events, event_of("d", group=GROUP)])
    assert [fifo.objects.content(BUCKET, one.claim.key) for one in uploaded] == [b"a", b"b", b"c"]
    fifo.deliver()
    assert (inline.claim, fifo.sent()) == (None, [*"abcd"])


def test_stage_many_reads_open_files_on_its_thread_because_they_may_share_a_position(world, tmp_path):
    (tmp_path / "photo").write_bytes(b"JFIF")
    uploaders = set()
    world.faults.on("put_if_absent", lambda: uploaders.add(threading.current_thread()), times=2)
    with (tmp_path / "photo").open("rb") as file, os.fdopen(os.dup(file.fileno()), "rb") as copy:
        staged = stage_together(world, [photo("a", file), photo("b", copy)])
    assert [world.objects.content(BUCKET, one.claim.key) for one in staged] == [b"JFIF", b"JFIF"]
    assert uploaders == {threading.current_thread()}


@pytest.mark.parametrize("base", [io.RawIOBase, io.BytesIO])
def test_stage_many_uses_the_applications_own_readers_in_order_on_its_thread(world, base):
    stream, readers = io.BytesIO(b"abc"), set()

    class Part(base):
        left = 1

        def seekable(self):
            return False

        def read(self, _size=-1):
            readers.add(threading.current_thread())
            content, self.left = stream.read(self.left), 0
            return content

    staged = stage_together(world, [photo(name, Part()) for name in "abc"])
    assert [world.objects.content(BUCKET, one.claim.key) for one in staged] == [b"a", b"b", b"c"]
    assert readers == {threading.current_thread()}


def test_stage_many_starts_no_more_uploads_after_one_has_failed(world):
    world.faults.on("put_if_absent", threading.Barrier(10, timeout=10).wait, times=10)
    world.faults.fail("put_if_absent", PublishError("denied"), times=50)
    with pytest.raises(PublishError, match="denied"):
        stage_together(world, [photo(str(number)) for number in range(50)])
    assert world.faults.count("put_if_absent") == 10


@pytest.mark.parametrize("error", [PublishError("denied"), Unavailable("outage")], ids=str)
def test_stage_many_commits_nothing_if_a_caught_error_came_from_an_uploads_thread(world, error):
    outbox = world.outbox()

    def request():
        with outbox.transaction() as tx, suppress(PublishError):
            tx.put(ORDERS, {"pk": "o-1"})
            outbox.stage_many([event_of("inline"), photo("a"), photo("b")], tx)

    world.faults.fail("put_if_absent", error, skip=1, times=99)
    with pytest.raises(PublishError):
        request()
    assert (world.ordered(), world.states()) == ([], [])


@pytest.mark.parametrize("names", ["ab", "ba"])
def test_stage_many_uploads_nothing_for_a_partly_repeated_request(world, names):
    stage_together(world, [photo("a")])
    with pytest.raises(Conflict, match="a was staged before, but b"):
        stage_together(world, map(photo, names))
    assert (world.faults.count("put_if_absent"), world.states()) == (1, ["PENDING"])


def test_a_request_commits_no_part_if_the_row_that_made_it_a_repeat_is_deleted_meanwhile(world):
    world.stage("0")
    world.faults.on("rows", world.table.items.clear, when="after")
    with pytest.raises(Unavailable, match="repeat the whole transaction"):
        stage_together(world, [*(event_of(str(number)) for number in range(10)), photo("later wave")])
    assert world.states() == []


# --- Caught outages ---------------------------------------------------------------------------------------------------
# An event is not lost in silence to an outage or a denial that the handler has caught.


@pytest.mark.parametrize("failing_call", range(1, 9))
def test_no_event_is_lost_if_the_handler_swallows_an_outage_while_staging_events_without_ids(monkeypatch, failing_call):
    outbox = InMemoryOutbox()
    calls = []
    row_of = Outbox._row

    def fail_once(*arguments):
        calls.append(None)
        if len(calls) == failing_call:
            raise Unavailable("one outage")
        return row_of(*arguments)

    def handle(_, tx):
        for number in range(20):
            with suppress(Unavailable):
                outbox.stage(Event.json(number, event_type="Counted", tenant_id="t-1"), tx)

    monkeypatch.setattr(Outbox, "_row", fail_once)
    assert len(run(handle).staged) == 20


def test_an_event_without_an_id_that_inherits_a_correlation_id_commits_if_it_is_staged_again(monkeypatch):
    outbox, event = InMemoryOutbox(), event_of(None)

    def handle(_, tx):
        with monkeypatch.context() as patch, suppress(Unavailable):
            patch.setattr(Producer, "start_preparing", Mock(side_effect=Unavailable("one outage")))
            outbox.stage(event, tx)
        outbox.stage(event, tx)

    result = run(handle, correlation_id="order-1", max_attempts=1)
    assert (result.attempts, [one.correlation_id for one in result.staged]) == (1, ["order-1"])


def denied():
    return Mock(side_effect=PublishError("confidential")._with_aws_code("AccessDenied"))


def test_a_denied_event_can_be_skipped_with_a_warning(monkeypatch):
    world = OutboxWorld()
    outbox = world.outbox()
    with outbox.transaction() as tx:
        outbox.stage(event_of("o-1"), tx)
        monkeypatch.setattr(Producer, "start_preparing", denied())
        with suppress(PublishError):
            outbox.stage(event_of("o-2"), tx)
    assert (world.states(), world.telemetry.events("warning")) == (["PENDING"], ["not staged: AccessDenied"])


def test_an_uncaught_denial_puts_its_aws_code_in_the_reason():
    world = Fakes()
    sent = world.send()
    world.deliver(world.consumer(lambda *_: denied()()))
    assert world.row(sent).last_message.endswith(", AccessDenied")


def test_the_reason_names_an_invalid_field_but_not_its_value():
    world = Fakes()
    sent = world.send()
    world.deliver(world.consumer(lambda *_: event_of("o-1", group="not for logs")))
    assert world.row(sent).last_message.endswith(", field group_id")
    assert "not for logs" not in world.row(sent).last_message


# --- Correlation IDs --------------------------------------------------------------------------------------------------
# An event that a handler stages inherits the message's correlation ID.


def billed(identity="bill-1", **fields):
    return Event("Billed", tenant_id="t", message_id=identity, payload=b"same", **fields)


def test_events_inherit_the_id_unless_they_have_their_own():
    outbox = InMemoryOutbox()
    events = [billed("a"), billed("b", correlation_id="own")]

    def load(_, tx):
        tx.load(["c"], lambda items, batch: outbox.stage(billed(items[0]), batch))

    def stage(_, tx):
        outbox.stage_many(events, tx)
        with ThreadPoolExecutor() as pool:
            pool.submit(outbox.stage, billed("d"), tx).result()

    staged = [event for handler in (stage, load) for event in run(handler, correlation_id="order-1").staged]
    assert [event.correlation_id for event in staged] == ["order-1", "own", "order-1", "order-1"]
    assert events[0].correlation_id is None


def test_the_inherited_id_does_not_turn_a_duplicate_into_a_conflict():
    outbox = InMemoryOutbox()
    with outbox.transaction() as tx:
        outbox.stage(billed(), tx)

    def handle(_, tx):
        with pytest.raises(AlreadyStaged):
            outbox.stage(billed(), tx)

    result = run(handle, correlation_id="order-1")
    assert (result.attempts, result.error, outbox.staged[0].correlation_id) == (1, None, None)


@pytest.mark.integration
def test_in_postgresql_new_events_inherit_the_id_and_old_ones_stay_duplicates(database):
    url = url_with_empty_table(database)
    outbox = InMemoryOutbox(database=url)

    def handle(message, tx):
        with suppress(AlreadyStaged):
            outbox.stage_many([billed(f"{message.event_type}-{number}") for number in (1, 2)], tx)

    for event_type, correlation_id in (("Old", None), ("Old", "order-1"), ("New", "order-2")):
        assert run(handle, event_type=event_type, correlation_id=correlation_id, database=url).dead_letters == {}
    assert [event.correlation_id for event in outbox.staged] == [None, None, "order-2", "order-2"]


# --- Delays -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "deliver_at",
    [datetime(2026, 7, 7), date(2026, 7, 7), "2026-07-07T00:00:00Z"],  # noqa: DTZ001 - the mistake
    ids=lambda value: type(value).__name__,
)
def test_deliver_at_must_be_a_time_with_a_zone(world: OutboxWorld, deliver_at) -> None:
    with pytest.raises(InvalidEvent, match="not a timezone-aware datetime") as raised:
        world.stage("o-1", deliver_at=deliver_at, content_type="application/pdf")
    assert (raised.value.field, world.faults.calls) == ("deliver_at", [])


@pytest.mark.parametrize("deliver_at", [timedelta(minutes=10), 600, 1_783_336_530.5])
def test_a_duration_or_a_number_is_told_to_pass_a_time(world: OutboxWorld, deliver_at) -> None:
    with pytest.raises(InvalidEvent, match=r"pass the time .* datetime\.now\(UTC\) \+ timedelta") as raised:
        world.stage("o-1", deliver_at=deliver_at, content_type="application/pdf")
    assert (raised.value.field, world.faults.calls) == ("deliver_at", [])


@pytest.mark.parametrize("max_delay", [0, 3600])
def test_a_delay_beyond_max_delay_is_rejected_before_the_upload(world: OutboxWorld, max_delay) -> None:
    world.delays = Delays(max_delay)
    with pytest.raises(InvalidEvent, match=f"is {max_delay + 1} s from now.* max_delay = {max_delay} s") as raised:
        world.stage("o-1", deliver_at=world.after(max_delay + 0.2), content_type="application/pdf")
    assert (raised.value.field, world.faults.calls) == ("deliver_at", [])
    world.stage("o-1", deliver_at=world.after(max_delay).astimezone(timezone(timedelta(hours=-7))))
    assert world.row("o-1").due_at == world.clock.now() + max_delay


def reminding(consumer, *, own_transaction=False, is_delayed=True, **identity):
    """Deliver ``o-1`` to a handler that stages an event for ``consumer``, and return the errors that it got."""
    source = Fakes()
    world = OutboxWorld(clock=source.clock)
    world.delays = Delays(60, {DESTINATION: ("another", consumer)})
    outbox = world.outbox()
    reminder = Event.json({}, event_type="PaymentDue", **{"tenant_id": TENANT} | identity)
    errors = []

    def handle(_, tx):
        try:
            with outbox.transaction() if own_transaction else nullcontext(tx) as joined:
                outbox.stage(reminder, joined, deliver_at=world.after(60) if is_delayed else None)
        except InvalidEvent as error:
            errors.append(error.field)
        else:
            errors.append(None)

    source.send(source.envelope(b"an order", identity="o-1"))
    source.deliver(source.consumer(handle))
    return errors


@pytest.mark.parametrize("own_transaction", [False, True])
@pytest.mark.parametrize("field", ["message_id", "idempotency_key"])
def test_a_handler_cannot_delay_an_event_to_itself_under_its_messages_key(field, own_transaction) -> None:
    assert reminding(CONSUMER, own_transaction=own_transaction, **{field: "o-1"}) == [field]


@pytest.mark.parametrize(
    "consumer, arguments",
    [
        (CONSUMER, {"message_id": "due-o-1"}),
        (CONSUMER, {"message_id": "o-1", "idempotency_key": "due-o-1"}),
        (CONSUMER, {"message_id": "o-1", "tenant_id": "t-2"}),
        (CONSUMER, {"message_id": "o-1", "is_delayed": False}),
        (CONSUMER, {}),
        ("next-step", {"message_id": "o-1"}),
    ],
)
def test_an_event_that_gets_its_own_inbox_row_or_is_not_delayed_is_accepted(consumer, arguments) -> None:
    assert reminding(consumer, **arguments) == [None]


def test_the_in_memory_outbox_allows_no_delay_beyond_its_max_delay() -> None:
    def remind(outbox, days):
        with outbox.transaction() as tx:
            outbox.stage(event_of(None), tx, deliver_at=datetime.now(UTC) + timedelta(days=days))
        return len(outbox.staged)

    limited = InMemoryOutbox(max_delay=timedelta(days=30))
    assert (remind(InMemoryOutbox(), 0), remind(limited, 30)) == (1, 1)
    with pytest.raises(InvalidEvent, match=r"max_delay = 0 s.* Outbox construct, and the same one to InMemoryOutbox"):
        remind(InMemoryOutbox(), 1)
    with pytest.raises(InvalidEvent, match="max_delay = 2592000 s"):
        remind(limited, 31)
