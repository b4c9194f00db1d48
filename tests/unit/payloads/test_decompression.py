"""isal and zlib accept and reject the same objects, wherever a read ends."""

import gzip
import io
import random
import tracemalloc
from contextlib import nullcontext
from functools import partial
from unittest.mock import Mock

import pytest
from isal import isal_zlib

from claim_check import Claim, PayloadStore
from claim_check.errors import ChecksumMismatch
from claim_check.payloads.decompression import payload_body
from claim_check.payloads.objects import OpenedObject, StoredObject
from claim_check.spec.limits import KIB, MIB
from claim_check.testing import InMemoryObjects
from tests.support.compressors import compressing_with_zlib

pytestmark = pytest.mark.partly_slow(keep_every=5)

CONTENT = b"".join(b"%d,tea\n" % number for number in range(100))
GZIP = gzip.compress(CONTENT, mtime=0)
NETWORK_PIECES = [*range(1, 30), MIB]


@pytest.fixture(autouse=True, params=["isal", "zlib"])
def library(request, monkeypatch):
    if request.param == "zlib":  # as for another producer's object
        monkeypatch.setattr("claim_check.payloads.decompression._OWN_HEADER", b"another header")
    return request.param


@pytest.fixture
def isal_decompressor(monkeypatch):
    monkeypatch.setattr(isal_zlib, "decompressobj", Mock(wraps=isal_zlib.decompressobj))
    return isal_zlib.decompressobj


class Connection(io.BytesIO):
    def __init__(self, stored, piece_bytes):
        super().__init__(stored)
        self.piece_bytes = piece_bytes

    def read(self, size):
        return super().read(min(size, self.piece_bytes))


def pieces_of(stored, *, length=None, network_bytes=MIB, read_bytes=MIB):
    length = length or len(CONTENT)
    info = StoredObject(
        content_length=len(stored), metadata={"compression": "gzip", "uncompressed-length": str(length)}
    )
    body = payload_body(OpenedObject(info, Connection(stored, network_bytes)), length)
    return iter(partial(body.read, read_bytes), b"")


@pytest.mark.parametrize("writer", [nullcontext, compressing_with_zlib])
def test_isal_reads_this_librarys_objects(writer, library, isal_decompressor):
    store = PayloadStore("bucket", objects=InMemoryObjects(), compression="gzip")
    with writer():
        claim = store.put(CONTENT)
    with store.open(claim) as stream:
        assert stream.read() == CONTENT
    assert isal_decompressor.called == (library == "isal")


def test_zlib_reads_an_object_without_this_librarys_metadata(isal_decompressor):
    claim = Mock(Claim, compression="gzip", content_length=len(CONTENT))
    body = payload_body(OpenedObject(StoredObject(content_length=len(GZIP)), io.BytesIO(GZIP)), len(CONTENT), claim)
    assert body.read(MIB) == CONTENT
    assert not isal_decompressor.called


@pytest.mark.parametrize("read_bytes", [1, len(CONTENT), MIB])
@pytest.mark.parametrize(
    "stored",
    [GZIP, GZIP[:3] + b"\x18" + GZIP[4:10] + b"july.csv\0a comment\0" + GZIP[10:]],
    ids=["plain header", "name and comment"],
)
def test_a_valid_object_is_read_in_pieces_of_any_size(stored, read_bytes):
    for network_bytes in NETWORK_PIECES:
        assert b"".join(pieces_of(stored, network_bytes=network_bytes, read_bytes=read_bytes)) == CONTENT


DAMAGED = {
    "empty": (b"", "ends before"),
    "cut in the data": (GZIP[:100], "ends before"),
    "cut in the trailer": (GZIP[:-1], "ends before"),
    "trailing byte": (GZIP + b"\0", "more bytes"),
    "second member": (GZIP * 2, "more bytes"),
    "reserved flag": (GZIP[:3] + b"\x80" + GZIP[4:], "not valid"),
    "reserved block type": (GZIP[:10] + b"\x07" + GZIP[11:], "not valid"),
    "wrong CRC": (GZIP[:-8] + bytes(4) + GZIP[-4:], "not valid"),
    "wrong size": (GZIP[:-4] + bytes(4), "not valid"),
}


@pytest.mark.parametrize("read_bytes", [1, len(CONTENT), MIB])
@pytest.mark.parametrize("stored, reason", DAMAGED.values(), ids=DAMAGED)
def test_a_damaged_object_is_rejected_in_pieces_of_any_size(stored, reason, read_bytes):
    for network_bytes in NETWORK_PIECES:
        with pytest.raises(ChecksumMismatch, match=reason):
            list(pieces_of(stored, network_bytes=network_bytes, read_bytes=read_bytes))


def test_a_large_read_returns_a_large_piece():
    content = random.Random(0).randbytes(MIB // 2).hex().encode()
    assert len(next(pieces_of(gzip.compress(content, 1), length=MIB))) > 256 * KIB


def test_memory_is_bounded_at_the_highest_compression_ratio():
    pieces = pieces_of(gzip.compress(bytes(32 * MIB)), length=32 * MIB)
    tracemalloc.start()
    try:
        assert sum(map(len, pieces)) == 32 * MIB
        assert tracemalloc.get_traced_memory()[1] < 4 * MIB
    finally:
        tracemalloc.stop()
