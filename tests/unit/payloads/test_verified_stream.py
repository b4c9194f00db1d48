"""Bytes that were never fully verified cannot lead to a commit."""

import hashlib
import io
import shutil
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claim_check.errors import ChecksumMismatch, DeadlineExceeded, Unavailable
from claim_check.payloads.download import CHUNK_BYTES
from claim_check.payloads.verified_stream import VerifiedStream


@dataclass
class Body:
    """A response body that returns pieces of the given sizes, and can then fail."""

    content: bytes
    pieces: list[int] = field(default_factory=list)
    breaks: bool = False
    closed: int = 0
    largest: int = 0

    def read(self, size: int, /) -> bytes:
        assert not self.closed, "read after close"
        self.largest = max(self.largest, size)
        size = min(size, self.pieces.pop(0)) if self.pieces else size
        piece, self.content = self.content[:size], self.content[size:]
        if self.breaks and size and not piece:
            raise Unavailable("the connection broke")
        return piece

    def close(self) -> None:
        self.closed += 1


def stream_of(
    content: bytes, *, claimed: bytes | None = None, checkpoint: Callable[[], None] = lambda: None, **body: object
) -> tuple[VerifiedStream, Body]:
    claimed = content if claimed is None else claimed
    source = Body(content, **body)  # type: ignore[arg-type]
    sha256 = hashlib.sha256(claimed).hexdigest()
    return VerifiedStream(source, content_length=len(claimed), sha256=sha256, checkpoint=checkpoint), source


@given(
    content=st.binary(max_size=300),
    pieces=st.lists(st.integers(1, 50)),
    reads=st.lists(st.one_of(st.integers(-1, 60), st.none()), max_size=40),
)
def test_the_stream_returns_verified_content_for_any_sequence_of_read_sizes(
    content: bytes, pieces: list[int], reads: list[int | None]
) -> None:
    stream, source = stream_of(content, pieces=list(pieces))
    got = b""
    for size in reads:
        piece = stream.read(size)
        left = len(content) - len(got)
        assert len(piece) == (left if size is None or size < 0 else min(size, left))
        got += piece
    got += stream.read()
    assert got == content
    assert stream.verified
    assert stream.failure is None
    assert source.closed == 1
    assert stream.read(10) == b""


@given(content=st.binary(max_size=300), pieces=st.lists(st.integers(1, 50)), sizes=st.lists(st.integers(0, 60)))
def test_readinto_works_with_buffers_of_any_size(content: bytes, pieces: list[int], sizes: list[int]) -> None:
    stream, _ = stream_of(content, pieces=list(pieces))
    got = b""
    for size in [*sizes, *[7] * 400]:
        buffer = bytearray(size)
        count = stream.readinto(buffer)
        assert bytes(buffer[count:]) == bytes(size - count)
        got += bytes(buffer[:count])
    assert got == content
    assert stream.verified


@given(
    content=st.binary(min_size=1, max_size=200),
    index=st.integers(0),
    flip=st.integers(1, 255),
    size=st.integers(1, 250),
)
def test_a_changed_byte_raises_before_the_last_byte_is_returned(
    content: bytes, index: int, flip: int, size: int
) -> None:
    index %= len(content)
    changed = content[:index] + bytes([content[index] ^ flip]) + content[index + 1 :]
    stream, source = stream_of(changed, claimed=content)
    got: list[bytes] = []
    with pytest.raises(ChecksumMismatch):
        got.extend(iter(lambda: stream.read(size), b""))
    assert len(b"".join(got)) < len(content)
    assert not stream.verified
    assert source.closed


@given(content=st.binary(max_size=200), extra=st.binary(min_size=1, max_size=20), size=st.integers(1, 250))
def test_longer_or_shorter_content_is_a_mismatch(content: bytes, extra: bytes, size: int) -> None:
    for actual, claimed in ((content + extra, content), (content, content + extra)):
        stream, _ = stream_of(actual, claimed=claimed)
        with pytest.raises(ChecksumMismatch, match=r"longer|shorter"):
            list(iter(partial(stream.read, size), b""))
        assert not stream.verified


@pytest.mark.parametrize("drain", [lambda s: s.read(), lambda s: s.finish(), lambda s: s.read(1)])
def test_an_empty_payload_is_verified_once_it_is_read(drain: Callable[[VerifiedStream], object]) -> None:
    stream, _ = stream_of(b"")
    assert not stream.verified
    drain(stream)
    assert stream.verified


def test_a_nonempty_body_for_an_empty_claim_is_a_mismatch() -> None:
    stream, _ = stream_of(b"x", claimed=b"")
    with pytest.raises(ChecksumMismatch):
        stream.finish()


def test_a_broken_connection_raises_unavailable_on_every_later_read() -> None:
    stream, source = stream_of(b"abc", claimed=b"abcdef", breaks=True)
    assert stream.read(3) == b"abc"
    with pytest.raises(Unavailable) as first:
        stream.read(1)
    assert stream.failure is first.value
    for again in (stream.read, stream.finish, lambda: stream.readinto(bytearray(1))):
        with pytest.raises(Unavailable):
            again()
    assert source.closed == 1


def test_the_stream_remembers_a_checksum_mismatch_after_the_caller_catches_the_error() -> None:
    stream, _ = stream_of(b"abc", claimed=b"abd")
    with pytest.raises(ChecksumMismatch):
        stream.read()
    assert isinstance(stream.failure, ChecksumMismatch)
    assert not stream.verified


def test_the_stream_fails_permanently_when_the_deadline_callback_raises_before_a_read() -> None:
    calls: list[int] = []

    def checkpoint() -> None:
        calls.append(1)
        if len(calls) > 2:
            raise DeadlineExceeded("no time is left")

    stream, source = stream_of(b"abcdef", checkpoint=checkpoint, pieces=[2, 2])
    assert stream.read(2) == b"ab"
    assert stream.read(2) == b"cd"
    with pytest.raises(DeadlineExceeded):
        stream.read(2)
    assert source.content == b"ef"
    assert isinstance(stream.failure, DeadlineExceeded)
    with pytest.raises(DeadlineExceeded):
        stream.finish()
    assert len(calls) == 3


def test_finish_verifies_the_rest_after_an_early_close() -> None:
    stream, source = stream_of(b"abcdef", pieces=[1])
    with stream:
        assert stream.read(1) == b"a"
    assert stream.closed
    early = stream.verified
    assert source.content == b"bcdef"
    with pytest.raises(ValueError, match="closed"):
        stream.read(1)
    with pytest.raises(ValueError, match="closed"):
        stream.readinto(bytearray(1))
    stream.finish()
    assert (early, stream.verified, source.closed) == (False, True, 1)


def test_tampering_is_detected_even_when_the_stream_is_closed_early() -> None:
    stream, _ = stream_of(b"abcdeX", claimed=b"abcdef", pieces=[1])
    with stream:
        stream.read(1)
    with pytest.raises(ChecksumMismatch):
        stream.finish()


def test_finishing_a_stream_twice_leaves_the_stream_verified_and_closed() -> None:
    stream, _ = stream_of(b"abc")
    stream.finish()
    stream.finish()
    assert stream.verified
    assert stream.closed


def test_abandon_releases_the_connection_without_verifying() -> None:
    stream, source = stream_of(b"abcdef", pieces=[1])
    stream.read(1)
    stream.abandon()
    assert source.closed
    assert not stream.verified


# Regression test for boto/botocore#1245.
def test_reading_zero_bytes_consumes_nothing() -> None:
    stream, source = stream_of(b"abc")
    assert stream.read(0) == b""
    assert source.content == b"abc"
    assert stream.read(-1) == b"abc"
    assert stream.read(0) == b""


def test_the_body_is_never_read_more_than_a_chunk_at_a_time() -> None:
    content = bytes(CHUNK_BYTES * 3 + 5)
    stream, source = stream_of(content)
    assert stream.read(len(content) * 2) == content
    assert source.largest <= CHUNK_BYTES


def test_a_verified_stream_works_with_text_io_wrapper_and_copyfileobj() -> None:
    content = b"one,1\r\ntwo,2\r\n" * 5000
    stream, _ = stream_of(content, pieces=[3, 1000, 7])
    assert list(io.TextIOWrapper(io.BufferedReader(stream), newline=""))[1] == "two,2\r\n"
    assert stream.verified

    stream, _ = stream_of(content)
    target = io.BytesIO()
    shutil.copyfileobj(stream, target)
    assert target.getvalue() == content
    assert stream.verified
