"""Dead letters about a bucket's files, as a listing, a redrive, and an erasure see them."""

import json
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from claim_check import ForeignMessages
from claim_check.drops.notifications import claim_of, event_of
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope_codec import encode
from claim_check.spec.limits import DAY_SECONDS
from claim_check_ops.cli.dlq.listing import group_lines
from claim_check_ops.operations.dlq.groups import Groups
from claim_check_ops.operations.dlq.ingests import NotificationInspector
from claim_check_ops.operations.dlq.views import files_of
from claim_check_ops.operations.erase.messages import erase_messages
from claim_check_ops.operations.erase.report import ErasureReport
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.operations.events.source_queues import Origins
from tests.support.dlq_world import DlqWorld, broken
from tests.support.drop_world import DROPS, LOCATIONS, DropWorld, keep_file, notification
from tests.support.harness import Sent


class _World(DropWorld, DlqWorld):
    __init__ = DlqWorld.__init__

    def dlq(self, **options):
        dlq = super().dlq(**options)
        return replace(dlq, settings=replace(dlq.settings, load_from=LOCATIONS))


@pytest.fixture
def world():
    return _World()


def test_an_uploaded_file_is_redriven_even_if_the_consumer_has_a_custom_decoder(world):
    world.foreign = ForeignMessages(tenant_id="t-1", decode="not_installed:decode")
    world.receive(notification(world.drop("acme/a")), handler=broken, max_attempts=1)
    (message,) = world.dlq().sample().messages
    assert (message.tenant_id, message.event_type, message.row.state) == ("acme", "FileDropped", "DEAD_LETTERED")
    assert world.redrive_with(keep_file).outcomes() == {"completed": 1}


def test_a_dead_lettered_backfill_of_an_old_file_can_be_redriven(world):
    dropped = world.drop("acme/history")["s3"]["object"]
    world.clock.advance(400 * DAY_SECONDS)
    claim = claim_of(bucket=DROPS, key="acme/history", version_id=None, etag=dropped["eTag"], size=dropped["size"])
    event = event_of(claim, LOCATIONS, dropped_at=None, published_at=datetime.fromtimestamp(world.clock.now(), UTC))
    world.receive(encode(event), handler=broken, max_attempts=1)
    assert world.redrive_with(keep_file).outcomes() == {"completed": 1}


def test_redriving_a_notification_of_several_files_loads_each_file_once(world):
    first, second = world.drop("acme/first"), world.drop("globex/second.csv")
    world.receive(notification(first))
    world.moved_by_sqs(Sent(None, world.send_body(notification(first, second))))
    assert [message.reason for message in world.dlq().sample().messages] == ["Untraced"]

    report = ErasureReport(tenant_id="initech", dry_run=False)
    assert sum(erase_messages([world.dlq()], Selection(tenants=["initech"]), report, left_to_others=[])) == 0
    assert "cannot be decoded here" in report.not_deleted[0]

    world.redrive_with(keep_file, canary_seconds=30)
    assert [key for key, _ in world.loaded()] == ["acme/first", "globex/second.csv"]


def test_a_rejected_file_outside_every_location_does_not_fail_an_erasure(world):
    world.receive(notification(world.drop("elsewhere/a")))
    report = ErasureReport(tenant_id="acme", dry_run=False)
    assert sum(erase_messages([world.dlq()], Selection(tenants=["acme"]), report, left_to_others=[])) == 0
    assert (len(world.dead_ids()), report.not_deleted) == (1, [])


@pytest.mark.parametrize("count", [10, 11])
def test_list_reveals_at_most_ten_file_names_for_each_group(world, count):
    for number in range(count):
        world.receive(notification(world.drop(f"acme/{number}")), handler=broken, max_attempts=1)
    groups = Groups(world.dlq(), reveal=True)
    for message in world.dlq().sample().messages * 2:
        groups.add(message)
    (group,) = groups.checked(lambda *_: "")
    printed = "\n".join(group_lines(group))
    assert (printed.count(f"File: s3://{DROPS}/acme/"), "more files" in printed) == (10, count > 10)


# --- An ingest's notifications ----------------------------------------------------------------------------------------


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
