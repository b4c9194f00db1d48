"""Builds the tools that only some tests need."""

import fcntl
import os
import subprocess

from tests.support.pages import ROOT


def make(target: str) -> None:
    """Build a Makefile target, even if Make is running the tests.

    Test processes take turns, because two installs into one folder destroy each other's files.
    """
    outside = {name: value for name, value in os.environ.items() if name not in {"MAKEFLAGS", "MAKELEVEL", "MFLAGS"}}
    with (ROOT / "Makefile").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        made = subprocess.run(["make", target], cwd=ROOT, env=outside, capture_output=True, text=True, check=False)  # noqa: S607 - ours
    assert made.returncode == 0, made.stdout + made.stderr
