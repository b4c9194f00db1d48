"""What producers without this library send: one event in each common format, and a format that needs a decoder."""

import base64
import hashlib

from claim_check import Claim, ForeignMessages
from claim_check.foreign import Decoded, RawMessage
from tests.support.foreign_world import CONTENT, FOREIGN_BUCKET
from tests.support.harness import TENANT

SENDER = ForeignMessages(tenant_id=TENANT, buckets=(f"{FOREIGN_BUCKET}/in/",))
SHA256 = hashlib.sha256(CONTENT).hexdigest()
BINARY = bytes(range(256))
LOCATION = {"bucket": FOREIGN_BUCKET, "key": "in/1"}
SUMMARY = {"contentType": "text/csv", "contentLength": len(CONTENT), "sha256": SHA256}
CLAIM = {**LOCATION, "size": len(CONTENT), "sha256": SHA256, "contentType": "text/csv"}
CLOUD_EVENT = {"specversion": "1.0", "id": "e-1", "source": "/billing", "type": "Billed"}
BUS_EVENT = {"version": "0", "id": "e-1", "source": "billing", "detail-type": "Billed", "time": "2026-07-06T10:15:30Z"}
HAND_WRITTEN = {"v": 1, "eventId": "e-1", "type": "Billed", "claim": CLAIM}

FORMS = {
    "own key": {"messageId": "e-1", "eventType": "Billed", "tenantId": TENANT, "payloadRef": LOCATION | SUMMARY},
    "summary": {
        "idempotencyKey": "e-1",
        "eventType": "Billed",
        "tenantId": TENANT,
        "payloadRef": LOCATION,
        "payloadSummary": SUMMARY,
    },
    "claim": HAND_WRITTEN,
    "CloudEvent": CLOUD_EVENT | {"data": {"total": 1}},
    "CloudEvent with text": CLOUD_EVENT | {"datacontenttype": "text/csv", "data": "tea,1\n"},
    "CloudEvent with bytes": CLOUD_EVENT | {"data_base64": base64.b64encode(BINARY).decode()},
    "CloudEvent with a claim": CLOUD_EVENT | {"data": CLAIM},
    "EventBridge": BUS_EVENT | {"detail": {"total": 1}},
    "EventBridge with a claim": BUS_EVENT | {"id": "of-the-bus", "detail": HAND_WRITTEN},
    "EventBridge with a CloudEvent": BUS_EVENT | {"id": "of-the-bus", "detail": CLOUD_EVENT | {"data": {"total": 1}}},
}
PAYLOADS = dict.fromkeys(FORMS, CONTENT) | {
    "CloudEvent": b'{"total": 1}',
    "CloudEvent with text": b"tea,1\n",
    "CloudEvent with bytes": BINARY,
    "EventBridge": b'{"total": 1}',
    "EventBridge with a CloudEvent": b'{"total": 1}',
}

SHOP_MESSAGE = {"order": "e-1", "shop": TENANT, "file": [FOREIGN_BUCKET, "in/1", len(CONTENT), SHA256]}


def decode_shop(message: RawMessage) -> Decoded | None:
    body = message.json()
    if "order" not in body:
        return None
    bucket, key, size, sha256 = body["file"]
    claim = Claim(bucket=bucket, key=key, content_type="text/csv", content_length=size, sha256=sha256)
    return Decoded(message_id=body["order"], event_type="Billed", tenant_id=body["shop"], payload=claim)
