"""Detects files in a code folder that look like secrets.

Only the user can tell whether a file really is a secret, so a match causes a warning rather than an error.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Final

_NAMES: Final = ("*.env", "env.local", "credentials", "credentials.json", "id_ed25519", "id_rsa", "*.tfstate*")
_KEY_FILES: Final = ("*.key", "*.pem")
_NAMED_FILES: Final = 5


def warning_about(files: Iterable[Path]) -> str | None:
    """Return a warning that lists the files that look like secrets, or None if there are none."""
    found = sorted(str(file) for file in files if _is_likely_secret(file))
    if not found:
        return None
    more = f", and {len(found) - _NAMED_FILES} more" if len(found) > _NAMED_FILES else ""
    return (
        f"These files look like secrets, and are deployed with the function: {', '.join(found[:_NAMED_FILES])}{more}. "
        "Fix: if your handler reads them, have it use Secrets Manager instead. Then move them out of handler_package, "
        "and replace any secret that was already deployed."
    )


def _is_likely_secret(file: Path) -> bool:
    links_to_hidden_file = file.is_symlink() and file.resolve().name.startswith(".")
    has_private_key = any(map(file.match, _KEY_FILES)) and b"PRIVATE KEY-----" in file.read_bytes()
    return links_to_hidden_file or has_private_key or any(map(file.match, _NAMES))
