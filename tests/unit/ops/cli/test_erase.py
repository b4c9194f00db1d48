"""What ``erase`` deletes, what it reports, and what it keeps for others."""

from dataclasses import replace

import pytest

from claim_check.inbox import ERASED
from claim_check.settings import ForeignMessages
from claim_check.spec.object_keys import object_key, tenant_prefix
from claim_check_ops.operations.erase.erasure import Owner, needed_payloads
from claim_check_ops.operations.erase.messages import erase_messages
from claim_check_ops.operations.erase.report import ErasureReport, note_payload, payloads_left, senders_locations
from claim_check_ops.operations.events.selection import Selection
from tests.support.dlq_world import DAY, DlqWorld
from tests.support.drop_world import DROPS, LOCATIONS
from tests.support.harness import BUCKET, CONSUMER, TENANT
from tests.support.outbox_rows import row_of


@pytest.fixture
def world():
    return DlqWorld()


def erase(world, tenant, ids=()):
    report = ErasureReport(tenant_id=tenant, dry_run=False)
    counts = erase_messages([world.dlq()], Selection(tenants=[tenant], ids=ids), report, left_to_others=[])
    return sum(counts), report.not_deleted


@pytest.mark.parametrize(
    "body, tenant, ids, deleted, reported",
    [
        ("for acme.", None, [], 0, 1),
        ("acme.eu acme-2 acme2 my-acme my.acme", None, [], 0, 0),
        ("for acme", "acme", [], 1, 0),
        ("for acme", "globex", [], 0, 0),
        ("for acme", "acme", ["o-1"], 0, 0),
        ("order o-1", "acme", ["o-1"], 0, 1),
        ("order o-1", "globex", ["o-1"], 0, 0),
        ("order o-12", None, ["o-1"], 0, 0),
    ],
)
def test_an_invalid_message_is_deleted_only_if_it_certainly_matches(world, *, body, tenant, ids, deleted, reported):
    world.put_dead(body, **({"tenantId": tenant} if tenant else {}))
    count, lines = erase(world, "acme", ids)
    assert (count, len(lines), len(world.dead_ids())) == (deleted, reported, 1 - deleted)


def test_a_tenant_attribute_is_not_enough_if_a_decoder_chooses_the_tenant(world):
    world.foreign = ForeignMessages(decode="decoders:decode", allow_unverified=True)
    identity = world.put_dead("text", tenantId="acme")
    count, (line,) = erase(world, "acme")
    assert (count, world.dead_ids(), f"dlq delete --id {identity}" in line) == (0, [identity], True)


@pytest.mark.parametrize("hidden", [0, 1, 2])
def test_messages_that_another_process_holds_are_reported(world, hidden):
    world.dead(3)
    for message in world.queue.messages(world.dlq_url)[:hidden]:
        message.visible_at = world.clock.now() + DAY
    count, lines = erase(world, TENANT)
    assert (count, [line.split()[:2] for line in lines]) == (3 - hidden, [["about", str(hidden)]] if hidden else [])


def test_a_message_that_sqs_does_not_delete_is_reported_and_not_counted(world):
    world.dead(2)
    kept = world.queue.messages(world.dlq_url)[0]
    world.queue.refuse_deletes[kept.message.body] = 99
    assert erase(world, TENANT) == (1, [f"dead-lettered message {kept.sqs_message_id}"])


@pytest.mark.parametrize(
    "kind, changes, bucket, is_needed",
    [
        ("inbox", {}, BUCKET, True),
        ("inbox", {"state": "COMPLETED"}, BUCKET, True),
        ("inbox", {"state": "COMPLETED", "last_code": ERASED}, BUCKET, False),
        ("inbox", {"key": "another event"}, BUCKET, False),
        ("inbox", {}, "another-bucket", False),
        ("outbox", {}, BUCKET, True),
        ("outbox", {"state": "DISCARDED"}, BUCKET, False),
    ],
)
def test_a_payload_is_kept_while_another_owner_needs_it(world, monkeypatch, *, kind, changes, bucket, is_needed):
    (sent,) = world.dead()
    row = replace(world.row(sent) if kind == "inbox" else row_of(key=world.row(sent).key), **changes)
    monkeypatch.setattr(Owner, "rows", lambda _, keys: {key: row for key in keys if key == row.key})
    key = sent.envelope.payload.key
    needed = needed_payloads({Owner(kind, "table", CONSUMER): [bucket]}, BUCKET, [key, "not a payload"])
    assert needed == ({key: CONSUMER} if is_needed else {})


@pytest.mark.parametrize("ids, expected", [([], [True, True, False, True]), (["1"], [True, False, False, False])])
def test_an_object_is_selected_by_its_exact_tenant_and_id(ids, expected):
    events = [("acme", "1"), ("acme", "11"), ("acme2", "1")]
    keys = [object_key(tenant_id=name, event_type="A", idempotency_key=key, sha256="0" * 64) for name, key in events]
    selection = Selection(tenants=["acme"], ids=ids)
    assert [selection.has_object(key) for key in [*keys, tenant_prefix("acme") + "stray"]] == expected


@pytest.fixture
def consumers(world):
    settings = world.dlq().settings
    foreign = ForeignMessages(buckets=("theirs/{tenant}/",), allow_unverified=True)
    return [replace(settings, load_from=LOCATIONS), replace(settings, foreign=foreign)]


@pytest.mark.parametrize(
    "bucket, key, count", [("theirs", "a", 1), (DROPS, "a", 1), (DROPS, None, 0), (BUCKET, "a", 0)]
)
def test_only_a_payload_in_another_producers_bucket_is_reported_as_left(consumers, bucket, key, count):
    report = ErasureReport(tenant_id="acme", dry_run=False)
    note_payload(report, consumers, bucket, key)
    assert [line.partition(",")[0] for line in payloads_left(report)] == [f"1 payload in {bucket}"] * count


def test_only_the_tenants_locations_in_other_buckets_are_listed(consumers):
    locations = {line.split()[-1] for line in senders_locations(consumers, "acme")}
    assert locations == {f"s3://{DROPS}/acme/", "s3://theirs/acme/"}


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("has_source", [True, False])
def test_an_invalid_message_in_a_shared_dlq_may_have_its_own_consumers_default_tenant(world, order, has_source):
    other = replace(world.dlq(), settings=replace(world.dlq().settings, consumer="other", queue_url="https://sqs/0/o"))
    world.foreign = ForeignMessages(tenant_id="acme", event_type="Order", allow_unverified=True)
    body = '["software.amazon.payloadoffloading.PayloadS3Pointer", {}]'
    if has_source:
        world.send_body(body)
        world.moved_by_sqs(world.queued()[0])
    else:
        world.put_dead(body)
    report = ErasureReport(tenant_id="acme", dry_run=False)
    assert not sum(
        erase_messages([world.dlq(), other][::order], Selection(tenants=["acme"]), report, left_to_others=[])
    )
    (line,) = report.not_deleted
    assert f" of {CONSUMER} " in line or not has_source
