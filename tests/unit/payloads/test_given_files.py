"""The files that callers pass, in each place that takes a payload."""

import codecs
import gzip
import hashlib
import io
import tempfile
from pathlib import Path
from types import SimpleNamespace

import anyio
import pytest
import urllib3
from botocore.response import StreamingBody
from fastapi import UploadFile

from claim_check import Event, InvalidEvent, PayloadStore, Unpublished
from claim_check.testing import InMemoryOutbox, run
from claim_check.testing.objects import InMemoryObjects
from claim_check.testing.world import Simulation, producer_of
from tests.support.batches import results_of
from tests.support.payload_sources import Sources

CONTENT = b"tea,250\n"


def event(payload):
    return Event("Filed", tenant_id="t-1", message_id="m-1", payload=payload)


def producer():
    world = Simulation()
    return producer_of(world, InMemoryObjects(world.clock))


def publish(payload):
    return producer().publish(event(payload)).payload


def publish_batch(payload):
    (result,) = results_of(producer(), [event(payload)])
    if isinstance(result, Unpublished):
        raise result.error
    return result.payload


def stage(payload):
    outbox = InMemoryOutbox()
    with outbox.transaction() as tx:
        return outbox.stage(event(payload), tx).payload


def put(payload):
    return PayloadStore("bucket", objects=InMemoryObjects()).put(payload)


def derive(payload):
    claims = []
    result = run(lambda message, _: claims.append(message.derive(payload)), max_attempts=1)
    if result.error is not None:
        raise result.error
    return claims[0]


everywhere = pytest.mark.parametrize("take", [publish, publish_batch, stage, put, derive])


@everywhere
@pytest.mark.parametrize("content", [b"1", CONTENT])
def test_a_buffer_at_eof_is_rejected_until_it_is_rewound(take, content):
    buffer = io.BytesIO()
    assert take(buffer).content_length == 0
    buffer.write(content)
    with pytest.raises(InvalidEvent, match=rf"{len(content)} bytes? but is already at EOF.*Fix: call seek\(0\)"):
        take(buffer)
    buffer.seek(0)
    assert take(buffer).content_length == len(content)


def test_nothing_is_written_for_a_buffer_at_eof():
    world = Simulation()
    objects = InMemoryObjects(world.clock)
    buffer = io.BytesIO()
    buffer.write(CONTENT)
    with pytest.raises(InvalidEvent):
        producer_of(world, objects).publish(event(buffer))
    assert objects.faults.calls == []
    assert world.queues.messages(world.queue_url) == []


@everywhere
def test_a_streaming_body_that_was_already_read_to_the_end_is_rejected_as_a_payload(take):
    body = StreamingBody(urllib3.HTTPResponse(io.BytesIO(CONTENT), preload_content=False), len(CONTENT))
    assert take(body).content_length == len(CONTENT)
    with pytest.raises(InvalidEvent, match=r"already at EOF.*Fix: open it again"):
        take(body)


class Slotted:
    """A stream that has no position, and doesn't support weak references."""

    __slots__ = ("read",)

    def __init__(self, content):
        self.read = io.BytesIO(content).read


def test_a_stream_that_was_read_is_still_rejected_after_other_streams_were_published():
    streams = [Slotted(CONTENT) for _ in range(3)]
    assert [publish(stream).content_length for stream in streams] == [len(CONTENT)] * 3
    for stream in streams:
        with pytest.raises(InvalidEvent, match="already at EOF"):
            publish(stream)


def test_a_new_stream_is_not_mistaken_for_an_earlier_one_at_the_same_address():
    for content in [CONTENT] * 10 + [b""] * 10:
        assert put(Slotted(content)).content_length == len(content)


@everywhere
def test_a_fastapi_upload_file_is_accepted(take):
    with tempfile.SpooledTemporaryFile() as file:
        file.write(CONTENT)
        file.seek(0)
        claim = take(UploadFile(file, filename="sales.csv"))
    assert (claim.sha256, claim.content_type) == (hashlib.sha256(CONTENT).hexdigest(), "text/csv")


@everywhere
def test_an_object_with_only_a_read_method_is_accepted(take):
    assert take(SimpleNamespace(read=io.BytesIO(CONTENT).read)).content_length == len(CONTENT)


@everywhere
def test_anything_but_a_binary_file_is_rejected_with_a_fix(take, tmp_path):
    closed = io.BytesIO(CONTENT)
    closed.close()
    with (tmp_path / "a").open("w+") as text_file:
        for payload, problem in [
            ("report.csv", r"of type str.*Path\(name\).*encode\(\)"),
            (text_file, 'text mode.*"rb"'),
            (io.StringIO("a"), "text mode.*io.BytesIO"),
            (codecs.getreader("utf-8")(io.BytesIO(CONTENT)), "text mode"),
            (closed, "the file is closed.*inside the with block"),
            (anyio.wrap_file(io.BytesIO(CONTENT)), r"an asynchronous file.*await file.read\(\)"),
        ]:
            with pytest.raises(InvalidEvent, match=problem):
                take(payload)


def test_a_handler_can_store_its_own_payload_stream_as_a_derived_object():
    claims = []
    result = run(lambda message, _: claims.append(message.derive(message.open())), CONTENT)
    assert result.error is None
    assert claims[0].sha256 == hashlib.sha256(CONTENT).hexdigest()


@everywhere
def test_an_already_consumed_download_stream_is_rejected_as_a_payload_unless_it_was_empty(take, tmp_path):
    with Sources(tmp_path) as sources:
        full, empty = sources.download(CONTENT), sources.download(b"")
        assert (full.read(), empty.read()) == (CONTENT, b"")
        assert take(empty).content_length == 0
        with pytest.raises(InvalidEvent, match=r"8 bytes but is already at EOF.*Fix: open it again"):
            take(full)


@everywhere
def test_the_error_for_a_write_only_file_suggests_passing_its_path(take, tmp_path):
    with (tmp_path / "report").open("wb") as file:
        file.write(CONTENT)
        with pytest.raises(InvalidEvent, match=r"Fix: it's open only for writing, so close it and pass its Path"):
            take(file)


def test_publish_batch_suggests_an_open_file_when_a_payload_path_was_deleted():
    def events(payload_of):
        with tempfile.NamedTemporaryFile(delete_on_close=False) as file:
            file.write(CONTENT)
            file.seek(0)
            payload = payload_of(file)
            if payload is not file:
                file.close()
            yield event(payload)

    (failed,) = results_of(producer(), events(lambda file: Path(file.name)))
    assert "yield the open file" in str(failed.error)
    (published,) = results_of(producer(), events(lambda file: file))
    assert published.payload.content_length == len(CONTENT)


def test_the_error_for_a_list_of_streamed_tar_members_suggests_a_generator(tmp_path):
    with Sources(tmp_path) as sources:
        events = [event(member) for member in sources.streamed_tar_members([CONTENT, CONTENT])]
        assert "generator" in str(results_of(producer(), events)[0].error)


# --- Unfinished files -------------------------------------------------------------------------------------------------
# The advice for a file at EOF publishes everything that was written to it.


@pytest.mark.parametrize("open_file", [io.BytesIO, tempfile.TemporaryFile])
@pytest.mark.parametrize("is_gzipped", [False, True])
def test_every_row_arrives(open_file, is_gzipped):
    counts = []

    def count_rows(message, _tx):
        counts.append(len(message.rows()))

    with open_file() as file:
        binary = gzip.GzipFile(fileobj=file, mode="wb") if is_gzipped else file
        text = io.TextIOWrapper(binary, encoding="utf-8")
        text.writelines(["item,count\n", *(f"tea,{number}\n" for number in range(3000))])
        with pytest.raises(InvalidEvent, match="first flush any text wrapper and close any gzip"):
            run(count_rows, file)
        text.flush()
        if is_gzipped:
            binary.close()
        file.seek(0)
        run(count_rows, file)
    assert counts == [3000]
