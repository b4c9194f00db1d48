"""`publish_async` leaves the event loop free, and stops when its task is canceled."""

import asyncio
import io
import threading

import pytest

from claim_check import Event, InvalidEvent
from claim_check.payloads.source import CHUNK_BYTES
from claim_check.payloads.writer import PayloadWriter
from claim_check.testing.clock import ManualClock
from claim_check.testing.faults import Faults
from claim_check.testing.objects import InMemoryObjects
from claim_check.testing.queue import InMemoryQueues
from tests.support.fakes.telemetry import RecordedTelemetry
from tests.support.producers import make_producer

QUEUE = "https://sqs/0/documents"
CONTENT = bytes(range(256)) * (3 * CHUNK_BYTES // 256)


@pytest.fixture
def faults():
    return Faults()


@pytest.fixture
def producer(faults):
    clock = ManualClock()
    runtime = clock.runtime(telemetry=RecordedTelemetry())
    store = PayloadWriter(InMemoryObjects(clock, faults), bucket="bucket", before_send_seconds=3600, runtime=runtime)
    return make_producer(store, InMemoryQueues(clock, faults), queue_url=QUEUE, runtime=runtime)


class Pause:
    """Holds a thread until the event loop lets it continue."""

    def __init__(self):
        self.loop = asyncio.get_running_loop()
        self.reached = asyncio.Event()
        self.ended = threading.Event()

    def __call__(self, *_):
        self.loop.call_soon_threadsafe(self.reached.set)
        assert self.ended.wait(30), "the event loop is blocked"


def event_of(payload):
    return Event("DocumentUploaded", tenant_id="t-1", message_id="m-1", payload=payload)


@pytest.mark.parametrize("call", ["put_if_absent", "send_batch"])
def test_the_event_loop_runs_during_each_request(producer, faults, call):
    async def main():
        pause = Pause()
        faults.on(call, pause)
        publishing = asyncio.create_task(producer.publish_async(event_of(CONTENT)))
        await pause.reached.wait()
        pause.ended.set()
        return await publishing

    assert asyncio.run(main()).payload == producer.publish(event_of(CONTENT)).payload


def test_publish_async_raises_the_same_error_as_publish(producer, tmp_path):
    with pytest.raises(InvalidEvent, match="cannot be read"):
        asyncio.run(producer.publish_async(event_of(tmp_path / "missing")))


def test_a_task_that_is_canceled_during_a_request_ends_at_once_and_sends_no_message(producer, faults):
    async def main():
        pause = Pause()
        faults.on("put_if_absent", pause)
        publishing = asyncio.create_task(producer.publish_async(event_of(CONTENT)))
        await pause.reached.wait()
        publishing.cancel()
        with pytest.raises(asyncio.CancelledError):
            await publishing
        pause.ended.set()

    asyncio.run(main())  # it waits for the threads
    assert faults.calls == ["put_if_absent"]


@pytest.mark.parametrize("step", ["hash", "upload"])
def test_a_canceled_task_stops_reading_and_leaves_the_file_ready_for_a_retry(producer, faults, step):
    file = io.BytesIO(CONTENT)
    progress = []

    async def main():
        pause = Pause()

        def on_progress(current_step, done, _):
            if current_step == step:
                progress.append(done)
                pause()

        publishing = asyncio.create_task(producer.publish_async(event_of(file), on_progress=on_progress))
        await pause.reached.wait()
        for _ in range(3):  # Starlette cancels a task again and again
            publishing.cancel()
            await asyncio.sleep(0)
        assert not publishing.done()
        pause.ended.set()
        with pytest.raises(asyncio.CancelledError):
            await publishing
        assert (len(progress), file.tell(), faults.count("send_batch")) == (1, 0, 0)
        return await producer.publish_async(event_of(file))

    assert asyncio.run(main()).content_length == len(CONTENT)
