"""A batch from a generator holds only some of its payloads at a time."""

import io
import pickle
import tracemalloc
from dataclasses import replace
from types import SimpleNamespace

import pytest

from claim_check import Event, InvalidEvent, Overtaken, Published, PublishError, Unpublished
from claim_check.messages.delivery import SendResult
from claim_check.messages.envelope_codec import decode
from claim_check.payloads.writer import PayloadWriter
from claim_check.publish import windows
from claim_check.spec.limits import KIB, MIB
from claim_check.testing.objects import InMemoryObjects
from claim_check.testing.world import Simulation, producer_of
from tests.support.batches import results_of
from tests.support.producers import make_producer


class ForgetfulObjects(InMemoryObjects):
    """A store whose objects take no memory of this process."""

    denied = False

    def put_if_absent(self, **_):
        """Take the object, or deny it. Like S3's, the error has a cause whose traceback refers to the payload."""
        if self.denied:
            try:
                raise PermissionError  # noqa: TRY301 - gives it a traceback
            except PermissionError as error:
                raise PublishError("S3 refused the payload: AccessDenied") from error


def event(number, payload=b"x", **fields):
    return Event("Filed", tenant_id="t-1", message_id=number, payload=payload, **fields)


@pytest.mark.slow
@pytest.mark.parametrize("wrap", [bytes, io.BytesIO, lambda content: io.BufferedReader(io.BytesIO(content))])
@pytest.mark.parametrize("case", ["standard", "fifo", "denied"])
def test_memory_does_not_grow_with_the_batch(monkeypatch, case, wrap):
    monkeypatch.setattr(windows, "WINDOW_BYTES", 2 * MIB)
    world = Simulation(fifo=case == "fifo")
    objects = ForgetfulObjects(world.clock)
    objects.denied = case == "denied"
    events = (event(number, wrap(bytes(256 * KIB)), group_id=number % 3) for number in range(100))
    tracemalloc.start()
    try:
        results = results_of(producer_of(world, objects), events)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert [result.message_id for result in results] == [str(number) for number in range(100)]
    assert {type(result) for result in results} == {Unpublished if objects.denied else Published}
    assert peak < 6 * MIB  # the payloads have 25 MiB


@pytest.mark.slow
def test_the_results_of_a_generator_do_not_keep_its_inline_payloads(monkeypatch):
    monkeypatch.setattr(windows, "WINDOW_BYTES", MIB)
    queue = SimpleNamespace(send_batch=lambda _, messages: [SendResult(sqs_message_id="m")] * len(messages))
    producer = make_producer(PayloadWriter(InMemoryObjects(), bucket="b", before_send_seconds=60), queue, queue_url="q")
    large = Event.json("x" * 50_000, event_type="Filed", tenant_id="t-1")
    tracemalloc.start()
    try:
        results = producer.publish_batch(replace(large, message_id=number) for number in range(500))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 8 * MIB  # the payloads have 24 MiB
    (whole,) = producer.publish_batch([replace(large, message_id=0)])
    first = pickle.loads(pickle.dumps(results[0]))  # noqa: S301 - pickled just now
    assert (first.sha256, first.content_length) == (whole.sha256, len(whole.payload.body))
    assert first.envelope.fingerprint == whole.envelope.fingerprint
    with pytest.raises(AttributeError, match="pass it a list"):
        first.payload.content.decode()


@pytest.fixture
def small_windows(monkeypatch):
    monkeypatch.setattr(windows, "WINDOW_EVENTS", 4)


def sent_ids(world):
    return [int(decode(stored.message.body).message_id) for stored in world.queues.messages(world.queue_url)]


@pytest.mark.usefixtures("small_windows")
def test_fifo_order_and_progress_are_kept_when_a_generator_is_published_in_chunks():
    world, places = Simulation(fifo=True), set()
    writer = PayloadWriter(InMemoryObjects(world.clock), bucket="b", before_send_seconds=60)
    producer = make_producer(writer, world.queues, queue_url=world.queue_url, max_payload_bytes=1)
    events = (event(number, io.BytesIO(b"xx" if number == 3 else b"x"), group_id=number % 2) for number in range(10))
    results = results_of(producer, events, on_progress=lambda place, *_: places.add(place))
    assert [number for number in sent_ids(world) if number % 2 == 0] == [0, 2, 4, 6, 8]
    assert [number for number in sent_ids(world) if number % 2 == 1] == [1]
    assert [type(result.error) for result in results[5::2]] == [Overtaken] * 3
    assert places == set(sent_ids(world))


@pytest.mark.usefixtures("small_windows")
@pytest.mark.parametrize("valid, published", [(3, 0), (9, 8)])
def test_a_generators_exception_notes_how_many_events_were_published(valid, published):
    world = Simulation()
    events = (event(number, b"x" if number < valid else "text") for number in range(20))
    with pytest.raises(InvalidEvent) as caught:
        producer_of(world, InMemoryObjects(world.clock)).publish_batch(events)
    assert sorted(sent_ids(world)) == list(range(published))
    assert caught.value.__notes__[0].startswith(f"publish_batch had published {published} events")


@pytest.mark.usefixtures("small_windows")
def test_publish_batch_does_not_split_a_list_into_chunks_as_it_does_a_generator():
    world = Simulation()
    producer_of(world, InMemoryObjects(world.clock)).publish_batch([event(number) for number in range(10)])
    assert [len(batch) for batch in world.queues.batches] == [10]


def test_a_failed_publish_in_an_except_block_keeps_the_traceback_of_the_caught_exception(tmp_path):
    world = Simulation()
    try:
        int("no number")
    except ValueError as error:
        handled = error
        (result,) = results_of(producer_of(world, InMemoryObjects(world.clock)), [event(1, tmp_path / "missing")])
    assert isinstance(result.error, InvalidEvent)
    assert handled.__traceback__ is not None
