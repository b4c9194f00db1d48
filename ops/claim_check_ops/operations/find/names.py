"""Matches ``--id`` values against the names of files in S3."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

_SCHEME: Final = "s3://"


def is_named(address: str | None, names: Collection[str]) -> bool:
    """Return whether any name equals the file's ``s3://`` address, its key, or the last segments of its key."""
    if address is None:
        return False
    path = "/" + address.removeprefix(_SCHEME).partition("/")[2]
    return any(name == address or path.endswith(f"/{name}") for name in names)


def prefixes_to_list(bucket: str, names: Collection[str]) -> list[str]:
    """Return the S3 prefixes under which to look for files with these names.

    The empty prefix lists the whole bucket, so it comes last. Listed objects count toward the ``--max-rows`` limit of
    ``claim-check find``, and the search of the bucket stops at that limit.
    """
    own = f"{_SCHEME}{bucket}/"
    keys = [name.removeprefix(own) for name in names if name.startswith(own)]
    without_bucket = [name for name in names if not name.startswith(_SCHEME)]
    return [*filter(None, keys), *without_bucket, *([""] if without_bucket else [])]
