"""Only small JSON that is not sensitive travels inside the message."""

from __future__ import annotations

import hashlib

import pytest

from claim_check.payloads.source import PayloadSource, is_json_type, json_text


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
