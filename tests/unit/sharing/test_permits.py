"""Messages take turns with memory and temporary storage, cannot deadlock, and lose no attempt by waiting."""

import io
import json
import shutil
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import ErrorCode
from claim_check.handler.message import Message
from claim_check.metrics import Metric
from claim_check.payloads.room import Amount
from claim_check.runtime import Deadline
from claim_check.settings import ConsumerSettings
from claim_check.sharing.permits import Permits
from claim_check.spec.limits import MIB, SMALL_PAYLOAD_BYTES
from tests.support.harness import (
    Fakes,
    documents,
    settings,
)
from tests.support.protocol_handlers import ignoring
from tests.support.waiting import wait_until
from tests.support.worker_world import Gate, run_out_of_time


class AskedPermits(Permits):
    """Counts the records that have asked for a permit."""

    def __init__(self, budget: ConsumerSettings, wanted: int) -> None:
        """Set `all_asked` when so many have asked."""
        super().__init__(budget)
        self.all_asked = threading.Event()
        self._missing = wanted

    @contextmanager
    def hold(self, content_length: int, deadline: Deadline) -> Iterator[bool]:
        self._missing -= 1
        if self._missing == 0:
            self.all_asked.set()
        with super().hold(content_length, deadline) as granted:
            yield granted


def test_a_record_that_waits_for_memory_holds_no_lease(world: Fakes) -> None:
    """Neither a lease nor an attempt before its memory is free."""
    first, second = world.send(), world.send()
    length = first.envelope.payload.content_length
    permits = AskedPermits(settings(payload_access="memory", memory_budget_bytes=length * 2 - 1), wanted=2)
    takes = []

    def handler(message: Message, tx: Transaction) -> None:
        assert permits.all_asked.wait(60)
        takes.append(world.faults.count("take"))
        documents(message, tx)

    assert world.deliver(world.consumer(handler, concurrency=2, permits=permits)) == []
    assert takes == [1, 2]
    assert world.effects(first) == world.effects(second) == 1


def test_a_payload_as_large_as_the_memory_budget_is_processed(world: Fakes) -> None:
    sent = world.send()
    length = sent.envelope.payload.content_length
    permits = Permits(settings(payload_access="memory", memory_budget_bytes=length))
    for _ in range(2):  # and gives it back
        assert world.deliver(world.consumer(permits=permits)) == []
        world.send()
    assert world.effects(sent) == 1


def test_a_record_is_deferred_if_memory_is_not_available_in_time(world: Fakes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("claim_check.consume.processor.START_SECONDS", 0.01)
    sent = world.send()
    permits = Permits(settings(payload_access="memory", memory_budget_bytes=10))
    with permits.hold(10, Deadline(world.clock.runtime(), 1)):
        failed = world.deliver(world.consumer(permits=permits), remaining=1.02)
    assert failed == [sent.sqs_message_id]
    assert world.calls("take") == []
    assert world.hidden(sent.sqs_message_id) == 1


def test_a_hung_handler_does_not_keep_memory_reserved_in_later_invocations(
    world: Fakes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("claim_check.consume.processor.START_SECONDS", 0.01)
    hanging, later = world.send(), Gate()

    def handler(message: Message, tx: Transaction) -> None:
        if message.message_id == hanging.envelope.message_id:
            later.wait()
        documents(message, tx)

    permits = Permits(settings(payload_access="memory", memory_budget_bytes=10))
    consumer = world.consumer(handler, permits=permits)
    assert world.deliver(run_out_of_time(consumer, later), remaining=1.02) == [hanging.sqs_message_id]
    sent = world.send()
    failed = world.deliver(consumer, remaining=1.02)
    later.open()
    assert failed == []
    assert world.effects(sent) == 1


@pytest.mark.parametrize("remaining", [1.9, 1.0, 0.6])
def test_a_message_is_deferred_without_using_an_attempt_when_time_is_short(world: Fakes, remaining: float) -> None:
    """Handing back for lack of time costs no attempt."""
    sent = world.send()
    assert world.deliver(remaining=remaining) == [sent.sqs_message_id]
    assert world.calls() == ["change_visibility"]
    assert world.hidden(sent.sqs_message_id) == 1
    assert world.telemetry.counts[Metric.DEFERRED] == 1


def test_zero_remaining_time_defers_the_message(world: Fakes) -> None:
    sent = world.send()
    assert world.deliver(remaining=0.0) == [sent.sqs_message_id]
    assert world.calls("take") == []


def test_a_message_is_still_processed_when_the_invocation_has_only_two_seconds_left(world: Fakes) -> None:
    sent = world.send()
    assert world.deliver(remaining=2.0) == []
    assert world.effects(sent) == 1


@pytest.mark.parametrize(
    "access, length, need",
    [
        ("none", 50, Amount()),
        ("stream", 50, Amount()),
        ("memory", 50, Amount(memory=75)),
        ("file", 50, Amount(disk=75)),
        ("memory", 500, Amount(memory=100)),
    ],
)
def test_the_initial_reservation_depends_on_the_access_mode_and_is_capped_at_the_budget(access, length, need):
    permits = Permits(settings(payload_access=access, memory_budget_bytes=100, temp_budget_bytes=100, expansion=1.5))
    assert permits.need(length) == need


# --- Room that is reserved when a handler asks for it -----------------------------------------------------------------

LARGE = json.dumps("x" * (2 * MIB - 2)).encode()


def seek(message):
    stream = message.open()
    stream.seek(-1, io.SEEK_END)
    return stream.read()


def deliver_together(world, handler, count, *, content=LARGE, **budget):
    """Deliver one batch, and check that each message was processed in its first attempt."""
    permits = Permits(settings(**budget))
    sent = [world.send(world.envelope(content)) for _ in range(count)]

    def handle(message, tx):
        handler(message, permits)
        ignoring(message, tx)

    assert world.deliver(world.consumer(handle, concurrency=count, permits=permits), count=count, remaining=600) == []
    assert [(world.effects(message), world.row(message).attempts) for message in sent] == [(1, 1)] * count
    assert permits._held == permits._waiting == {}


@pytest.mark.slow
@pytest.mark.parametrize("way", ["read", "text", "json", "stream", "seek", "download"])
def test_ten_large_payloads_that_exceed_the_budget_together_are_all_processed(world, way, tmp_path, monkeypatch):
    usage = shutil.disk_usage(tmp_path)._replace(free=3 * MIB)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    ways = {
        "stream": lambda message: message.open().read(),
        "seek": seek,
        "download": lambda message: message.download(tmp_path / message.message_id),
    }
    done = []

    def handler(message, permits):
        ways.get(way, lambda message: getattr(message, way)())(message)
        done.append(message.message_id)
        others = 10 - len(done)
        wait_until(lambda: len(permits._waiting) == others, what="all others to wait", interval=0.001)

    deliver_together(world, handler, 10, memory_budget_bytes=5 * MIB, temp_budget_bytes=3 * MIB)
    assert len(done) == 10
    assert len(world.calls("open")) == 19, "a stream that cannot resume gives up its connection to wait"


@pytest.mark.slow
@pytest.mark.parametrize(
    "read, content",
    [
        (lambda message: sum(map(len, message.open())), LARGE),
        (lambda message: message.json(), b"[" + b" " * 500_000 + b"]"),
    ],
    ids=["streams", "small payloads"],
)
def test_reads_that_need_no_reservation_run_concurrently(world, read, content):
    together = threading.Barrier(40, timeout=60)

    def handler(message, _):
        read(message)
        together.wait()

    deliver_together(world, handler, 40, content=content, memory_budget_bytes=MIB, temp_budget_bytes=0)


def test_handlers_can_run_concurrently_because_unneeded_memory_is_released_after_json_parsing(world):
    together = threading.Barrier(3, timeout=60)

    def handler(message, _):
        message.json()
        together.wait()

    deliver_together(world, handler, 3, memory_budget_bytes=80 * MIB)


def test_handlers_that_each_hold_what_the_other_needs_do_not_deadlock(world):
    together = threading.Barrier(2, timeout=60)
    calls = []

    def handler(message, _):
        calls.append(message.message_id)
        first, second = (seek, Message.read) if message.message_id == "event-1" else (Message.read, seek)
        first(message)
        if len(calls) <= 2:
            together.wait()
        second(message)

    deliver_together(world, handler, 2, memory_budget_bytes=5 * MIB, temp_budget_bytes=3 * MIB)
    assert len(calls) == 3


def test_concurrent_handlers_may_exceed_the_memory_budget_to_parse_payloads_already_in_memory(world):
    together = threading.Barrier(3, timeout=60)

    def handler(message, _):
        together.wait()
        message.json()

    deliver_together(world, handler, 3, payload_access="memory", memory_budget_bytes=6 * MIB)


def test_a_handler_never_keeps_an_sql_transaction_open_while_waiting_for_memory(world):
    has_memory = threading.Event()
    calls = []

    def handler(message, permits):
        if message.message_id == "event-1":
            message.read()
            has_memory.set()
            wait_until(lambda: permits._waiting, what="the other message to wait", interval=0.001)
            calls.append("memory is released")
            return
        assert has_memory.wait(60)
        calls.append("transaction")
        message.end_reading()
        message.read()

    deliver_together(world, handler, 2, memory_budget_bytes=5 * MIB)
    assert calls == ["transaction", "memory is released", "transaction"]


def test_a_thread_that_outlives_its_handler_does_not_keep_memory_from_the_retry(world, monkeypatch):
    def give_up_on_read(message, _):
        pool.submit(message.read)
        wait_until(lambda: permits._waiting, what="the read to wait", interval=0.001)
        raise TimeoutError

    world.send(world.envelope(LARGE))
    permits = Permits(settings(memory_budget_bytes=5 * MIB))
    with ThreadPoolExecutor(1) as pool, permits.hold(0, Deadline(world.clock.runtime(), 60)) as other:
        other.hold(Amount(memory=5 * MIB), before_waiting=pytest.fail)
        assert world.deliver(world.consumer(give_up_on_read, permits=permits))
    monkeypatch.setattr("claim_check.sharing.permits._MAX_WAIT_SECONDS", 0)
    assert world.settle(lambda: world.consumer(lambda message, _: message.read(), permits=permits)) == 1


def test_a_timeout_while_waiting_for_memory_does_not_count_as_an_attempt(world, monkeypatch):
    monkeypatch.setattr("claim_check.sharing.permits._MAX_WAIT_SECONDS", 0)
    sent = world.send(world.envelope(LARGE))
    permits = Permits(settings(memory_budget_bytes=5 * MIB))
    consumer = world.consumer(
        lambda message, tx: (message.read(), ignoring(message, tx)), permits=permits, max_attempts=1
    )
    with permits.hold(0, Deadline(world.clock.runtime(), 60)) as other:
        other.hold(Amount(memory=5 * MIB), before_waiting=pytest.fail)
        assert world.deliver(consumer) == [sent.sqs_message_id]
    row = world.row(sent)
    assert (row.attempts, row.last_code) == (0, ErrorCode.DEADLINE_EXCEEDED)
    assert "raise memory_size_mib" in row.last_message
    world.settle(lambda: consumer)
    assert world.effects(sent) == 1


# --- Temporary folder -------------------------------------------------------------------------------------------------
# A consumer without a writable temporary folder, as in a container with a read-only root file system.


@pytest.mark.parametrize("was_found_once", [False, True])
def test_a_failure_due_to_a_missing_temporary_folder_does_not_count_toward_the_attempt_limit(
    monkeypatch, tmp_path, was_found_once
):
    def handle(message, _tx):
        message.rows()

    missing = str(tmp_path / "missing")
    world = Fakes()
    sent = world.send(world.envelope(b"id\n" + b"1234567890\n" * (SMALL_PAYLOAD_BYTES // 10)))
    world.send(world.envelope(b"id\n1\n"))
    with monkeypatch.context() as read_only:
        read_only.setenv("TMPDIR", missing)
        read_only.setattr(tempfile, "tempdir", missing if was_found_once else None)
        read_only.setattr(tempfile, "_candidate_tempdir_list", lambda: [missing])
        world.deliver(world.consumer(handle))
    row = world.row(sent)
    assert (row.state, row.attempts, row.last_code) == ("FAILED", 0, "Unavailable")
    assert "TMPDIR" in row.last_message
    assert missing in row.last_message
