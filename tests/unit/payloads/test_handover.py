"""Each event gets exactly its caller's bytes, or fails with the cause.

Every sort of source goes through every way into the library, with seeded random contents. An outcome is either the
stored bytes or an error, and it's compared with the bytes that the test supplied, never with the claim.
"""

import asyncio
import errno
import io
import random
import tempfile
from functools import partial
from pathlib import Path

import pytest
from botocore.exceptions import IncompleteReadError

from claim_check import ClaimCheckError, Event, InvalidEvent, PayloadStore, Published, PublishError
from claim_check.payloads import handover, streams
from claim_check.payloads.source import CHUNK_BYTES
from claim_check.payloads.writer import PayloadWriter
from claim_check.testing import InMemoryObjects, InMemoryOutbox, run, run_batch
from claim_check.testing.results import content_of
from claim_check.testing.world import Simulation
from tests.support.batches import results_of
from tests.support.effort import effort
from tests.support.payload_sources import Sources
from tests.support.producers import make_producer

pytestmark = pytest.mark.partly_slow(keep_every=11)

FILES = ["path", "file", "buffer", "slow_file", "gzip_file"]
DOWNLOADS = ["download", "buffered_download", "s3_body", "gzip_s3_body"]
STREAMS = ["reader", "pipe", "pipe_path", *DOWNLOADS]
ARCHIVES = ["tar_members", "compressed_tar_members", "zip_members"]
REUSED = ["scratch_buffer", "scratch_file", "refilled_pipe", "streamed_tar_members"]

COPIED_BYTES = 20_000
SIZES = [1, 1, 700, 700, 9000, COPIED_BYTES + 1, CHUNK_BYTES + 1]


@pytest.fixture(params=range(effort(10, sample=1)))
def contents(request, monkeypatch):
    """JSON strings on both sides of the limits for inline payloads, for copies, and for uploads in one piece."""
    monkeypatch.setattr(handover, "COPIED_BYTES", COPIED_BYTES)
    chance = random.Random(request.node.name)
    return [b'"%s"' % chance.randbytes(size).hex()[: size + 8].encode() for size in chance.sample(SIZES, 5)]


@pytest.fixture
def sources(tmp_path):
    with Sources(tmp_path) as opened:
        yield opened


def event_of(payload):
    return Event("Filed", tenant_id="t-1", payload=payload, content_type="application/json")


def new_producer():
    world = Simulation()
    objects = InMemoryObjects(world.clock)
    writer = PayloadWriter(objects, bucket="bucket", before_send_seconds=3600, multipart_threshold=CHUNK_BYTES)
    return make_producer(writer, world.queues, queue_url=world.queue_url, inline_limit_bytes=8000), objects


def outcome_of(result, objects):
    if isinstance(result, Published):
        return content_of(result.payload, objects)
    return getattr(result, "error", result)


def one_by_one(store, payloads):
    outcomes = []
    for payload in payloads:
        try:
            outcomes.append(store(payload))
        except (ClaimCheckError, IncompleteReadError) as error:  # `put` and `derive` pass on a file's own errors
            outcomes.append(error)
    return outcomes


def publish(payload):
    producer, objects = new_producer()
    return outcome_of(producer.publish(event_of(payload)), objects)


def stage(payload):
    outbox = InMemoryOutbox()
    with outbox.transaction() as tx:
        return outbox.read(outbox.stage(event_of(payload), tx).payload)


def put(payload):
    store = PayloadStore("bucket", objects=InMemoryObjects(), compression="gzip")
    with store.open(store.put(payload)) as stream:
        return stream.read()


def derive(payloads):
    outcomes = []
    result = run(lambda message, _: outcomes.extend(one_by_one(message.derive, payloads)), max_attempts=1)
    return [outcome if isinstance(outcome, Exception) else result.read(outcome) for outcome in outcomes]


def batch(collect, payloads):
    producer, objects = new_producer()
    return [outcome_of(result, objects) for result in results_of(producer, collect(map(event_of, payloads)))]


def gathered(payloads):
    producer, objects = new_producer()

    async def main():
        calls = [producer.publish_async(event_of(payload)) for payload in payloads]
        return await asyncio.gather(*calls, return_exceptions=True)

    return [outcome_of(result, objects) for result in asyncio.run(main())]


def simulated(payloads):
    received = []
    try:
        run_batch(lambda message, _: received.append(message.read()), map(event_of, payloads))
    except ClaimCheckError as error:
        return [error]
    return received


ONE_BY_ONE = {store.__name__: partial(one_by_one, store) for store in (publish, stage, put)} | {"derive": derive}
LAZY = ONE_BY_ONE | {"generator": partial(batch, iter), "run_batch": simulated}
WAYS = LAZY | {"list": partial(batch, list), "async": gathered}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("kind", [*FILES, *STREAMS, "opened_pipe_path"])
def test_each_kind_of_source_is_published_intact(way, kind, sources, contents):
    assert WAYS[way](map(getattr(sources, kind), contents)) == contents


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("kind", ARCHIVES)
def test_each_archive_member_is_published_with_its_own_content(way, kind, sources, contents):
    assert WAYS[way](getattr(sources, kind)([*contents, b""])) == [*contents, b""]


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("kind", FILES)
def test_one_unchanged_file_can_be_the_payload_of_many_events(way, kind, sources, contents):
    assert WAYS[way]([getattr(sources, kind)(contents[0])] * 4) == [contents[0]] * 4


@pytest.mark.parametrize("way", LAZY)
@pytest.mark.parametrize("kind", REUSED)
def test_each_event_gets_its_own_content_when_one_file_object_is_reused(way, kind, sources, contents):
    assert WAYS[way](getattr(sources, kind)(contents)) == contents


@pytest.mark.parametrize("way", LAZY)
@pytest.mark.parametrize("kind", ["scratch_path", "reopened_scratch_file"])
def test_an_event_keeps_its_original_content_or_fails_if_its_file_is_overwritten(way, kind, sources, contents):
    outcomes = WAYS[way](getattr(sources, kind)(contents))
    if way in ONE_BY_ONE:
        assert outcomes == contents
        return
    if way == "generator":
        assert outcomes.pop() == contents[-1]
    assert {type(outcome) for outcome in outcomes} == {InvalidEvent}
    assert "the file changed" in str(outcomes[0])


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("kind", STREAMS)
def test_publishing_the_same_stream_a_second_time_is_rejected(way, kind, sources, contents):
    stream = getattr(sources, kind)(contents[0])
    assert WAYS[way]([stream]) == [contents[0]]
    (error,) = WAYS[way]([stream])
    assert isinstance(error, InvalidEvent)
    assert "Fix: open it again" in str(error)


@pytest.mark.parametrize("way", ["list", "async", "generator"])
@pytest.mark.parametrize("kind", STREAMS)
def test_a_stream_shared_by_several_events_is_published_once_and_intact(way, kind, sources, contents):
    content = b"".join(contents) * 3
    outcomes = WAYS[way]([getattr(sources, kind)(content)] * 3)
    assert [outcome for outcome in outcomes if not isinstance(outcome, InvalidEvent)] == [content]


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("kind", DOWNLOADS)
def test_a_truncated_download_stream_fails_to_publish_and_cannot_be_reused(way, kind, sources, contents):
    stream = getattr(sources, kind)(contents[0], missing=3)
    assert isinstance(WAYS[way]([stream])[0], PublishError | IncompleteReadError)
    assert isinstance(WAYS[way]([stream])[0], InvalidEvent)


@pytest.fixture
def logged(monkeypatch, caplog):
    monkeypatch.setattr(streams, "_warned_with", set())
    return lambda: [record.message for record in caplog.records if record.name == streams.__name__]


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("kind", ["file", "buffer", "slow_file", "gzip_file", "download", "s3_body", "gzip_s3_body"])
def test_partly_read_files_are_published_from_their_position_with_one_warning(way, kind, sources, logged):
    files = [getattr(sources, kind)(b"123456") for _ in range(2)]
    for file in files:
        file.read(2)
    assert WAYS[way](files) == [b"3456"] * 2
    (warning,) = logged()
    assert f"the first {files[0].tell() if kind in FILES else 2} bytes are left out" in warning
    assert ("seek(0)" in warning, "from its beginning" in warning) == (kind in FILES, kind in STREAMS)


@pytest.mark.parametrize("way", ["publish", "generator"])
@pytest.mark.parametrize("kind", ["path", "slow_file", "gzip_file", *STREAMS, *ARCHIVES, *REUSED])
def test_files_at_their_start_cause_no_warning(way, kind, sources, contents, logged):
    source = getattr(sources, kind)
    assert WAYS[way](source(contents) if kind in ARCHIVES + REUSED else map(source, contents)) == contents
    assert logged() == []


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("kind", ["pipe", "windows_pipe"])
def test_a_pipe_is_read_to_its_end_even_if_it_claims_to_be_seekable(way, kind, sources, contents, logged):
    """CI also runs this on Windows, so the pipes have no path."""
    assert WAYS[way](map(getattr(sources, kind), [*contents, b""])) == [*contents, b""]
    assert logged() == []


def test_a_named_pipe_is_read_to_its_end_even_if_it_claims_to_be_seekable(sources, monkeypatch):
    path = sources.path(b"")
    monkeypatch.setattr(Path, "open", lambda *_, **__: sources.windows_pipe(b"[1, 2, 3, 4]").raw)
    assert put(path) == b"[1, 2, 3, 4]"


class FullDisk(io.BytesIO):
    def write(self, _):
        raise OSError(errno.ENOSPC, "No space left on device")


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("kind", STREAMS)
def test_a_partly_read_stream_cannot_be_published_again_after_a_disk_full_error(
    way, kind, sources, contents, monkeypatch
):
    content = contents[0] + bytes(CHUNK_BYTES)
    stream = getattr(sources, kind)(content)
    with monkeypatch.context() as patch:
        patch.setattr(tempfile, "TemporaryFile", FullDisk)
        (error,) = WAYS[way]([stream])
    assert isinstance(error, PublishError)
    assert "open it again" in str(error)
    assert isinstance(WAYS[way]([stream])[0], InvalidEvent)
    assert WAYS[way]([getattr(sources, kind)(content)]) == [content]
