"""The library's limits at zero and one, where it's easy to be off by one, or to mistake zero for "no limit"."""

from dataclasses import dataclass, replace

import pytest

from claim_check import Event, FileFormat, testing
from claim_check.errors import ErrorCode, InvalidSetting
from claim_check.messages.payload_kinds import Claim
from claim_check.outbox.relay import Relay
from claim_check.payloads.writer import PayloadWriter
from claim_check.publish.sender import Published
from claim_check.runtime import Retry
from claim_check.settings import ConsumerSettings, ProducerSettings, UploadSettings
from claim_check.testing.clock import ManualClock
from claim_check.worker.loop import Worker
from tests.support.batches import results_of
from tests.support.harness import Fakes
from tests.support.outbox_world import DESTINATION, ORDERS, OutboxWorld, relay_settings
from tests.support.producers import make_producer

at_and_over_the_limit = pytest.mark.parametrize(
    "limit, amount, fits", [(0, 0, True), (0, 1, False), (1, 1, True), (1, 2, False)]
)


@dataclass
class Line:
    name: str
    cents: int


def publish(payload, **limits):
    world = Fakes()
    runtime = world.clock.runtime()
    store = PayloadWriter(world.objects, bucket="payloads", before_send_seconds=1, runtime=runtime)
    producer = make_producer(store, world.queue, queue_url=world.queue_url, runtime=runtime, **limits)
    event = Event("Paid", tenant_id="acme", payload=payload, content_type="application/json")
    return results_of(producer, [event])[0]


@at_and_over_the_limit
def test_a_producers_largest_payload(limit, amount, fits):
    assert isinstance(publish(b"1" * amount, max_payload_bytes=limit), Published) == fits


@pytest.mark.parametrize("limit, in_s3", [(0, True), (1, True), (100_000, False)])
def test_inline_limit(limit, in_s3):
    assert isinstance(publish(b"1", inline_limit_bytes=limit).payload, Claim) == in_s3


@at_and_over_the_limit
def test_a_consumers_largest_payload(limit, amount, fits):
    world = Fakes()
    sent = world.send(world.envelope(bytes(amount)))
    assert world.deliver(world.consumer(max_payload_bytes=limit)) == []
    assert world.dead_lettered() == ([] if fits else [(sent.sqs_message_id, ErrorCode.PAYLOAD_TOO_LARGE)])


@at_and_over_the_limit
def test_read_limit(limit, amount, fits):
    def handler(message, _tx):
        assert message.read(limit) == bytes(amount)

    result = testing.run(handler, bytes(amount))
    assert result.dead_letters == ({} if fits else {"event-1": ErrorCode.PAYLOAD_TOO_LARGE})


@pytest.mark.parametrize("size", [0, 1])
@pytest.mark.parametrize("method", ["read", "read1", "readline"])
def test_size_of_a_read_from_a_stream(method, size):
    pieces = []

    def handler(message, _tx):
        stream = message.open()
        pieces.extend([getattr(stream, method)(size), stream.read()])

    testing.run(handler, b"abc")
    assert pieces == [b"abc"[:size], b"abc"[size:]]


@at_and_over_the_limit
@pytest.mark.parametrize(
    "content_type, valid, invalid",
    [
        ("text/csv", b"name,cents\ntea,1\n", b"jam,many\n"),
        ("application/x-ndjson", b'{"name":"tea","cents":1}\n', b'{"name":"jam","cents":"many"}\n'),
    ],
    ids=["CSV", "JSON Lines"],
)
def test_max_rejects(*, limit, amount, fits, content_type, valid, invalid):
    lines = []

    def handler(message, _tx):
        lines.extend(message.rows(Line, max_rejects=limit))

    result = testing.run(handler, valid + invalid * amount, content_type=content_type)
    assert (lines, len(result.dead_letters)) == (([Line("tea", 1)], 0) if fits else ([], 1))


@pytest.mark.parametrize("title_rows", [0, 1])
@pytest.mark.parametrize("footer_rows", [0, 1])
def test_title_and_footer_rows(title_rows, footer_rows):
    names = []

    def handler(message, _tx):
        layout = FileFormat(title_rows=title_rows, footer_rows=footer_rows)
        names.extend(line.name for line in message.rows(Line, format=layout))

    testing.run(handler, b"Report\n" * title_rows + b"name,cents\ntea,1\njam,2\nTotal,3\n", content_type="text/csv")
    assert names == ["tea", "jam", "Total"][: 3 - footer_rows]


@pytest.mark.parametrize("size, expected", [(0, []), (1, [["a"], ["b"]])])
def test_batch_size_of_a_load(size, expected):
    batches = []

    def handler(_message, tx):
        tx.load(["a", "b"], lambda batch, _tx: batches.append(list(batch)), size=size)

    result = testing.run(handler, interruptions=0)
    assert (batches, "size" in str(result.error)) == (expected, size == 0)


@pytest.mark.parametrize("failures", [0, 1])
def test_a_consumer_with_one_attempt(failures):
    def handler(_message, _tx):
        if failures:
            raise RuntimeError

    result = testing.run(handler, max_attempts=1)
    assert (result.attempts, len(result.dead_letters)) == (1, failures)


@pytest.mark.parametrize("crashes", [0, 1])
def test_simulated_crashes(crashes):
    result = testing.run(lambda _message, _tx: None, crashes=crashes)
    assert (result.attempts, result.dead_letters) == (1 + crashes, {})


@pytest.mark.parametrize("interruptions", [0, 1])
def test_simulated_interruptions(interruptions):
    calls = []

    def handler(message, tx):
        calls.append(message)
        tx.load(range(9), lambda batch, tx: tx.put(ORDERS, {"pk": str(batch[0])}), size=1)

    result = testing.run(handler, interruptions=interruptions)
    assert (len(calls), len(result.writes)) == (1 + interruptions, 9)


@pytest.mark.parametrize("max_attempts, state", [(1, "FAILED"), (2, "PENDING")])
def test_a_relays_attempts(max_attempts, state):
    world = OutboxWorld()
    world.stage("order")
    world.queue.refuse_entries[world.row("order").message.body] = (10, True)
    settings = replace(relay_settings({DESTINATION: world.queue_url}), max_attempts=max_attempts)
    world.deliver(Relay(world.table, world.queue, settings, runtime=world.runtime()))
    assert world.states() == [state]


@pytest.mark.parametrize("retry", [Retry(attempts=0), Retry(attempts=1), Retry(budget=0)], ids=str)
def test_the_smallest_retry_policies_try_once(retry):
    assert list(retry.tries(ManualClock().runtime())) == [1]


def test_a_worker_needs_one_thread_and_no_grace_period():
    world = Fakes()
    Worker(world.consumer(), world.queue, concurrency=1, grace_seconds=0)
    with pytest.raises(InvalidSetting, match="concurrency"):
        Worker(world.consumer(), world.queue, concurrency=0)


@pytest.mark.parametrize(
    "settings, field, least",
    [
        (ProducerSettings, "inline_limit_bytes", 0),
        (ProducerSettings, "max_payload_bytes", 0),
        (ProducerSettings, "max_message_bytes", 1),
        (ProducerSettings, "before_send_seconds", 1),
        (ConsumerSettings, "retry_for_seconds", 0),
        (ConsumerSettings, "memory_budget_bytes", 0),
        (ConsumerSettings, "temp_budget_bytes", 0),
        (ConsumerSettings, "concurrency", 1),
        (ConsumerSettings, "max_attempts", 1),
        (ConsumerSettings, "inbox_ttl_seconds", 1),
        (UploadSettings, "upload_quota", 1),
        (UploadSettings, "upload_grant_seconds", 1),
        (UploadSettings, "upload_confirm_seconds", 1),
    ],
)
def test_a_variable_keeps_its_smallest_value_and_rejects_less(settings, field, least):
    required = ProducerSettings.to_environment(bucket="payloads", queue_url="queue", before_send_seconds=60)
    required |= ConsumerSettings.to_environment(consumer="orders", inbox_table="inbox", inbox_ttl_seconds=60)
    assert getattr(settings.from_environment(required | settings.to_environment(**{field: least})), field) == least
    with pytest.raises(InvalidSetting, match=settings.variable(field)):
        settings.from_environment(required | {settings.variable(field): str(least - 1)})
