"""Chooses the library that compresses and decompresses payloads."""

import sys
from contextlib import contextmanager

import isal
import pytest

from claim_check.payloads import compression


@contextmanager
def compressing_with(name):
    """Make producers and readers look for isal again. For "zlib", they don't find it."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(sys.modules, "isal", {"isal": isal, "zlib": None}[name])
        compression._isal_zlib.cache_clear()
        try:
            yield
        finally:
            compression._isal_zlib.cache_clear()
