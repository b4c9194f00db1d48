"""How an ID is matched to inbox rows."""

from __future__ import annotations

from dataclasses import replace

from claim_check.inbox import InboxRow
from claim_check.inbox.rows import REPLACING
from claim_check_ops.operations.events.lookup import find, find_completed
from tests.support.status_world import (
    reader,
    row,
)


def found(identity: str, *rows: InboxRow, tenant: str | None = None) -> list[str | None]:
    return [one.message_id or one.key for one in find(reader(*rows), identity, consumer="documents", tenant=tenant)]


DEAD_LETTERED = InboxRow(key="dead-letter#sqs-9", state="DEAD_LETTERED", consumer="documents", sqs_message_id="sqs-9")


def test_an_event_is_found_by_its_id_row_key_or_sqs_message_id() -> None:
    rows = (row("COMPLETED", "a"), row("FAILED", "b"), DEAD_LETTERED)
    assert found("a", *rows, tenant="t-1") == ["a"]
    assert found("a", row("COMPLETED", "upload:a"), tenant="t-1") == ["upload:a"], "a direct upload"
    assert found(rows[0].key, *rows) == ["a"]
    assert found("b", *rows) == ["b"]
    assert found("sqs-b", *rows) == ["b"]
    assert found("sqs-9", *rows) == ["dead-letter#sqs-9"]
    assert found("dead-letter#sqs-9", *rows) == ["dead-letter#sqs-9"]


def test_an_event_is_found_by_its_id_or_its_custom_idempotency_key() -> None:
    own = replace(row("FAILED", "doc:1:v2"), message_id="m-7")
    assert found("doc:1:v2", own, tenant="t-1") == found("m-7", own) == found("m-7", own, tenant="t-1") == ["m-7"]


def test_another_tenants_event_is_not_found() -> None:
    assert found(row("FAILED", "a").key, row("FAILED", "a"), tenant="t-2") == []
    assert found("a", row("FAILED", "a"), tenant="t-2") == []
    assert found("a", row("COMPLETED", "a")) == []


def test_an_inbox_search_omits_the_helper_row_that_maps_a_file_name_to_an_event() -> None:
    event = row("COMPLETED", "upload")
    link = replace(row("COMPLETED", "name"), owner=REPLACING, message_id="upload")
    assert find_completed(reader(event, link), "upload", consumer="documents", tenant=None) == [event]
    assert found("name", event, link, tenant="t-1") == []


def test_find_does_not_scan_if_the_key_lookup_succeeds() -> None:
    inbox = reader(row("COMPLETED", "a"))
    find(inbox, "a", consumer="documents", tenant="t-1")
    assert inbox.faults.calls == ["get_rows"]
