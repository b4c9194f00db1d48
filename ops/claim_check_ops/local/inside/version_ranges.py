"""Honors ``Range`` in a request for an object's version, as AWS does. Unpatched, MiniStack returns the whole object."""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

from http import HTTPStatus
from typing import Any, TypeAlias

_Response: TypeAlias = tuple[int, dict[str, str], bytes]


def install(s3: Any) -> None:
    """Patch MiniStack's ``s3`` module."""
    get_object = s3._get_object

    def get_range(bucket: str, key: str, headers: dict[str, str], query: object = None) -> _Response:
        status, sent, body = get_object(bucket, key, headers, query)
        wanted = headers.get("range") if status == HTTPStatus.OK else None
        if not wanted or (bounds := s3._parse_range(wanted, len(body))) is None:
            return status, sent, body
        first, last = bounds
        sent = {name: value for name, value in sent.items() if not name.lower().startswith("x-amz-checksum")}
        sent |= {"Content-Length": str(last - first + 1), "Content-Range": f"bytes {first}-{last}/{len(body)}"}
        return HTTPStatus.PARTIAL_CONTENT.value, sent, body[first : last + 1]

    s3._get_object = get_range
