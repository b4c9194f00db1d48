"""Plain JSON from an existing producer is identified by the field that ``id_field`` names."""

import json

import pytest

from claim_check import ForeignMessages, InvalidEvent, InvalidSetting, Table
from claim_check.foreign import Decoded
from claim_check.testing import run, run_batch

ORDERS = Table("orders", partition_key="pk")
FOREIGN = ForeignMessages(id_field="orderId", tenant_id="acme", event_type="OrderPlaced")


def store(message, tx):
    tx.put(ORDERS, {"pk": f"{message.tenant_id}#{message.message_id}", "order": message.json()})


def decode(message):
    return Decoded(message_id="decoded", payload=message.body)


def test_duplicates_are_skipped_and_other_content_is_a_conflict():
    order = {"orderId": 0, "total": 12}
    other_tenant = {"orderId": 0, "tenantId": "globex"}
    bodies = [order, "\ufeff" + json.dumps(order), {"orderId": "0", "total": 13}, other_tenant]
    result = run_batch(store, bodies, foreign=FOREIGN)
    assert result.rows("orders") == [{"pk": "acme#0", "order": order}, {"pk": "globex#0", "order": other_tenant}]
    assert (result.attempts, result.dead_letters) == (2, {"body-3": "Conflict"})


def test_the_id_field_is_the_only_argument_that_a_plain_body_needs():
    order = {"orderId": "o-1", "total": 5}
    named = order | {"tenantId": "acme", "eventType": "Paid"}
    seen = []
    result = run_batch(
        lambda message: seen.append((message.tenant_id, message.event_type, message.json())),
        [order, order, named],
        foreign=ForeignMessages(id_field="orderId"),
    )
    assert (seen, result.dead_letters) == ([("default", "Message", order), ("acme", "Paid", named)], {})


def test_other_formats_beside_plain_json_still_need_a_tenant():
    event = {"specversion": "1.0", "id": "1", "source": "shop", "type": "Paid", "data": {}}
    result = run(store, event, foreign=ForeignMessages(id_field="orderId", detect_formats=True))
    assert result.dead_letters == {"body-1": "InvalidEnvelope"}


def test_a_body_from_sns_is_the_same_event():
    body = '{"orderId": "o-1"}'
    notification = {"Type": "Notification", "TopicArn": "arn", "MessageId": "m", "Message": body}
    result = run_batch(store, [notification, body.encode()], foreign=FOREIGN)
    assert (result.attempts, result.dead_letters) == (1, {})


@pytest.mark.parametrize(
    "body",
    [{"id": 1}, [1], "text", *({"orderId": one} for one in (None, "", " ", True, 1.5, [1], {"a": 1}, "x" * 2000))],
)
def test_a_body_without_a_usable_id_is_dead_lettered_with_the_name_of_the_field(body, capsys):
    result = run(store, body, foreign=FOREIGN)
    assert (result.attempts, result.dead_letters) == (0, {"body-1": "InvalidEnvelope"})
    assert "orderId" in capsys.readouterr().err


def test_a_decoder_comes_first():
    foreign = ForeignMessages(id_field="orderId", tenant_id="acme", event_type="E", decode=f"{__name__}:decode")
    assert run(store, {"orderId": 1}, foreign=foreign).rows("orders")[0]["pk"] == "acme#decoded"


def test_without_foreign_a_dict_is_the_payload_of_an_event():
    assert run(store, {"a": 1}, tenant_id="t").rows("orders") == [{"pk": "t#event-1", "order": {"a": 1}}]
    with pytest.raises(InvalidEvent, match="pass foreign="):
        run_batch(store, [{"a": 1}])


def test_a_raw_body_takes_no_fields_of_an_event():
    with pytest.raises(InvalidSetting, match="no Event fields"):
        run(store, {"orderId": 1}, foreign=FOREIGN, tenant_id="globex")
