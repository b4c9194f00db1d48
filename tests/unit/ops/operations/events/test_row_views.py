"""Which fields of an inbox row the CLI shows, and which it hides."""

from __future__ import annotations

import json

import pytest

from claim_check.spec.object_keys import key_hash
from claim_check.testing.clock import START
from claim_check_ops.operations.events.dead_letters import redacted
from claim_check_ops.operations.events.row_views import row_document
from tests.support.status_world import (
    KEY,
    row,
)


@pytest.mark.parametrize(
    "text,shown",
    [
        (None, None),
        ("S3 has no such object", "S3 has no such object"),
        (f"GET {KEY} failed", f"GET key {key_hash(KEY)} failed"),
        ("GET payloads/tenants/t-9/other, twice", "GET (key) twice"),
        ("https://bucket.s3/a?X-Amz-Signature=1 refused", "(URL) refused"),
    ],
    ids=["nothing", "our own words", "its own key", "another key", "an address"],
)
def test_object_keys_and_urls_are_redacted_from_error_messages(text: str | None, shown: str | None) -> None:
    assert redacted(row("FAILED", "a", last_message=text)) == shown


def test_the_json_for_an_inbox_row_omits_the_s3_key_the_fingerprint_and_the_lease_token() -> None:
    one = row("FAILED", "a", last_message=f"no {KEY}", last_code="MissingPayload", redriven=2)
    shown = row_document(one, now=START)
    text = json.dumps(shown)
    assert not [secret for secret in (KEY, one.fingerprint, one.owner) if secret in text]
    assert shown["payloadKeyHash"] == key_hash(KEY)
    assert (shown["state"], shown["overdue"], shown["redriven"]) == ("FAILED", False, 2)
    assert shown["updatedAt"] == "2026-07-06T10:14:30Z"
    assert shown["leaseUntil"] is None
    assert shown["expiresAt"] == "2026-07-07T10:15:30Z"
