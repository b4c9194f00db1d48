"""Bytes, paths, and files are read alike, in constant memory, and the caller's file keeps its position."""

import errno
import hashlib
import io
import os
import tempfile
import tracemalloc
from pathlib import Path
from typing import Any, NoReturn

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claim_check.errors import EventTooLarge, InvalidEvent, PublishError
from claim_check.payloads.source import CHUNK_BYTES, PayloadSource, Section, is_json_type, json_text, opened

MAX = 10_000_000


class OneWay(io.RawIOBase):
    """A stream that can't seek, like a pipe."""

    def __init__(self, content: bytes) -> None:
        super().__init__()
        self._left = io.BytesIO(content)

    def readable(self) -> bool:
        return True

    def read(self, size: int = -1, /) -> bytes:
        """Read a little less than asked."""
        return self._left.read(min(size, 1000) if size >= 0 else size)


def sent(source: PayloadSource) -> bytes:
    body = source.body()
    return body if isinstance(body, bytes) else body.read()


@pytest.mark.parametrize("content", [b"", b"x", os.urandom(3 * CHUNK_BYTES + 1)])
def test_every_kind_of_payload_gives_the_same_length_hash_and_body(content: bytes, tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(content)
    with path.open("rb") as file:
        for payload in (content, path, file, io.BytesIO(content), OneWay(content)):
            with opened(payload, max_bytes=MAX) as source:  # type: ignore[arg-type]  # `BinaryIO` is nominal
                assert source.content_length == len(content)
                assert source.sha256 == hashlib.sha256(content).hexdigest()
                assert sent(source) == content
                assert sent(source) == content, "a retry sends it again from the start"
                assert source.read() == content


def test_a_body_never_returns_more_bytes_than_were_asked_for() -> None:
    with opened(io.BytesIO(b"content"), max_bytes=MAX) as source:
        body = source.body()
        assert isinstance(body, Section)
        assert [body.read(size) for size in (0, 1, 2, -1, 1)] == [b"", b"c", b"on", b"tent", b""]


@given(before=st.binary(max_size=50), content=st.binary(min_size=1, max_size=50))
def test_a_file_is_read_from_its_current_position_which_is_then_restored(before: bytes, content: bytes) -> None:
    file = io.BytesIO(before + content)
    file.seek(len(before))
    for _ in range(2):
        with opened(file, max_bytes=MAX) as source:
            assert sent(source) == content
        assert file.tell() == len(before)


def test_a_files_position_is_restored_even_if_publishing_fails() -> None:
    file = io.BytesIO(b"abc")

    def publish() -> None:
        with opened(file, max_bytes=MAX) as source:
            sent(source)
            raise KeyError

    with pytest.raises(KeyError):
        publish()
    assert file.tell() == 0


@pytest.mark.parametrize("make", [bytes, io.BytesIO, OneWay])
def test_the_maximum_is_accepted_and_one_byte_more_is_not(make: type) -> None:
    with opened(make(b"12345"), max_bytes=5) as source:
        assert source.content_length == 5
    with (
        pytest.raises(EventTooLarge, match=r"payload: 6 bytes\. Allowed: up to 5 bytes\. "),
        opened(make(b"123456"), max_bytes=5),
    ):
        pass


def test_an_endless_stream_is_rejected_once_it_exceeds_the_maximum() -> None:
    class Endless(OneWay):
        def read(self, size: int = -1, /) -> bytes:
            return bytes(size)

    with pytest.raises(EventTooLarge), opened(Endless(b""), max_bytes=10 * CHUNK_BYTES):  # type: ignore[arg-type]
        pass


def test_a_missing_path_a_directory_or_a_closed_file_is_rejected(tmp_path: Path) -> None:
    closed = io.BytesIO(b"x")
    closed.close()
    for payload in (tmp_path / "missing", tmp_path, closed):
        with pytest.raises(InvalidEvent, match="cannot be read"), opened(payload, max_bytes=MAX):
            pass


@pytest.mark.parametrize(
    "owner, name, code",
    [
        (Path, "open", errno.EMFILE),
        (Path, "open", errno.EIO),
        (tempfile, "TemporaryFile", errno.ENOSPC),
        (tempfile, "TemporaryFile", errno.ENOENT),  # no usable temporary directory: the disk is full
    ],
)
def test_a_local_os_error_raises_a_retryable_publish_error(
    monkeypatch: pytest.MonkeyPatch, owner: object, name: str, code: int
) -> None:
    def fail(*_: object, **__: object) -> NoReturn:
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(owner, name, fail)
    payload: Any = Path("file") if owner is Path else OneWay(b"x")
    with pytest.raises(PublishError, match=os.strerror(code)), opened(payload, max_bytes=MAX):
        pass


def test_the_error_for_a_missing_file_omits_its_name(tmp_path: Path) -> None:
    with pytest.raises(InvalidEvent) as caught, opened(tmp_path / "passport-miller.pdf", max_bytes=MAX):
        pass
    assert "miller" not in str(caught.value)


def test_a_file_that_grows_is_truncated_and_one_that_shrinks_raises(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"x" * 1000)
    with opened(path, max_bytes=MAX) as source:
        path.write_bytes(b"x" * 2000)
        assert len(sent(source)) == 1000
        path.write_bytes(b"x" * 500)
        with pytest.raises(PublishError, match="shorter"):
            sent(source)


@given(
    content=st.binary(max_size=100),
    start=st.integers(0, 20),
    steps=st.lists(st.tuples(st.integers(0, 120), st.integers(0, 60)), max_size=10),
)
def test_a_view_of_a_byte_range_of_a_file_behaves_like_a_separate_file(
    content: bytes, start: int, steps: list[tuple[int, int]]
) -> None:
    section = Section(io.BytesIO(bytes(start) + content + b"behind"), start, len(content))
    model = io.BytesIO(content)
    for position, size in steps:
        assert section.seek(position) == model.seek(position)
        assert section.read(size) == model.read(size)
        assert section.tell() == model.tell()
    assert section.seek(0, os.SEEK_END) == len(content)


def test_memory_use_is_constant_for_a_large_file(tmp_path: Path) -> None:
    path = tmp_path / "large"
    with path.open("wb") as file:
        file.truncate(64 * 1024 * 1024)
    tracemalloc.start()
    with opened(path, max_bytes=10**9) as source:
        body = source.body()
        assert not isinstance(body, bytes)
        assert sum(len(piece) for piece in iter(lambda: body.read(CHUNK_BYTES), b"")) == 64 * 1024 * 1024
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak < 4 * CHUNK_BYTES


# --- Inlining ---------------------------------------------------------------------------------------------------------
# Only small JSON that is not sensitive travels inside the message.


def source(content: bytes) -> PayloadSource:
    return PayloadSource(len(content), hashlib.sha256(content).hexdigest(), content=content)


@pytest.mark.parametrize(
    "content_type", ["application/json", "APPLICATION/JSON; charset=utf-8", "application/vnd.api+json", "a/b+json;x=y"]
)
def test_json_media_types_are_recognized(content_type: str) -> None:
    assert is_json_type(content_type)


@pytest.mark.parametrize(
    "content_type", ["text/plain", "application/jsonl", "application/pdf", "text/json-seq", "json"]
)
def test_media_types_such_as_jsonl_json_seq_and_plain_text_do_not_count_as_json(content_type: str) -> None:
    assert not is_json_type(content_type)


@pytest.mark.parametrize("content", [b"{}", b'"\xc3\xbc"', b" [1, 2]\n", b"1e400", b"9" * 10_000, b'"\\ud800"'])
def test_inline_json_keeps_its_exact_text(content: bytes) -> None:
    text = json_text(source(content), "application/json", 10_000)
    assert text is not None
    assert text.encode() == content


@pytest.mark.parametrize(
    "content",
    [b"", b"{", b"plain", b"\xff", b"\xef\xbb\xbf{}", b"NaN", b"[Infinity]", b'"\xed\xa0\x80"', b"[" * 50_000, b"\x00"],
)
def test_invalid_json_with_a_json_media_type_is_not_inlined(content: bytes) -> None:
    assert json_text(source(content), "application/json", 100_000) is None


def test_json_exactly_at_the_limit_is_inlined() -> None:
    assert json_text(source(b'"12"'), "application/json", 4) == '"12"'
    assert json_text(source(b'"12"'), "application/json", 3) is None
    assert json_text(source(b'"12"'), "text/plain", 100) is None
