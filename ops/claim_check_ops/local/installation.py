"""Installs the emulator into an environment of its own, once for each machine: it pins botocore exactly."""

import hashlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final

from claim_check_ops import terminal

LOCK: Final = Path(__file__).with_name("requirements.lock")


class EmbeddedAwsError(RuntimeError):
    """The emulator could not be installed or started, or does not answer; the text holds the end of its log."""


def installed_python() -> Path:
    """The Python that has the emulator, in the user's cache. The first call installs it, and prints where.

    Raises:
        EmbeddedAwsError: uv is missing, or neither its cache nor the package index has the packages.
    """
    inputs = LOCK.read_bytes() + f"{sys.version} {sys.base_prefix}".encode()
    folder = cache_folder() / f"embedded-aws-{hashlib.sha256(inputs).hexdigest()[:16]}"

    def install(environment: Path) -> None:
        _uv("venv", "--python", sys.executable, str(environment))
        install_locked(LOCK, "--python", str(environment))

    install_once("the emulator", folder, install)
    return folder / "bin" / "python"


def cache_folder() -> Path:
    """Where the user's installations are kept."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "claim-check-sqs"


def install_once(what: str, folder: Path, install: Callable[[Path], None]) -> None:
    """Have ``install`` create a folder, unless it exists, and print where."""
    if folder.exists():
        return
    terminal.echo(f"Installing {what} into {folder}", err=True)
    folder.parent.mkdir(parents=True, exist_ok=True)
    # Created elsewhere and renamed, so that other processes never see an incomplete installation.
    with tempfile.TemporaryDirectory(prefix=".making-", dir=folder.parent) as scratch:
        incomplete = Path(scratch) / "environment"
        install(incomplete)
        try:
            incomplete.rename(folder)
        except OSError:
            if not folder.exists():
                raise


def install_locked(lock: Path, *options: str) -> None:
    """Install the wheels of a lock file with ``uv pip install``."""
    install = ("pip", "install", *options, "--require-hashes", "-r", str(lock))
    try:
        _uv(*install, "--offline")  # The lock file has hashes, so cached wheels need no index.
    except EmbeddedAwsError:
        _uv(*install)


def _uv(*arguments: str) -> None:
    command = [sys.executable, "-m", "uv", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 - our own command
    if done.returncode != 0:
        raise EmbeddedAwsError(
            "The emulator could not be installed. Fix: install the cli extra (in a clone of the repository, run: "
            f"pip install '.[cli]'), and allow uv to reach a package index. uv reported:\n{done.stderr.strip()[-2000:]}"
        )
