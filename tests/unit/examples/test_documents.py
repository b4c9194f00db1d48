"""The handlers of documents and of the inventory: what they find in a file."""

import hashlib
import json
from decimal import Decimal

import pytest

from claim_check.spec.limits import MIB
from claim_check.testing import run, run_ingest
from claim_check_examples import documents, inventory
from tests.support.demo_code import write_order
from tests.support.foreign_world import ForeignWorld
from tests.support.ingest_world import IngestWorld


@pytest.fixture(autouse=True)
def tables(monkeypatch):
    monkeypatch.setenv(documents.DOCUMENTS_TABLE, "documents")
    monkeypatch.setenv(inventory.INVENTORY_TABLE, "inventory")
    documents._documents.cache_clear()


@pytest.mark.parametrize(
    "content, content_type, detected, rows",
    [
        (b"a,b\n1,2\n", "text/csv", "text/csv", 1),
        (b'\xef\xbb\xbfa,b\r\n1,"two\r\nlines"\r\n\r\n3,4', "Text/CSV; charset=utf-8", "text/csv", 2),
        (b"a;b\r\n1,5;2,5\r\n;\r\n", "text/csv", "text/csv", 1),
        ("a\tb\r\n1\t2\r\n".encode("utf-16"), "text/csv", "text/csv", 1),
        (b"a,b\ncaf\xe9,\n", "text/csv; charset=windows-1252", "text/csv", 1),
        (b"Sales of July,,\r\na,b,c\r\n1,2,3\r\n", "text/csv", "text/csv", 1),
        pytest.param(b"a,b\n1," + b"x" * 140_000, "text/csv", "text/csv", 1, id="long cell"),
        (b"a,b\n1,2\n3\n", "text/csv", "text/csv", 2),
        (b"", "text/csv", "text/csv", 0),
        (b"%PDF-1.7" + b"x" * MIB, "application/pdf", "application/pdf", None),
        (b'\xef\xbb\xbf{"a": 1}', "application/json", "application/json", None),
        (b' {"a": 1}', "application/octet-stream", "application/json", None),
        (b"", "application/octet-stream", "application/octet-stream", None),
    ],
)
def test_the_handler_records_the_size_detected_type_and_row_count_of_a_document(content, content_type, detected, rows):
    (row,) = run(documents.handle, content, content_type=content_type).rows("documents")
    assert (row["size"], row["detectedType"], row.get("rows")) == (len(content), detected, rows)


@pytest.mark.parametrize(
    "content, cause",
    [
        (b"a,b\n\xff,1\n", "line 2 is not valid utf-8"),
        (b'a,b\n"tea,250\nmilk,120\n', "line 2: a quote is not closed"),
        (b"x" * 2 * MIB, "line 1 has more than"),
    ],
    ids=["encoding", "open quote", "endless line"],
)
def test_invalid_csv_is_dead_lettered_with_the_line_and_cause(content, cause):
    document = run(documents.handle, content, content_type="text/csv")
    assert (document.attempts, document.dead_lettered) == (1, "UnreadableFile")
    assert cause in str(document.error)
    ingested = run_ingest(inventory.add, inventory.remove, ("a.csv", content))
    assert (ingested.attempts, ingested.dead_lettered) == (1, "UnreadableObject")
    assert cause in str(ingested.error)


def test_the_total_of_an_order_is_exact():
    order = json.dumps({"items": [{"price": 0.1, "count": 3}, {"price": 2.5, "count": 1}, {"price": 0.1, "count": 1}]})
    (row,) = run(documents.handle, order.encode(), event_type=documents.ORDER_UPLOADED).rows("documents")
    assert row["total"] == Decimal("2.9")


@pytest.mark.slow
def test_a_10_mb_order_is_processed_with_default_settings(tmp_path):
    total = write_order(tmp_path / "order.json")
    (row,) = run(documents.handle, tmp_path / "order.json", event_type=documents.ORDER_UPLOADED).rows("documents")
    assert row["size"] >= 10_000_000
    assert row["total"] == float(total)


def test_the_inventory_example_adds_a_row_on_upload_and_removes_the_row_on_delete():
    world = IngestWorld()
    ingester = world.ingester(inventory.add, inventory.remove)
    assert world.handle(world.bucket.put("a.json", b'{"a": 1}'), ingester=ingester).acknowledged
    assert world.handle(world.bucket.delete("a.json"), ingester=ingester).acknowledged
    added, removed = world.ledger.applied
    assert added.item is not None
    assert (added.item["size"], added.item["detectedType"]) == (8, "application/json")
    assert (removed.action, removed.key) == ("Delete", {"pk": "a.json"})


def test_an_extended_client_payload_is_read_in_full_to_compute_its_hash():
    content = b"%PDF-1.7" + b"x" * 2 * MIB
    world = ForeignWorld()
    world.offload(content=content)
    assert world.deliver(world.consumer(documents.handle)) == []
    assert [write.item["sha256"] for write in world.table.applied] == [hashlib.sha256(content).hexdigest()]
