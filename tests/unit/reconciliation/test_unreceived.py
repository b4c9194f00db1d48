"""Which payloads belong to events that no inbox knows."""

from unittest.mock import Mock

import pytest

from claim_check.errors import AccessDenied
from tests.support.reconciliation_world import HOUR, ReconciliationFakes, key_of


@pytest.mark.parametrize("state", ["SENT", "PENDING", "FAILED", "DISCARDED"])
def test_outbox_event_is_reported_as_unreceived_only_if_its_row_is_marked_sent(state):
    world = ReconciliationFakes()
    key = world.put("a")
    world.put("a", key=key_of("a", content="rolled back"))
    world.staged("a", state)
    assert [payload.key for payload in world.reconciliation()._unreceived()] == ([key] if state == "SENT" else [])


def test_recently_republished_event_is_not_reported_as_unreceived():
    world = ReconciliationFakes()
    world.put("a")
    world.put("a", key=key_of("a", generation=1), age=HOUR)
    assert world.reconciliation()._unreceived() == []


def test_payload_is_reported_as_unreceived_even_if_s3_denies_head_object(monkeypatch):
    world = ReconciliationFakes()
    key = world.put("a")
    monkeypatch.setattr(world.objects, "head", Mock(side_effect=AccessDenied("denied")))
    assert [(payload.key, payload.message_id) for payload in world.reconciliation()._unreceived()] == [(key, None)]
