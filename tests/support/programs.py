"""Skips the tests that need a program beyond the README's prerequisites, if this machine doesn't have it."""

import shutil

import pytest


def needs(*programs: str) -> pytest.MarkDecorator:
    """Return a mark that skips a test, and names the missing programs, unless all of them are on the path."""
    missing = [program for program in programs if shutil.which(program) is None]
    return pytest.mark.skipif(bool(missing), reason=f"not installed: {', '.join(missing)}")
