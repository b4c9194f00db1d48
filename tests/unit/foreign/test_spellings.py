"""Other producers' common field spellings are accepted, and errors use the message's own spelling."""

import gzip
import hashlib
import json
from dataclasses import replace
from datetime import UTC, datetime
from enum import Enum

import pytest

from claim_check.foreign import Decoded, spellings
from tests.support.dlq_world import DlqWorld
from tests.support.foreign_world import CONTENT, FOREIGN_BUCKET, text
from tests.support.harness import TENANT
from tests.support.other_producers import BUS_EVENT, CLAIM, CLOUD_EVENT, HAND_WRITTEN, SENDER, SHA256

MOMENT = datetime(2026, 3, 4, 9, 15, 30, tzinfo=UTC)


class Consumer(DlqWorld):
    """A consumer that keeps its messages and their payloads."""

    def __init__(self, *, stored=CONTENT, foreign=SENDER):
        super().__init__()
        self.foreign = foreign
        self.messages = []
        self.payloads = []
        self.objects._write(FOREIGN_BUCKET, "in/1", stored, "binary/octet-stream", {})

    def consumer(self, handler=None, **options):
        return super().consumer(handler or self.handle, foreign=self.foreign, **options)

    def handle(self, message, _tx):
        self.payloads.append(message.read())
        self.messages.append(message)

    def take(self, document, **attributes):
        """Deliver a message; returns the texts of the errors."""
        self.send_body(json.dumps(document), attributes=attributes)
        self.settle()
        return [row.last_message for row in self.table.rows.values() if row.last_message]


@pytest.mark.parametrize(
    "time",
    [
        "2026-03-04T10:15:30+01:00[Europe/Paris]",
        "2026-03-04T09:15:30Z[UTC][u-ca=iso8601]",
        "2026-03-04 10:15:30 +0100 CET",
        "2026-03-04 10:15:30.000 +0100 CET m=+0.002",
        "2026-03-04 09:15:30 UTC",
        "20260304T091530Z",
        1772615730,
        1772615730.0,
        1772615730000,
        "1772615730000",
        1772615730000000000,
    ],
)
@pytest.mark.parametrize("document, name", [(CLOUD_EVENT, "time"), (HAND_WRITTEN, "occurredAt")])
def test_common_timestamp_formats_are_accepted(document, name, time):
    world = Consumer()
    assert world.take(document | {name: time}) == []
    assert world.messages[0].occurred_at == MOMENT


@pytest.mark.parametrize("document, name", [(CLOUD_EVENT, "time"), (HAND_WRITTEN, "occurredAt")])
def test_a_time_full_of_brackets_is_rejected(document, name):
    (error,) = Consumer().take(document | {name: "Z[" * 40_000})
    assert error.startswith(f"{name}: expected 1 to 1024 characters")


def test_a_zone_name_is_sought_only_at_the_first_bracket():
    """Trying each bracket takes quadratic time."""
    assert spellings.time("1Z[a]1Z[b]") == "1Z[a]1Z[b]"


@pytest.mark.parametrize("version", ["2", "2.0", "v2", 2.0])
def test_common_version_formats_are_accepted(version):
    world = Consumer()
    world.take(HAND_WRITTEN | {"eventVersion": version})
    assert world.messages[0].event_version == 2


@pytest.mark.parametrize(
    "document, attributes",
    [
        (HAND_WRITTEN | {"type": "Export Ready"}, {}),
        (BUS_EVENT | {"detail": HAND_WRITTEN | {"eventType": "Export:Ready"}}, {}),
        ({"id": 1, "claim": CLAIM | {"sha256": f"sha256:{SHA256}"}}, {"eventType": text("Export/Ready")}),
    ],
)
def test_separators_in_event_types_become_hyphens(document, attributes):
    world = Consumer()
    world.take(document, **attributes)
    assert world.messages[0].event_type == "Export-Ready"


@pytest.mark.parametrize(
    "document, name",
    [
        (CLOUD_EVENT | {"time": "yesterday"}, "time"),
        (CLOUD_EVENT | {"time": 2026030409}, "time"),
        (CLOUD_EVENT | {"tenantid": "a b"}, "tenantid"),
        (CLOUD_EVENT | {"id": "x" * 2000}, "id"),
        (CLOUD_EVENT | {"data": CLAIM | {"size": -1}}, "data.size"),
        (BUS_EVENT | {"detail-type": "x" * 200, "detail": {}}, "detail-type"),
        (BUS_EVENT | {"detail": CLOUD_EVENT | {"time": "now"}}, "detail.time"),
        (BUS_EVENT | {"detail": HAND_WRITTEN | {"tenant_id": "a b"}}, "detail.tenant_id"),
        (BUS_EVENT | {"detail": HAND_WRITTEN | {"eventType": "stock+"}}, "detail.eventType"),
        (HAND_WRITTEN | {"event_version": "1.5"}, "event_version"),
        (HAND_WRITTEN | {"eventId": ["e-1"]}, "eventId"),
        (HAND_WRITTEN | {"type": 7}, "type"),
        (HAND_WRITTEN | {"type": "stock+"}, "type"),  # it must not become stock-
        (HAND_WRITTEN | {"claim": CLAIM | {"sha256": "abc"}}, "claim.sha256"),
        (HAND_WRITTEN | {"claim": CLAIM | {"sha256": 7}}, "claim.sha256"),
        (HAND_WRITTEN | {"claim": CLAIM | {"size": "large"}}, "claim.size"),
        (HAND_WRITTEN | {"claim": CLAIM | {"bucket": "another"}}, "claim.bucket"),
        (HAND_WRITTEN | {"claim": CLAIM | {"key": "out/1"}}, "claim.key"),
    ],
)
def test_an_error_uses_the_messages_own_field_name_and_suggests_a_fix(document, name):
    (error,) = Consumer().take(document)
    assert error.startswith(f"{name}: ")
    assert "Fix: " in error


@pytest.mark.parametrize("said", [{"compression": "gzip"}, {"compression": "GZIP"}, {"content_encoding": "gzip"}])
def test_a_gzipped_foreign_payload_is_verified_and_can_be_redriven_and_rerun(said):
    world = Consumer(stored=gzip.compress(CONTENT))
    world.send_body(json.dumps(HAND_WRITTEN | {"claim": CLAIM | said}))
    world.die()
    assert world.redrive_with(world.handle).outcomes() == {"completed": 1}
    (row,) = world.table.rows.values()
    world.inbox().rerun(row)
    world.take(json.loads(row.kept_message.rebuilt_body))
    assert world.payloads == [CONTENT] * 2


def test_gzipped_content_that_does_not_match_its_claim_is_rejected():
    world = Consumer(stored=gzip.compress(CONTENT[::-1]))
    (error,) = world.take(HAND_WRITTEN | {"claim": CLAIM | {"compression": "gzip"}})
    assert "SHA-256" in error


def test_the_payload_stays_gzipped_when_the_claim_has_the_size_and_hash_of_the_gzipped_bytes():
    stored = gzip.compress(CONTENT)
    world = Consumer(stored=stored)
    said = {"compression": "gzip", "size": len(stored), "sha256": hashlib.sha256(stored).hexdigest()}
    world.take(HAND_WRITTEN | {"claim": CLAIM | said})
    assert world.payloads == [stored]


def test_a_size_mismatch_error_suggests_declaring_gzip():
    (error,) = Consumer(stored=gzip.compress(CONTENT)).take(HAND_WRITTEN)
    assert '"compression": "gzip"' in error


QUOTED = CLOUD_EVENT | {"data": json.dumps(CLAIM | {"tenantId": "acme"})}


def test_a_claim_sent_as_a_json_string_is_fetched_and_gets_a_backward_compatible_fingerprint():
    world = Consumer()
    world.take(QUOTED)
    (row,) = world.table.rows.values()
    as_payload = hashlib.sha256(json.dumps(QUOTED["data"]).encode()).hexdigest()
    assert (row.tenant_id, row.fingerprint) == (TENANT, f"{as_payload}:Billed:1")
    world.inbox().rerun(row)
    assert world.take(json.loads(row.kept_message.rebuilt_body)) == []
    assert world.payloads == [CONTENT] * 2


def test_the_tenant_is_read_from_a_json_encoded_claim_when_no_tenant_is_configured():
    world = Consumer(foreign=replace(SENDER, tenant_id=None, any_tenant=True))
    world.take(QUOTED)
    assert world.messages[0].tenant_id == "acme"


@pytest.mark.parametrize("changed, text", [({"bucket": "another"}, "foreign buckets"), ({"size": None}, "no size")])
def test_an_unusable_claim_sent_as_a_json_string_is_dead_lettered(changed, text):
    world = Consumer()
    (error,) = world.take(CLOUD_EVENT | {"data": json.dumps(CLAIM | changed)})
    assert text in error
    assert world.payloads == []


@pytest.mark.parametrize("other", ["_id", "__type"])
def test_a_field_such_as_mongodbs_id_may_not_hide_the_documented_one(other):
    world = Consumer()
    claim = {"id": "e-1", "type": "Printed", "tenantId": TENANT, "claim": CLAIM}
    (error,) = world.take(claim | {other: "65f0c2"})
    assert "with another value" in error
    world.take({other: "65f0c2"} | claim)
    assert [(message.message_id, message.event_type) for message in world.messages] == [("e-1", "Printed")]


@pytest.mark.parametrize("spelled", [None, "acme", "Tenant.ACME"])
def test_a_decoders_enum_stands_for_its_value_and_an_older_inbox_key_still_counts(spelled):
    def deliver(tenant):
        world.send_body("hello")
        decoded = Decoded(message_id="e-1", payload="{}", event_type="Printed", tenant_id=tenant)
        assert world.deliver(world.consumer(decoder=lambda _: decoded)) == []

    world = Consumer()
    if spelled:
        deliver(spelled)
    deliver(Enum("Tenant", {"ACME": "acme"}, type=str).ACME)
    assert [f"{message.tenant_id}" for message in world.messages] == [spelled or "acme"]
    assert [key.split("#")[1] for key in world.table.rows] == [spelled or "acme"]
