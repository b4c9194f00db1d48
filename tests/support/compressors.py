"""Compresses payloads with zlib, as release 0.21 and producers in other languages may."""

import zlib
from contextlib import contextmanager

import pytest
from isal import isal_zlib


@contextmanager
def compressing_with_zlib():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(isal_zlib, "compressobj", lambda _level, wbits: zlib.compressobj(3, wbits=wbits))
        yield
