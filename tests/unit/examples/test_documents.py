"""The example handlers, which people copy: what they find in a file, and that no file takes all memory."""

from __future__ import annotations

import csv
import io
import itertools
from typing import TYPE_CHECKING

import pytest

from claim_check.limits import MIB
from claim_check.testing import run
from claim_check_examples import documents, inventory
from claim_check_examples.file_facts import examine
from tests.ingest_world import IngestWorld

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer


class Endless(io.RawIOBase):
    """A file that repeats itself; whoever reads more than 16 MiB holds too much of it."""

    def __init__(self, text: bytes) -> None:
        """Repeat a text."""
        self._bytes = itertools.cycle(text)
        self._read = 0

    def readable(self) -> bool:
        """Say so."""
        return True

    def readinto(self, buffer: WriteableBuffer, /) -> int:
        """Fill the buffer."""
        view = memoryview(buffer).cast("B")
        self._read += len(view)
        assert self._read <= 16 * MIB, "it reads on and on"
        view[:] = bytes(itertools.islice(self._bytes, len(view)))
        return len(view)


@pytest.mark.parametrize("text", [b"x", b"a,", b'"a\n"', b'"a\n",'], ids=["field", "line", "quotes", "record"])
def test_a_csv_whose_record_never_ends_is_refused(text: bytes) -> None:
    with pytest.raises(csv.Error):
        examine(Endless(text), content_type="text/csv")


@pytest.mark.parametrize(
    "content, content_type, detected, rows",
    [
        (b"a,b\n1,2\n", "text/csv", "text/csv", 1),
        (b'\xef\xbb\xbfa,b\r\n1,"two\r\nlines"\r\n\r\n3,4', "Text/CSV; charset=utf-8", "text/csv", 2),
        (b"", "text/csv", "text/csv", 0),
        (b"%PDF-1.7" + b"x" * MIB, "application/pdf", "application/pdf", None),
        (b' {"a": 1}', "application/octet-stream", "application/json", None),
        (b"", "application/octet-stream", "application/octet-stream", None),
    ],
)
def test_the_row_of_a_document(
    monkeypatch: pytest.MonkeyPatch, content: bytes, content_type: str, detected: str, rows: int | None
) -> None:
    monkeypatch.setenv(documents.DOCUMENTS_TABLE, "documents")
    documents._documents.cache_clear()
    (row,) = run(documents.handle, content, content_type=content_type).rows("documents")
    assert (row["size"], row["detectedType"], row.get("rows")) == (len(content), detected, rows)


@pytest.mark.parametrize("content", [b"a,b\n\xff,1\n", b"x" * 2 * MIB])
def test_what_is_no_csv_is_dead_lettered(content: bytes) -> None:
    result = run(documents.handle, content, content_type="text/csv")
    assert (result.attempts, result.dead_lettered) == (1, documents.UnreadableFile.code)


def test_the_row_of_an_object(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(inventory.INVENTORY_TABLE, "inventory")
    world = IngestWorld()
    ingester = world.ingester(inventory.add, inventory.remove)
    assert world.handle(world.bucket.put("a.json", b'{"a": 1}'), ingester=ingester).acknowledged
    assert world.handle(world.bucket.delete("a.json"), ingester=ingester).acknowledged
    added, removed = world.ledger.applied
    assert added.item is not None
    assert (added.item["size"], added.item["detectedType"]) == (8, "application/json")
    assert (removed.action, removed.key) == ("Delete", {"pk": "a.json"})
