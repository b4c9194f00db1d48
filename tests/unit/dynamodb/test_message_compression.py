"""Kept messages are compressed in DynamoDB where that can save a write unit."""

import hashlib
import json
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claim_check.dynamodb import message_compression
from claim_check.dynamodb.inbox import inbox_item, inbox_row
from claim_check.dynamodb.items import item_size
from claim_check.dynamodb.message_compression import DICTIONARY
from claim_check.inbox import KEPT_MESSAGE_BYTES, SKIPPED
from claim_check.messages.envelope_codec import decode
from tests.support.benchmark_code import order_json
from tests.support.harness import Fakes


def completed(payload, *, inline=True):
    world = Fakes()
    sent = world.send(world.envelope(payload, inline=inline))
    world.settle(lambda: world.consumer(lambda _message, _tx: None))
    return world.row(sent), sent.envelope


ROW, _ = completed(order_json(1000, 0))


@pytest.mark.parametrize("seed", range(5))
def test_a_one_kilobyte_order_compresses_into_one_write_unit(seed):
    row, envelope = completed(order_json(1000, seed))
    item = inbox_item(row)
    assert item_size(item) <= 1024 < len(row.message)
    assert inbox_row(item) == row
    assert decode(inbox_row(item).kept_message.rebuilt_body) == envelope


@pytest.mark.parametrize("payload,inline", [(order_json(5000, 0), False), (b'{"id":1}', True)], ids=["claim", "small"])
def test_a_row_that_fits_in_one_write_unit_is_not_compressed(payload, inline):
    row, _ = completed(payload, inline=inline)
    assert inbox_item(row)["message"] == row.message


@given(
    st.text(st.characters(codec="utf-8"), max_size=200), st.integers(1, 20), st.sampled_from(["COMPLETED", "FAILED"])
)
def test_any_message_round_trips_and_never_grows(text, repeats, state):
    row = replace(ROW, state=state, message=json.dumps({"text": text * repeats}, ensure_ascii=False))
    item = inbox_item(row)
    assert inbox_row(item) == row
    assert len(item["message"].encode()) <= len(row.message.encode())
    assert "\0" not in item["message"]
    assert "leaseUntil" in item or state == "COMPLETED", "guards compare it"
    assert message_compression._size_at_most(item) >= item_size(item)


def test_a_message_of_the_maximum_length_round_trips():
    row = replace(ROW, message="{" + "a" * (KEPT_MESSAGE_BYTES - 1))
    assert len(inbox_item(row)["message"]) < 100
    assert inbox_row(inbox_item(row)) == row


@pytest.mark.parametrize("damage", [lambda text: text[:-8], lambda text: text + "é", lambda text: "z2" + text[2:]])
def test_reading_and_rewriting_an_inbox_row_leaves_a_corrupt_stored_message_unchanged(damage):
    item = inbox_item(ROW)
    item["message"] = damage(item["message"])
    row = inbox_row(item)
    assert (row.state, row.kept_message.rebuilt_body, inbox_item(row)["message"]) == ("COMPLETED", "", item["message"])
    assert "cannot read" in row.kept_message.why_unreadable


def test_the_format_of_stored_messages_never_changes():
    assert hashlib.sha256(DICTIONARY).hexdigest() == "0fd69a8e3391ff2810cc09256ee6792fda9fcc4a283886a3d990a88496203155"
    stored = "z1Ci\x1aC+\x15,\x0cj\x01\x01\x01\x01\x01o\x80"
    assert message_compression.with_plain_message({"message": stored}) == {"message": '{"v":1,"eventVersion":1,"é":0}'}


@pytest.mark.parametrize(
    "changes,reason",
    [
        ({"fingerprint": "unverified-9:Type:1"}, "its payload was not verified"),
        ({"payload_bytes": 3000}, "its message has more than 2 KiB"),
        ({"last_code": SKIPPED}, "it was skipped"),
        ({"payload_bytes": 3000, "payload_key": "key"}, "its consumer had keep_messages=False"),
    ],
)
def test_why_not_kept_explains_why_a_row_has_no_message(changes, reason):
    assert replace(ROW, message=None, **changes).kept_message.why_unreadable.startswith(reason)
