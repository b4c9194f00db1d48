"""Chooses whether the library finds the optional isal package in a measured process."""

from __future__ import annotations

import sys

from benchmarks.figure import BenchmarkError
from claim_check.payloads.decompression import fast_zlib


def choose_compressor(*, has_isal: bool) -> None:
    """Hide isal from this process, or check that it's usable. Call this before any payload is written or read."""
    if not has_isal:
        sys.modules["isal"] = None  # type: ignore[assignment]  # makes its import fail
    elif fast_zlib() is None:
        raise BenchmarkError("isal is missing or too old. Fix: run make setup.")
