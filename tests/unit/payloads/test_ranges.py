"""A reader gets a range's pieces as they arrive, and learns of a range that fails."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from queue import SimpleQueue

import pytest

from claim_check.errors import Unavailable
from claim_check.payloads.ranges import ReadAhead


class SlowBody:
    """Returns the pieces that a test puts in ``arriving``."""

    def __init__(self):
        self.arriving = SimpleQueue()
        self.reads = SimpleQueue()

    def read(self, size):
        self.reads.put(size)
        return self.arriving.get(timeout=10)

    def close(self):
        """End a read that is waiting."""
        self.arriving.put(b"")


@pytest.fixture
def body():
    return SlowBody()


@pytest.fixture
def stream(body):
    with closing(ReadAhead().of(body, 6, lambda *_: pytest.fail("there is only one range"))) as stream:
        yield stream


def test_a_piece_can_be_read_before_the_rest_of_its_range_has_arrived(body, stream):
    body.arriving.put(b"abc")
    assert [stream.read(2), stream.read(2)] == [b"ab", b"c"]
    body.arriving.put(b"def")
    assert [stream.read(9), stream.read(9)] == [b"def", b""]


def test_a_range_that_ends_early_raises_an_error(body, stream):
    body.arriving.put(b"abc")
    body.arriving.put(b"")
    assert stream.read(9) == b"abc"
    with pytest.raises(Unavailable):
        stream.read(9)


def test_closing_the_stream_fails_a_reader_that_is_waiting(body, stream):
    with ThreadPoolExecutor(1) as pool:
        reading = pool.submit(stream.read, 9)
        body.reads.get(timeout=10)
        stream.close()
        assert isinstance(reading.exception(timeout=10), Unavailable)


READ_AT_EXIT = """
import atexit, io, os, threading
import claim_check

def read():
    from claim_check.payloads.ranges import RANGE_BYTES, ReadAhead

    content = os.urandom(2 * RANGE_BYTES + 1)
    open_range = lambda first, last: io.BytesIO(content[first : last + 1])
    stream = ReadAhead(2 * RANGE_BYTES).of(io.BytesIO(content), len(content), open_range)
    print(b"".join(iter(lambda: stream.read(RANGE_BYTES), b"")) == content)
"""


@pytest.mark.parametrize(
    "ending",
    ["atexit.register(read)", "threading.Thread(target=lambda: (threading.main_thread().join(), read())).start()"],
    ids=["atexit", "thread"],
)
def test_ranges_can_be_read_after_the_main_thread_has_ended(ending):
    done = subprocess.run([sys.executable, "-c", READ_AT_EXIT + ending], capture_output=True, text=True, check=True)
    assert (done.stdout.strip(), done.stderr) == ("True", "")
