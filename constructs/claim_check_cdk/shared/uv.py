"""Runs uv, which resolves and installs the wheels of a Lambda asset."""

from __future__ import annotations

import os
import shutil
import subprocess
import sysconfig
from collections.abc import Sequence
from pathlib import Path
from typing import Final

_REPORT_CHARACTERS: Final = 2000


class BundlingError(Exception):
    """Raised when a function's asset can't be built. The message gives the cause and the fix."""


def find_uv() -> str:
    """The path of the uv beside this Python, or else of the one on PATH."""
    uv = shutil.which("uv", path=sysconfig.get_path("scripts")) or shutil.which("uv")
    if uv is None:
        raise BundlingError(
            "uv was not found. It is needed to install the wheels for the Lambda asset. Fix: pip install uv."
        )
    return uv


def run(command: Sequence[str], *, cwd: Path | None = None, **environment: str) -> subprocess.CompletedProcess[str]:
    """Run a program with additional environment variables, and capture its output."""
    return subprocess.run(  # noqa: S603 - programs that were found on this machine, with our own arguments
        command,
        capture_output=True,
        encoding="utf-8",  # what uv writes, whatever the encoding of the system
        errors="replace",
        check=False,
        cwd=cwd,
        env={**os.environ, **environment},
    )


def report(failed: subprocess.CompletedProcess[str]) -> str:
    """The last part of an error message: uv's own explanation."""
    return f"uv reported:\n{failed.stderr.strip()[-_REPORT_CHARACTERS:]}"


def describe_platform(options: Sequence[str]) -> str:
    """How an error names the platform that these options of uv select."""
    return " ".join(options[1::2]) or "this machine"
