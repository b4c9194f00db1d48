"""The file objects of a list each give their own bytes, even if they share a position in a way that's hidden."""

import gzip
import io
import os
import random
import tempfile
import threading
import zipfile
from contextlib import ExitStack
from types import SimpleNamespace

import pytest
import urllib3
from botocore.response import StreamingBody
from django.core.files.uploadedfile import SimpleUploadedFile

from claim_check import InvalidEvent, Published, Unpublished
from claim_check.payloads.read_order import has_chained_streams, read_steps
from claim_check.testing.results import content_of
from tests.support.batches import results_of
from tests.support.payload_sources import Preempted
from tests.unit.publish.test_producer import FIFO, Setup, event

CONTENT = random.Random(0).randbytes(1_500_000)


@pytest.fixture
def path(tmp_path):
    (tmp_path / "scan.pdf").write_bytes(CONTENT)
    return tmp_path / "scan.pdf"


@pytest.fixture
def closing():
    with ExitStack() as files:
        yield files.enter_context


def adapter(file):
    """Hide a file in closures."""
    names = ("read", "seek", "tell", "seekable")
    return SimpleNamespace(**{name: lambda *arguments, name=name: getattr(file, name)(*arguments) for name in names})


def stream(file):
    return SimpleNamespace(read=adapter(file).read)


def descriptor_copy(file):
    return os.fdopen(os.dup(file.fileno()), "rb")


class NextPart:
    def __init__(self, source, size):
        self.read_source, self.left = source.read, size

    def read(self, size):
        piece = self.read_source(min(size, self.left))
        self.left -= len(piece)
        return piece


def steps(payloads):
    """Each step's indexes, in a tuple if they take turns."""
    return [step.indexes if step.turn is None else tuple(step.indexes) for step in read_steps(payloads) if step.indexes]


def stored(setup, events):
    return [content_of(result.payload, setup.objects) for result in setup.producer.publish_batch(events)]


def test_a_file_and_its_adapters_are_each_published_whole(path, closing):
    file = closing(path.open("rb"))
    payloads = [stream(file), file, adapter(file), file, adapter(file), closing(descriptor_copy(file))]

    assert steps(payloads) == [(1, 2, 3, 4, 5), [0]]
    assert stored(Setup(parallel=10), [event(payload) for payload in payloads]) == [CONTENT] * 6


def test_adapters_over_a_file_on_which_threads_collide_take_turns():
    file = Preempted(CONTENT)

    assert stored(Setup(parallel=10), [event(adapter(file)) for _ in range(6)]) == [CONTENT] * 6


def test_only_the_files_that_may_share_a_position_are_read_one_at_a_time(path):
    payloads = [b"bytes", io.BytesIO(), adapter(io.BytesIO()), stream(io.BytesIO()), io.BytesIO(), path]

    assert steps(payloads) == [[1, 4], (2,), [0, 3, 5]]


def test_the_usual_file_objects_are_all_read_together(path, closing):
    with (
        path.open("rb") as file,
        path.open("rb") as opened_again,
        gzip.open(io.BytesIO()) as compressed,
        tempfile.NamedTemporaryFile() as named,
        tempfile.SpooledTemporaryFile() as spooled,
    ):
        archive = closing(zipfile.ZipFile(io.BytesIO(), "a"))
        archive.writestr("member", b"content")
        members = [closing(archive.open("member")) for _ in range(2)]
        of_other_libraries = [SimpleUploadedFile("a", b"content"), StreamingBody(io.BytesIO(), 0)]
        payloads = [path, file, file, opened_again, io.BytesIO(), compressed, named, spooled]
        payloads += members + of_other_libraries

        assert steps(payloads) == [list(range(len(payloads)))]


@pytest.mark.parametrize("queue", [{}, {"queue_url": FIFO}], ids=["standard", "fifo"])
def test_streams_that_continue_each_other_are_read_in_the_order_of_the_list(queue):
    source = io.BytesIO(CONTENT)
    groups = [{"group_id": group} if queue else {} for group in "aab"]
    events = [event(NextPart(source, 500_000), **group) for group in groups]

    assert stored(Setup(parallel=10, **queue), events) == [CONTENT[at : at + 500_000] for at in (0, 500_000, 1_000_000)]


def test_an_event_that_fails_does_not_leave_its_part_to_the_next_one():
    source = io.BytesIO(b"headerbody")
    setup = Setup(FIFO, parallel=10)

    without_group, rest = results_of(setup.producer, [event(NextPart(source, 6)), event(source, group_id="a")])

    assert isinstance(without_group.error, InvalidEvent)
    assert content_of(rest.payload, setup.objects) == b"body"


def test_small_files_that_take_turns_are_still_uploaded_together():
    setup = Setup(parallel=10)
    setup.faults.on("put_if_absent", threading.Barrier(2, timeout=30).wait, times=2)

    assert stored(setup, [event(Preempted(b"a")), event(Preempted(b"b"))]) == [b"a", b"b"]


def test_streams_that_wait_for_each_other_are_still_read_together():
    both = threading.Barrier(2, timeout=30)

    def waiting(content):
        source = io.BytesIO(content)
        return SimpleNamespace(read=lambda size: (both.wait(), source.read(size))[1])

    payloads = [waiting(b"out"), adapter(io.BytesIO(b"file")), waiting(b"err")]

    assert stored(Setup(parallel=10), [event(payload) for payload in payloads]) == [b"out", b"file", b"err"]


def test_streams_that_share_only_settings_or_a_log_are_not_chained():
    retries, log = urllib3.Retry(read=3), io.BytesIO()
    responses = [urllib3.HTTPResponse(stream(io.BytesIO()), preload_content=False, retries=retries) for _ in range(2)]
    logged = [SimpleNamespace(read=io.BytesIO().read, log=log.write) for _ in range(2)]

    assert not has_chained_streams([*responses, *logged])


def test_a_file_that_loses_its_methods_fails_only_its_own_event():
    class Stored:
        file = io.BytesIO(b"content")
        read = property(lambda self: self.file.read if self.file else int("no file"))

    events = [event(Stored()), event()]
    Stored.file = None

    assert [type(result) for result in results_of(Setup(parallel=10).producer, events)] == [Unpublished, Published]


def test_a_closed_file_fails_only_its_own_event(path):
    with path.open("rb") as file:
        events = [event(file), event(adapter(io.BytesIO(b"content")))]
    setup = Setup(parallel=10)

    failed, published = results_of(setup.producer, events)

    assert isinstance(failed.error, InvalidEvent)
    assert content_of(published.payload, setup.objects) == b"content"
