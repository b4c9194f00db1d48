"""Files that change, move, or wait while their events are published."""

import gzip
import io
import itertools
import os
import subprocess
import sys
import tempfile
import threading
import tracemalloc
import weakref
from contextlib import ExitStack, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
import urllib3

from claim_check import Event, InvalidEvent, Published, PublishError, Table
from claim_check.payloads import watched_files
from claim_check.payloads.writer import PayloadWriter
from claim_check.spec.limits import MIB
from claim_check.testing import InMemoryObjects, InMemoryOutbox, run, run_batch
from claim_check.testing.results import content_of
from claim_check.testing.world import Simulation
from tests.support.batches import results_of
from tests.support.fakes.telemetry import RecordedTelemetry
from tests.support.payload_sources import Sources
from tests.support.producers import make_producer


@pytest.fixture
def objects():
    return InMemoryObjects()


@pytest.fixture
def telemetry():
    return RecordedTelemetry()


@pytest.fixture
def producer(objects, telemetry):
    world = Simulation()
    writer = PayloadWriter(objects, bucket="bucket", before_send_seconds=3600)
    return make_producer(
        writer, world.queues, queue_url=world.queue_url, runtime=world.clock.runtime(telemetry=telemetry)
    )


@pytest.fixture
def path(tmp_path):
    return tmp_path / "scratch"


def event_of(payload):
    return Event("Filed", tenant_id="t-1", payload=payload, content_type="application/json")


def unclosed(paths, *, is_open=False):
    """Yield an event for each path before its content has been flushed."""
    for number, path in enumerate(paths):
        with path.open("wb") as file, path.open("rb") as reader:
            file.write(b"[%d]" % number)
            yield event_of(reader if is_open else path)


@pytest.mark.parametrize("is_open", [False, True])
def test_a_file_that_a_generator_has_not_closed_is_rejected_anywhere_in_its_chunk(
    producer, tmp_path, monkeypatch, is_open
):
    monkeypatch.setattr("claim_check.publish.windows.WINDOW_EVENTS", 2)
    results = results_of(producer, unclosed([tmp_path / name for name in "abc"], is_open=is_open))
    assert [type(result.error) for result in results] == [InvalidEvent] * 3
    assert "close the file before the yield" in str(results[1].error)


def test_the_test_kit_rejects_a_file_that_a_generator_has_not_closed(path):
    with pytest.raises(InvalidEvent, match="open for writing"):
        run_batch(lambda _: None, unclosed([path]))


def test_an_old_file_that_is_open_for_appending_is_rejected(producer, path, monkeypatch):
    monkeypatch.setattr(watched_files, "_RECENT_SECONDS", -3600)
    path.write_bytes(bytes(MIB))
    with path.open("ab") as file:
        file.write(b"the end")
        (result,) = results_of(producer, map(event_of, [path]))
    assert "open for writing" in str(result.error)


@pytest.mark.parametrize("closes", [False, True])
def test_a_file_is_published_whole_after_each_advised_change(producer, path, closes):
    def events():
        with path.open("wb") as file:
            file.write(b"[1]")
            if closes:
                file.close()
                yield event_of(path)
            else:
                file.flush()
                yield event_of(path.read_bytes())

    assert [result.payload.body for result in producer.publish_batch(events())] == ["[1]"]


@pytest.mark.parametrize("mode, content", [("w", "[1]"), ("wb", b"[1]"), ("w+b", b"[1]")])
def test_a_temporary_file_in_any_mode_is_published_as_advised(producer, mode, content):
    def events(*, closes):
        with tempfile.NamedTemporaryFile(mode, delete_on_close=False) as file:
            file.write(content)
            if closes:
                file.close()
            with open(file.name, "rb") as reader:  # noqa: PTH123 - as the error spells it
                yield event_of(reader)

    (failed,) = results_of(producer, events(closes=False))
    assert "pass delete_on_close=False, close it, and yield open(file.name, 'rb')" in str(failed.error)
    assert [result.payload.body for result in producer.publish_batch(events(closes=True))] == ["[1]"]


def test_a_retry_of_unclosed_files_gives_no_event_the_content_of_another(producer, path, tmp_path):
    events, kept = itertools.tee(unclosed([path, path, tmp_path / "own"]))
    assert not any(isinstance(result, Published) for result in results_of(producer, events))
    overwritten, last, own = results_of(producer, list(kept))
    assert "overwritten for another event" in str(overwritten.error)
    assert (last.payload.body, own.payload.body) == ("[1]", "[2]")


@pytest.mark.parametrize("is_open", [False, True])
def test_a_list_of_events_that_were_created_before_each_flush_gives_none_the_content_of_another(
    producer, path, is_open
):
    with ExitStack() as readers:
        events = []
        for content in (b"[0]", b"[1]"):
            with path.open("wb") as file:
                file.write(content)
                events.append(event_of(readers.enter_context(path.open("rb")) if is_open else path))
        overwritten, last = results_of(producer, events)
    assert "overwritten for another event" in str(overwritten.error)
    assert last.payload.body == "[1]"


def test_events_that_reuse_an_unflushed_temporary_file_never_get_each_others_content(producer):
    with tempfile.TemporaryFile() as file:
        events = []
        for content in (b"[0]", b"[1]"):
            file.seek(0)
            file.truncate()
            file.write(content)
            events.append(event_of(file))
        file.seek(0)
        overwritten, last = results_of(producer, events)
    assert "overwritten for another event" in str(overwritten.error)
    assert last.payload.body == "[1]"


@pytest.mark.parametrize("kind", ["new path", "emptied path", "buffer"])
def test_a_shared_file_that_is_written_after_each_event_belongs_to_the_newest(producer, path, kind):
    buffer, events = io.BytesIO(), []
    for content in (b"[0]", b"[1]"):
        buffer.truncate(0)
        path.unlink(missing_ok=True)
        if kind == "emptied path":
            path.touch()
        events.append(event_of(buffer if kind == "buffer" else path))
        path.write_bytes(content)
        buffer.write(content)
        buffer.seek(0)
    overwritten, last = results_of(producer, events)
    assert "overwritten for another event" in str(overwritten.error)
    assert last.payload.body == "[1]"


def test_an_event_can_be_created_before_its_own_file_is_written(producer, path):
    for content in ("[0]", "[1]"):
        event = event_of(path)
        path.write_text(content)
        assert producer.publish(event).payload.body == content


@pytest.mark.parametrize("is_open", [False, True])
def test_an_unflushed_file_is_not_published_empty(producer, path, is_open):
    with ExitStack() as readers:
        with path.open("w") as file:
            file.write("[1]")
            event = event_of(readers.enter_context(path.open("rb")) if is_open else path)
            with pytest.raises(InvalidEvent, match="close the file first"):
                producer.publish(event)
        assert producer.publish(event).payload.body == "[1]"


def test_an_empty_file_is_published_if_nothing_else_is_writing_to_it(producer, path):
    path.touch()
    with path.open("rb") as reader, tempfile.NamedTemporaryFile() as temporary:
        published = [producer.publish(event_of(payload)) for payload in (path, reader, temporary)]
    assert [result.content_length for result in published] == [0, 0, 0]


def test_an_empty_temporary_file_is_published_as_advised(producer):
    with tempfile.NamedTemporaryFile() as file:
        with pytest.raises(InvalidEvent, match="pass the file instead of its path"):
            producer.publish(event_of(Path(file.name)))
        assert producer.publish(event_of(file)).content_length == 0


def overwritten_event(path):
    older, _newer = event_of(path), event_of(path)
    with path.open("ab") as file:
        file.write(b"1")
    return older


@pytest.mark.parametrize("way", ["stage", "publish", "publish_batch"])
@pytest.mark.parametrize("problem", ["overwritten for another event", "the file is empty"])
def test_a_load_that_skips_bad_cells_cannot_skip_an_event_with_the_wrong_file(producer, path, problem, way):
    outbox = InMemoryOutbox()

    def save(_, tx):
        tx.put(Table("rows", partition_key="id"), {"id": "a"})
        with path.open("wb"), suppress(ValueError, PublishError):
            event = event_of(path) if problem == "the file is empty" else overwritten_event(path)
            if way == "stage":
                outbox.stage(event, tx)
            elif way == "publish":
                producer.publish(event)
            else:
                producer.publish_batch([event, event])

    result = run(lambda _, tx: tx.load([1], save), max_attempts=1)
    assert (result.dead_lettered, result.rows("rows")) == ("HandlerFailed", [])
    assert problem in str(result.error)


def test_an_unclosed_file_is_published_whole_where_open_files_are_unknown(producer, path, monkeypatch):
    monkeypatch.setitem(sys.modules, "fcntl", None)
    assert [result.payload.body for result in producer.publish_batch(unclosed([path]))] == ["[0]"]


def test_a_file_that_another_process_is_still_appending_to_is_published(producer, path):
    def events():
        with path.open("wb") as file:
            command = [sys.executable, "-c", "print(input(), end='')"]
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=file)
        with process:
            yield event_of(path)
            process.communicate(b"[1]\n", timeout=60)

    assert [result.payload.body for result in producer.publish_batch(events())] == ["[1]"]


def test_a_flushed_file_can_stay_open_unless_it_comes_from_a_generator(producer, path):
    with path.open("wb", buffering=0) as file:
        file.write(b"[1]")
        results = [producer.publish(event_of(path)), *producer.publish_batch([event_of(path)])]
    assert [result.payload.body for result in results] == ["[1]", "[1]"]


def test_publish_batch_rejects_an_event_when_a_later_event_overwrites_its_file(producer, objects, path):
    def events():
        for content in (b"first\n", b"header\nrow\n"):
            path.write_bytes(content)
            yield event_of(path)

    first, second = results_of(producer, events())
    assert isinstance(first.error, InvalidEvent)
    assert content_of(second.payload, objects) == b"header\nrow\n"


@pytest.mark.parametrize("is_open", [False, True])
@pytest.mark.parametrize("line", [b"\n", bytes(MIB + 1)], ids=["small", "large"])
def test_events_that_share_a_growing_log_each_get_what_it_held_at_their_yield(producer, objects, path, line, is_open):
    def append(content):
        with path.open("ab") as log:
            log.write(content)

    def events():
        for _ in range(2):
            append(line)
            with path.open("rb") as reader:
                yield event_of(reader if is_open else path)
        append(b"later")

    results = results_of(producer, events())
    assert [content_of(result.payload, objects) for result in results] == [line, line * 2]


def test_an_event_does_not_get_the_lines_that_a_rejected_event_appended(producer, path):
    def events():
        path.write_bytes(b"[1]")
        yield event_of(path)
        with path.open("ab") as log:
            log.write(b"[2]")
            yield event_of(path)

    first, second = results_of(producer, events())
    assert (first.payload.body, type(second.error)) == ("[1]", InvalidEvent)


def test_a_file_that_is_rewritten_with_the_same_beginning_still_has_the_earlier_events_bytes(producer, objects, path):
    contents = [b"header\n", b"header\nrow\n"]

    def events():
        for content in contents:
            path.write_bytes(content)
            yield event_of(path)

    assert [content_of(result.payload, objects) for result in results_of(producer, events())] == contents


@pytest.mark.parametrize("flushed", [b"header\n", b""])
@pytest.mark.parametrize("mode", ["wb", "ab", "a+b"])
def test_a_shared_file_that_was_not_flushed_before_the_yield_is_not_published_in_part(producer, path, mode, flushed):
    def events():
        with path.open(mode) as file:
            file.write(flushed)
            file.flush()
            file.write(b"all rows")
            yield from (event_of(path), event_of(path))

    assert [type(result.error) for result in results_of(producer, events())] == [InvalidEvent] * 2


@pytest.mark.parametrize("doubt", ["only its start was hashed", "open files are unknown"])
def test_a_shared_file_that_has_grown_is_rejected_if_its_earlier_content_cannot_be_proven(
    producer, path, monkeypatch, doubt
):
    if doubt == "open files are unknown":
        monkeypatch.setitem(sys.modules, "fcntl", None)
    else:
        monkeypatch.setattr(watched_files, "_RECENT_SECONDS", -3600)

    def events():
        for size in (MIB, MIB + 1):
            path.write_bytes(bytes(size))
            yield event_of(path)

    first, second = results_of(producer, events())
    assert (type(first.error), type(second)) == (InvalidEvent, Published)


@pytest.mark.parametrize("is_old", [False, True])
def test_a_change_to_the_last_byte_is_detected(producer, path, monkeypatch, is_old):
    """A recent file keeps its timestamp here, as it does within one tick of the clock."""
    monkeypatch.setattr(watched_files, "_RECENT_SECONDS", -3600 if is_old else 3600)

    def events():
        for number in range(2):
            path.write_bytes(bytes(MIB) + bytes([number]))
            os.utime(path, (0, number if is_old else 0))
            yield event_of(path)

    first, second = results_of(producer, events())
    assert isinstance(first.error, InvalidEvent)
    assert isinstance(second, Published)


def test_a_file_that_changed_since_its_event_was_created_causes_a_warning(producer, telemetry, path):
    path.write_bytes(b"1")
    buffer = io.BytesIO(b"1")
    other = path.with_name("other")
    other.write_bytes(b"1")
    with other.open("rb") as file:
        events = [event_of(payload) for payload in (path, file, buffer)]
        results_of(producer, events)
        assert telemetry.events("warning") == []
        path.write_bytes(b"22")
        other.write_bytes(b"22")
        buffer.getbuffer()[:] = b"2"
        assert [result.payload.body for result in results_of(producer, events)] == ["22", "22", "2"]
    assert len(telemetry.events("warning")) == 3


def test_events_in_a_list_are_rejected_if_their_file_was_reused_for_a_later_one(producer, path):
    events = []
    for content in (b"1", b"22"):
        path.write_bytes(content)
        events.append(event_of(path))
    first, second, same = results_of(producer, [*events, event_of(path)])
    assert "overwritten for another event" in str(first.error)
    assert second.payload.body == same.payload.body == "22"


def reports(payload_for, padding=0, tenants=("acme", "beta")):
    """Yield an event for each tenant. The payloads have the same length, and differ only in the middle."""
    for tenant in tenants:
        content = bytes(padding) + tenant.encode() + bytes(padding)
        yield Event("Filed", tenant_id=tenant, message_id="july", payload=payload_for(content))


@pytest.fixture(params=["path", "path with one timestamp", "open file", "buffer", "temporary file"])
def reused(request, path):
    """A function that puts content into the same file each time, and returns that as a payload."""

    def on_disk(content):
        path.write_bytes(content)
        if request.param == "path with one timestamp":  # as within one tick of the clock
            os.utime(path, (0, 0))
        return cleanup.enter_context(path.open("rb")) if request.param == "open file" else path

    def refill(content):
        file.seek(0)
        file.write(content)
        file.seek(0)
        return file

    with ExitStack() as cleanup:
        file = io.BytesIO() if request.param == "buffer" else cleanup.enter_context(tempfile.TemporaryFile())
        yield refill if request.param in {"buffer", "temporary file"} else on_disk


@pytest.mark.parametrize("padding", [0, MIB])
@pytest.mark.parametrize("collect", [list, iter])
def test_stage_many_commits_nothing_if_its_events_reuse_a_file(reused, collect, padding):
    outbox = InMemoryOutbox()

    def stage():
        with outbox.transaction() as tx, suppress(InvalidEvent):
            tx.put(Table("reports", partition_key="id"), {"id": "july"})
            outbox.stage_many(collect(reports(reused, padding)), tx)

    with pytest.raises(InvalidEvent, match="overwritten for another event"):
        stage()
    assert (outbox.staged, outbox.writes) == ([], [])


@pytest.mark.parametrize("reused", ["buffer"], indirect=True)
@pytest.mark.parametrize("collect", [list, iter])
def test_stage_many_notices_any_change_to_a_large_buffer(reused, collect):
    outbox = InMemoryOutbox()
    with pytest.raises(InvalidEvent, match="overwritten for another event"), outbox.transaction() as tx:
        outbox.stage_many(collect(reports(reused, 5 * MIB)), tx)


@pytest.mark.parametrize("way", ["stage loop", "bytes"])
def test_each_tenant_gets_its_own_content_after_either_advised_change(reused, way):
    outbox = InMemoryOutbox()
    with outbox.transaction() as tx:
        if way == "bytes":
            outbox.stage_many(reports(bytes), tx)
        else:
            for event in reports(reused):
                outbox.stage(event, tx)
    assert {one.tenant_id: outbox.read(one) for one in outbox.staged} == {"acme": b"acme", "beta": b"beta"}


def test_stage_many_takes_a_files_content_from_the_yield_even_if_its_event_is_older(path):
    def events():
        for tenant in ("acme", "beta"):
            event = Event("Filed", tenant_id=tenant, payload=path)
            path.write_bytes(tenant.encode())
            yield event

    outbox = InMemoryOutbox()
    with pytest.raises(InvalidEvent, match="overwritten for another event"), outbox.transaction() as tx:
        outbox.stage_many(events(), tx)


def test_stage_many_rejects_a_file_that_was_overwritten_for_a_tenant_without_an_event(reused):
    outbox = InMemoryOutbox()

    def events():
        yield Event("Filed", tenant_id="acme", payload=reused(b"acme"))
        reused(b"beta, who is skipped")

    with pytest.raises(InvalidEvent, match="overwritten for another event"), outbox.transaction() as tx:
        outbox.stage_many(events(), tx)


def test_stage_many_rejects_events_that_reuse_a_file_which_is_flushed_after_each_yield(path):
    outbox = InMemoryOutbox()
    with pytest.raises(InvalidEvent, match="overwritten for another event"), outbox.transaction() as tx:
        outbox.stage_many(unclosed([path, path]), tx)
    assert outbox.staged == []


def test_a_small_file_that_was_rewritten_with_the_same_bytes_still_belongs_to_each_event(producer, path):
    events = []
    for seconds in (1, 2):
        path.write_bytes(b"[1]")
        os.utime(path, (0, seconds))
        events.append(event_of(path))
    assert [producer.publish(event).payload.body for event in events] == ["[1]", "[1]"]


def test_stage_many_accepts_a_shared_file_and_one_that_is_flushed_after_the_yield(path, tmp_path):
    def events():
        path.write_bytes(b"shared")
        yield from (event_of(path), event_of(path))
        with (tmp_path / "late").open("wb") as file:
            file.write(b"late")
            yield event_of(tmp_path / "late")

    outbox = InMemoryOutbox()
    with outbox.transaction() as tx:
        outbox.stage_many(events(), tx)
    assert [outbox.read(one) for one in outbox.staged] == [b"shared", b"shared", b"late"]


def test_an_overwritten_event_is_rejected_alone_in_a_retry_and_from_a_generator(producer, reused):
    first, _ = reports(reused)
    with pytest.raises(InvalidEvent, match="overwritten for another event"):
        producer.publish(first)
    for events in ([first], iter([first])):
        assert "overwritten for another event" in str(results_of(producer, events)[0].error)
    with pytest.raises(InvalidEvent, match="overwritten for another event"):
        run_batch(lambda _: None, [first])


def test_a_load_does_not_stage_an_overwritten_event_after_splitting_its_batch(path):
    def write(content):
        path.write_bytes(content)
        return path

    outbox = InMemoryOutbox()
    tenants = ("acme", "beta", "coop", "dyna")
    result = run(lambda _, tx: tx.load(reports(write, tenants=tenants), outbox.stage_many), b"", interruptions=0)
    assert result.attempts > 1  # each begins with a batch of one item, whose file is still its own
    assert [(one.tenant_id, outbox.read(one).decode()) for one in result.staged] == [(name, name) for name in tenants]


def test_an_event_does_not_keep_the_content_of_a_closed_buffer():
    tracemalloc.start()
    try:
        with io.BytesIO(bytes(8 * MIB)) as buffer:
            event = event_of(buffer)
        held, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert event.payload is buffer
    assert held < MIB


def test_an_inline_payload_is_the_content_that_was_hashed(producer, path):
    path.write_bytes(b"[1]")
    published = producer.publish(event_of(path), on_progress=lambda *_: path.write_bytes(b"[2]"))
    assert published.payload.body == "[1]"


def test_publishing_fails_when_the_payload_file_is_rewound_while_being_read(producer):
    file = io.BytesIO(os.urandom(2 * MIB))
    with pytest.raises(PublishError, match="other code moved the file"):
        producer.publish(event_of(file), on_progress=lambda *_: file.seek(0))


def test_a_new_wrapper_around_a_used_stream_is_rejected(producer):
    body = SimpleNamespace(read=io.BytesIO(gzip.compress(b"[1]")).read)
    with gzip.open(body) as first, gzip.open(body) as second:
        assert producer.publish(event_of(first)).payload.body == "[1]"
        with pytest.raises(InvalidEvent, match="already at EOF"):
            producer.publish(event_of(second))


def test_publishing_from_a_nonblocking_pipe_fails_when_the_writer_has_not_finished(producer):
    reading, writing = os.pipe()
    os.set_blocking(reading, False)
    with os.fdopen(reading, "rb") as pipe, os.fdopen(writing, "wb", buffering=0) as writer:
        writer.write(b"the first half")
        with pytest.raises(PublishError):
            producer.publish(event_of(pipe))


@pytest.mark.parametrize("collect", [list, iter])
def test_a_batch_uploads_file_paths_and_separate_file_objects_concurrently(producer, objects, path, collect):
    path.write_bytes(bytes(5 * MIB))
    objects.faults.on("put_if_absent", threading.Barrier(4, timeout=60).wait, times=4)
    payloads = [path, path, io.BytesIO(b"a"), io.BufferedReader(io.BytesIO(b"b"))]
    assert {type(result) for result in results_of(producer, collect(map(event_of, payloads)))} == {Published}


def test_large_files_from_a_generator_are_not_copied(producer, objects, path, monkeypatch):
    monkeypatch.delattr(tempfile, "TemporaryFile")
    monkeypatch.setattr(objects, "put_if_absent", lambda **_: None)
    path.touch()
    os.truncate(path, 16 * MIB)
    with path.with_name("open").open("w+b") as file:
        file.truncate(16 * MIB)
        tracemalloc.start()
        try:
            results = results_of(producer, map(event_of, [path, file, file]))
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert [result.content_length for result in results] == [16 * MIB] * 3
    assert peak < 3 * MIB


def test_small_members_of_one_archive_are_uploaded_concurrently(producer, objects, tmp_path):
    objects.faults.on("put_if_absent", threading.Barrier(2, timeout=60).wait, times=2)
    with Sources(tmp_path) as sources:
        results = results_of(producer, [event_of(member) for member in sources.zip_members([b"a", b"b"])])
    assert {type(result) for result in results} == {Published}


def test_a_closed_download_is_rejected_rather_than_published_as_empty(producer):
    response = urllib3.HTTPResponse(io.BytesIO(b"[1]"), preload_content=False)
    response.close()
    with pytest.raises(InvalidEvent, match="closed"):
        producer.publish(event_of(response))


@pytest.mark.parametrize("create", [io.BytesIO, tempfile.NamedTemporaryFile, tempfile.SpooledTemporaryFile])
def test_batch_publishing_warns_when_a_payload_buffer_changed_after_the_event_was_created(producer, telemetry, create):
    with create() as file:
        event = event_of(file)
        file.write(b"[1]")
        file.seek(0)
        file.flush()
        results_of(producer, iter([event]))
    assert len(telemetry.events("warning")) == 1


def test_published_streams_are_not_kept_alive(producer):
    """A `SimpleNamespace` supports no weak references, and neither does a decompressor such as zstandard's."""
    kept = SimpleNamespace(read=io.BytesIO(b"[1]").read)
    producer.publish(event_of(kept))
    files = weakref.WeakSet()
    for _ in range(20):
        file = io.BytesIO(b"[1]")
        files.add(file)
        producer.publish(event_of(SimpleNamespace(read=file.read)))
    assert len(files) == 1
    with pytest.raises(InvalidEvent, match="already at EOF"):
        producer.publish(event_of(kept))


def test_an_event_with_a_file_can_be_rebuilt_from_its_attributes(path):
    event = event_of(path)
    assert Event(**vars(event)) == event
