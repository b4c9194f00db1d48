"""Which files an ``--id`` means."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

_SCHEME: Final = "s3://"


def is_named(address: str | None, names: Collection[str]) -> bool:
    """Whether one of the names is the address of a file, its key, or the end of its key after a slash."""
    if address is None:
        return False
    path = "/" + address.removeprefix(_SCHEME).partition("/")[2]
    return any(name == address or path.endswith(f"/{name}") for name in names)


def prefixes_to_list(bucket: str, names: Collection[str]) -> list[str]:
    """Where files of these names can be in a bucket. The whole bucket comes last, because its listing may be cut."""
    own = f"{_SCHEME}{bucket}/"
    keys = [name.removeprefix(own) for name in names if name.startswith(own)]
    without_bucket = [name for name in names if not name.startswith(_SCHEME)]
    return [*filter(None, keys), *without_bucket, *([""] if without_bucket else [])]
