"""Producers use isal if they can, and zlib otherwise. An event is the same with either."""

import gzip
import random
import sys
import zlib
from concurrent.futures import ThreadPoolExecutor

import isal
import pytest
from isal import isal_zlib

from claim_check.payloads import PayloadStore
from claim_check.testing import InMemoryObjects
from tests.support.compressors import compressing_with
from tests.support.harness import BUCKET

CONTENT = b"".join(b"%d,customer %d\n" % (number, number * 7919) for number in range(5_000))
FROM_ZLIB = zlib.compress(CONTENT, 3, wbits=31)


def stored(content=CONTENT):
    objects = InMemoryObjects()
    claim = PayloadStore(BUCKET, objects=objects, compression="gzip").put(content)
    return objects.content(BUCKET, claim.key)


@pytest.mark.parametrize("major, minor, levels", [(2, 32, [2]), (3, 0, [2]), (2, 31, []), (None, None, [])])
def test_isal_is_used_only_if_its_c_library_is_new_enough(major, minor, levels, monkeypatch):
    used = []
    create = isal_zlib.compressobj
    monkeypatch.setattr(isal_zlib, "compressobj", lambda level, wbits: used.append(level) or create(level, wbits=wbits))
    monkeypatch.setattr(isal, "ISAL_MAJOR_VERSION", major)
    monkeypatch.setattr(isal, "ISAL_MINOR_VERSION", minor)
    with compressing_with("isal"):
        assert gzip.decompress(stored()) == CONTENT
    assert used == levels


@pytest.mark.parametrize("name", ["isal", "zlib"])
def test_zlib_is_used_only_if_isal_is_missing(name):
    with compressing_with(name):
        assert (stored() == FROM_ZLIB) == (name == "zlib")


@pytest.mark.parametrize("code", ["raise OSError('wrong architecture')", "unrelated = True"])
def test_zlib_is_used_if_isal_is_broken(code, tmp_path, monkeypatch):
    (tmp_path / "isal.py").write_text(code)
    monkeypatch.syspath_prepend(tmp_path)
    with compressing_with("isal"):
        del sys.modules["isal"]
        assert stored() == FROM_ZLIB


@pytest.mark.parametrize("name", ["isal", "zlib"])
def test_threads_can_compress_at_the_same_time(name):
    contents = [random.Random(seed).randbytes(300_000).hex().encode() for seed in range(10)]
    with compressing_with(name), ThreadPoolExecutor(10) as pool:
        assert [gzip.decompress(body) for body in pool.map(stored, contents)] == contents
