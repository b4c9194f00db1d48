"""Keeps someone else's new release from failing a test that installs packages without a lock file."""

from pathlib import Path

from tests.support.effort import EVERYTHING

_LOCKED_AT = Path(__file__).with_name("locked_at.txt").read_text(encoding="utf-8").strip()

EXCLUDE_NEWER = () if EVERYTHING else ("--exclude-newer", _LOCKED_AT)
"""The options that hide releases since the last `make lock` from uv. `make test-all` tries the newest instead.

The package index must report upload times, as PyPI does.
"""
