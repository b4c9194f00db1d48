"""Detects files in a code folder that look like secrets."""

import re
from collections.abc import Collection
from pathlib import Path
from typing import Final

_NAMES: Final = (
    "*.env",
    ".env.local",
    ".env.prod",
    ".env.production",
    "env.local",
    "credentials",
    "credentials.json",
    "id_ed25519",
    "id_rsa",
    "*.tfstate*",
)
_KEY_FILES: Final = ("*.key", "*.pem")
_NAMED_FILES: Final = 5

_PRIVATE_KEY: Final = re.compile(
    rb"""PRIVATE KEY(?: BLOCK)?-----(?:\\[nr]|[\s"'])*(?:[A-Za-z\d+/]{40}[^.-]*-----END|Proc-Type: 4)"""
)
"""A PEM key, even inside a string. Code that parses keys has only the header, and examples have an ellipsis."""

_MAX_SEARCHED_BYTES: Final = 64 * 1024
"""Larger files are data or programs, and cryptographic libraries contain keys for their self-tests."""


def warning_about(files: Collection[Path], *, source: str = "handler_package") -> str | None:
    vendored = _vendored_among(files)  # These aren't searched, because packages include sample keys.
    found = sorted(str(file) for file in files if _is_likely_secret(file) or (file not in vendored and _has_key(file)))
    if not found:
        return None
    more = f", and {len(found) - _NAMED_FILES} more" if len(found) > _NAMED_FILES else ""
    return (
        f"These files look like secrets, and are deployed with the function: {', '.join(found[:_NAMED_FILES])}{more}. "
        f"Fix: if your handler reads them, have it use Secrets Manager instead. Then move them out of {source}, "
        "and replace any secret that was already deployed. If a file holds no secret, acknowledge this finding."
    )


def _is_likely_secret(file: Path) -> bool:
    links_to_hidden_file = file.is_symlink() and file.resolve().name.startswith(".")
    has_private_key = any(map(file.match, _KEY_FILES)) and b"PRIVATE KEY-----" in file.read_bytes()
    return links_to_hidden_file or has_private_key or any(map(file.match, _NAMES))


def _vendored_among(files: Collection[Path]) -> set[Path]:
    return {
        record.parents[1] / line.partition(",")[0]
        for record in files
        if record.match("*.dist-info/RECORD")
        for line in record.read_text(encoding="utf-8", errors="replace").splitlines()
    }


def _has_key(file: Path) -> bool:
    return file.stat().st_size <= _MAX_SEARCHED_BYTES and _PRIVATE_KEY.search(file.read_bytes()) is not None
