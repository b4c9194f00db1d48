"""The file names that ``dlq list --reveal`` prints for an ingest."""

import json
from types import SimpleNamespace

from claim_check.messages.delivery import Delivery
from claim_check_ops.operations.dlq.ingests import NotificationInspector
from claim_check_ops.operations.dlq.views import files_of
from claim_check_ops.operations.events.dead_letters import Origins


def test_a_notification_names_its_decoded_key():
    record = {
        "eventVersion": "2.1",
        "eventSource": "aws:s3",
        "eventName": "ObjectCreated:Put",
        "eventTime": "2026-07-06T10:00:00.000Z",
        "s3": {
            "bucket": {"name": "files"},
            "object": {"key": "in/Q1+2026.csv", "size": 1, "eTag": "a", "sequencer": "01"},
        },
    }
    delivery = Delivery(sqs_message_id="1", receipt_handle="", body=json.dumps({"Records": [record]}))
    settings = SimpleNamespace(bucket="files")
    (message,) = NotificationInspector(settings, Origins(own="queue")).read([delivery], source="queue")
    assert files_of(settings, message) == ["s3://files/in/Q1 2026.csv"]
