"""The decisions of a redrive and a deletion, on both sides of each boundary."""

import json
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from claim_check.errors import InvalidSetting, Stale, Unavailable, UntrustedReference
from claim_check.inbox import ERASED, SKIPPED
from claim_check.inbox.rows import NEVER
from claim_check.settings import ForeignMessages, IngestSettings
from claim_check.testing.clock import START
from claim_check_ops.operations.dlq.deletion import Deletion, only_in_inbox
from claim_check_ops.operations.dlq.ingests import NoRows
from claim_check_ops.operations.dlq.order import out_of_order, with_waiting_groups
from claim_check_ops.operations.dlq.planner import Planned, RedrivePlanner
from claim_check_ops.operations.dlq.queue import Sample
from claim_check_ops.operations.dlq.wording import Why
from claim_check_ops.operations.events.payload_checks import PayloadCheck
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.operations.notes import Note
from tests.support.dlq_world import ARN, DAY, DLQ_SECONDS, SOURCE_SECONDS, DlqWorld
from tests.support.fakes.ingest import FakeBucket
from tests.support.harness import TTL_SECONDS
from tests.support.ingest_world import SETTINGS

QUEUED = SOURCE_SECONDS + DLQ_SECONDS
READABLE = PayloadCheck(state="readable")
COMPLETED = {"state": "COMPLETED"}
CONFLICT = {"fingerprint": "other content"}
NO_WAIT = {"canary_seconds": None, "settle_seconds": 0.0}


@pytest.fixture
def message(world):
    world.dead()
    return world.dlq().sample().messages[0]


def plan(dlq, message, payload=READABLE):
    dlq.inspector.check_payloads = lambda _: [payload]
    return RedrivePlanner(dlq).plan([message])[0]


@pytest.mark.parametrize(
    "changes, row, action, code, for_good",
    [
        ({}, {}, "send", "", False),
        ({}, COMPLETED, "done", "AlreadyCompleted", False),
        ({"refusal": Stale("old")}, COMPLETED, "done", "AlreadyCompleted", False),
        ({"origin": "unsure"}, COMPLETED, "send", "", False),
        ({}, COMPLETED | CONFLICT, "stay", "Conflict", True),
        ({"replaced": True}, CONFLICT, "stay", "BeingReplaced", False),
        ({"replaced": True}, COMPLETED | CONFLICT, "done", "Replaced", False),
        ({"refusal": UntrustedReference("bucket")}, {}, "stay", "UntrustedReference", True),
        ({"by_decoder": True}, {}, "send", "", False),
        ({"by_decoder": True}, CONFLICT, "send", "DecodedAgain", False),
        ({"by_decoder": True, "envelope": None}, {}, "send", "DecodedAgain", False),
        ({"by_decoder": True, "refusal": UntrustedReference("bucket")}, {}, "send", "DecodedAgain", False),
        ({"by_decoder": True, "refusal": Stale("old")}, {}, "stay", "Stale", True),
        ({"by_decoder": True, "envelope": None, "dead_lettered": None}, {}, "stay", "NoDestination", False),
    ],
)
def test_a_plan_follows_the_message_and_its_row(world, message, *, changes, row, action, code, for_good):
    step = plan(world.dlq(), replace(message, row=replace(message.row, **row), **changes))
    assert (step.action, step.code, step.stays_for_good) == (action, code, for_good)
    assert step.inbox_key == (None if code == "DecodedAgain" else message.inbox_key)


@pytest.mark.parametrize(
    "state, role_may_read, expected",
    [
        ("readable", True, ("send", "", False)),
        ("readable", False, ("stay", "AccessDenied", True)),
        ("denied", None, ("stay", "AccessDenied", True)),
        ("denied", True, ("send", "NotChecked", False)),
        ("missing", True, ("stay", "MissingPayload", False)),
        ("unknown", True, ("stay", "Unavailable", True)),
    ],
)
def test_the_consumers_role_decides_only_about_access(world, message, state, role_may_read, expected):
    dlq = replace(world.dlq(), role=SimpleNamespace(may_read=lambda _: role_may_read))
    step = plan(dlq, message, PayloadCheck(state=state))
    assert (step.action, step.code, step.blocks_group) == expected


@pytest.mark.parametrize("spare, code", [(0, ""), (-1, "ShortLived")])
@pytest.mark.parametrize("field, offset", [("expires_at", 0), ("last_modified", -TTL_SECONDS)])
def test_a_payload_must_outlast_both_queues(world, message, *, field, offset, spare, code):
    last_chance = world.clock.now() + spare
    payload = replace(READABLE, **{field: last_chance + QUEUED + offset})
    step = plan(world.dlq(), message, payload)
    assert (step.code, step.deadline) == (code, last_chance)
    assert RedrivePlanner(world.dlq()).last_chance(message, payload) == last_chance


@pytest.mark.parametrize(
    "has_monitor, archived_at, ttl, days",
    [
        (False, None, NEVER, 14),
        (False, None, START + DAY, 1),
        (False, START, NEVER, None),
        (True, None, NEVER, 25),
        (True, START + DAY, NEVER, 21),
    ],
)
def test_a_deadline_follows_where_the_message_is_kept(world, message, *, has_monitor, archived_at, ttl, days):
    world.retention_seconds = 200 * DAY
    monitor = SimpleNamespace(archive_after_seconds=5 * DAY, archive_keep_seconds=20 * DAY) if has_monitor else None
    message = replace(message, archived_at=archived_at, row=replace(message.row, ttl=ttl))
    assert plan(replace(world.dlq(), monitor=monitor), message).deadline == (days and START + days * DAY)


@pytest.mark.parametrize("arn, action", [(ARN, "send"), (ARN.replace("000:", "001:"), "stay")])
def test_a_queue_of_the_same_name_in_another_account_is_not_the_source(world, arn, action):
    world.moved_by_sqs(world.send())
    (moved,) = world.dlq().sample().messages
    step = plan(world.dlq(), replace(moved, delivery=replace(moved.delivery, dead_letter_source=arn + "documents")))
    assert (step.action, "--to" in step.text) == (action, action == "stay")


@pytest.mark.parametrize("to, problem", [("typo", "no such queue"), ("documents-dlq", "queue itself")])
def test_the_destination_must_be_another_queue(world, monkeypatch, to, problem):
    monkeypatch.setattr("claim_check_ops.operations.dlq.planner.location", lambda: "this account")
    with pytest.raises(InvalidSetting, match=problem):
        RedrivePlanner(world.dlq(), to=to)


@pytest.mark.parametrize(
    "fifo, groups, code, second, overtakes",
    [
        (True, 1, "Unavailable", ("stay", "GroupWaits"), False),
        (True, 1, "Conflict", ("send", ""), True),
        (True, 2, "Unavailable", ("send", ""), False),
        (True, 2, "Conflict", ("send", ""), False),
        (False, 1, "Unavailable", ("send", ""), False),
    ],
)
def test_only_a_temporary_obstacle_holds_back_its_fifo_group(*, fifo, groups, code, second, overtakes):
    world = DlqWorld(fifo=fifo)
    world.dead(2, groups=groups)
    messages = world.dlq().sample().messages
    steps = [
        Planned(messages[0], "stay", why=Note(Why.CHANGED_SINCE_PREVIEW, previewed=code)),
        plan(world.dlq(), messages[1]),
    ]
    assert [(step.action, step.code) for step in with_waiting_groups(steps, fifo=fifo)] == [("stay", code), second]
    assert out_of_order(messages, steps) == [messages[1].id] * overtakes


@pytest.mark.parametrize("age, is_older", [(59, False), (60, False), (61, True)])
def test_a_message_is_either_older_than_an_age_or_has_arrived_since(message, age, is_older):
    now = message.arrived_at + age
    assert Selection(older_than=60).matches(message, now=now) == is_older
    for since in (60, datetime.fromtimestamp(now - 60, UTC)):
        assert Selection(newer_than=since).matches(message, now=now) != is_older


@pytest.mark.parametrize("position, spare, is_renewed", [("@1/5", 0, True), ("@1/5", 1, False), ("", 0, False)])
def test_a_partial_load_is_renewed_if_it_could_expire_in_the_queue(world, position, spare, is_renewed):
    row, now = world.row(*world.dead()), int(world.clock.now())
    world.archive_all()  # unlike the queue, the archive is read without a wait
    world.clock.advance(now + DAY - world.clock.now())
    row = replace(row, fingerprint=row.fingerprint + position, ttl=now + DAY + SOURCE_SECONDS + spare)
    world.table.rows[row.key] = row
    assert len(world.redriver(**NO_WAIT).run().moved) == 1
    assert world.table.rows[row.key] == (replace(row, ttl=now + DAY + TTL_SECONDS) if is_renewed else row)


@pytest.mark.parametrize("change", [{"owner": "other"}, COMPLETED, {"lease_until": 1e10}, CONFLICT])
def test_renewing_a_row_never_undoes_a_concurrent_change(world, message, change):
    rows = world.table.rows
    rows[message.inbox_key] = row = replace(message.row, fingerprint=message.row.fingerprint + "@1/5", ttl=START + DAY)
    world.faults.on("replace", lambda: rows.update({row.key: replace(row, **change)}))
    world.redriver(**NO_WAIT).run()
    assert rows[row.key] == replace(row, **change)


@pytest.mark.parametrize("table, days, sent", [("inbox", -1, 1), ("postgresql:///a", 1, 1), ("postgresql:///a", -1, 0)])
def test_a_failed_renewal_matters_only_if_postgresql_would_drop_the_row(world, message, table, days, sent):
    row, dlq = message.row, world.dlq()
    world.table.rows[row.key] = replace(row, fingerprint=row.fingerprint + "@1/5", ttl=START + days * DAY)
    world.dlq = lambda: replace(dlq, settings=replace(dlq.settings, inbox_table=table))
    world.faults.fail("replace", Unavailable("down"))
    report = world.redriver(**NO_WAIT).run()
    assert (len(world.queued()), report.succeeded) == (sent, bool(sent))


@pytest.mark.parametrize("code", [SKIPPED, ERASED])
def test_a_canary_that_an_operator_gives_up_stops_the_redrive(world, code):
    row = replace(world.row(world.dead(2)[0]), state="COMPLETED", last_code=code)
    world.faults.on("send_batch", lambda: world.table.rows.update({row.key: row}))
    assert f"was {code.lower()} by an operator" in world.redriver().run().stopped
    assert len(world.dead_ids()) == 1


@pytest.mark.parametrize(
    "queue, sample, found",
    [
        ({}, {}, 1),
        ({}, {"totals": {"queue": 1}}, 0),
        ({}, {"at_limit": True}, 0),
        ({"source_queue": "documents"}, {}, 0),
        ({"url": "https://sqs/0/former-dlq"}, {}, 0),
    ],
)
def test_a_message_counts_as_expired_only_if_its_own_queue_was_read_in_full(world, message, queue, sample, found):
    world.dead()
    copies = only_in_inbox(
        replace(world.dlq(), **queue), Selection(ids=[message.event_id]), Sample(**sample), now=START
    )
    assert [(copy.row, copy.source) for copy in copies] == [(message.row, "inbox")] * found


def test_a_queued_message_that_a_filter_excludes_has_not_expired(world, message):
    selection = Selection(ids=[message.event_id], older_than=DAY)
    assert only_in_inbox(world.dlq(), selection, Sample(messages=[message]), now=START) == []


@pytest.mark.parametrize("reason, deleted", [("HandlerFailed", 1), ("Timeout", 0)])
def test_a_copy_in_the_inbox_is_backed_up_and_deleted_only_if_it_matches(world, message, tmp_path, reason, deleted):
    deletion = Deletion(world.dlq(), Selection(reasons=[reason]), "obsolete", now=START)
    deletion.copies = tmp_path / "backup.jsonl"
    deletion.remove_from_inbox([message])
    assert [json.loads(path.read_text())["note"] for path in tmp_path.glob("*.jsonl")] == ["obsolete"] * deleted
    assert (world.table.rows[message.inbox_key].message is None) == bool(deleted)


def test_a_message_is_deleted_only_after_its_backup_is_on_disk(world, message, tmp_path, monkeypatch):
    deletion = Deletion(world.dlq(), Selection(), "", now=START)
    deletion.copies = backup = tmp_path / "backup.jsonl"
    synced = []
    monkeypatch.setattr("os.fsync", lambda _: synced.append((message.id in backup.read_text(), world.dead_ids())))
    world.dlq().sample(visit=deletion.visit)
    assert (synced, world.dead_ids()) == ([(True, [message.id])], [])


@pytest.mark.parametrize(
    "changes, action, reason", [({}, "send", "Untraced"), ({"bucket": "another"}, "stay", "UntrustedReference")]
)
def test_a_notification_is_sent_only_if_it_is_about_the_ingests_bucket(world, changes, action, reason):
    bucket = FakeBucket(world.clock)
    world.put_dead(json.dumps({"Records": [bucket.put("a", b"one"), bucket.put("b", b"")]}))
    ingest = IngestSettings(**SETTINGS | changes, apply_put="", apply_delete="")
    dlq = replace(world.dlq(), ingest=ingest, inbox=NoRows(), objects=bucket)
    (step,) = RedrivePlanner(dlq, to="documents").plan(dlq.sample().messages)
    assert (step.action, step.message.reason, step.message.payload_bytes) == (action, reason, 3)


def test_a_message_that_is_too_large_to_send_holds_back_its_group():
    world = DlqWorld(fifo=True)
    world.foreign = ForeignMessages(tenant_id="t-1", event_type="Legacy", allow_unverified=True)
    world.queue.create(world.queue_url, max_message_bytes=1024, dlq=world.dlq_url)
    ids = [world.put_dead("x" * size) for size in (1024, 1)]
    report = world.redriver(to="documents.fifo", **NO_WAIT).run()
    assert ([one.code for one in report.stayed], world.dead_ids()) == (["SendRefused", "GroupWaits"], ids)


def test_a_message_whose_payload_is_lost_does_not_hold_back_its_group():
    world = DlqWorld(fifo=True)
    lost, later = world.dead(2)
    world.lose_payload(lost)
    assert ([one.code for one in world.redrive_with().stayed], world.effects(later)) == (["MissingPayload"], 1)


def test_deleting_an_undecoded_conflict_leaves_a_completed_row(world, message, tmp_path):
    world.table.rows[message.inbox_key] = row = replace(message.row, **COMPLETED)
    changes = {"envelope": None, "row": row, "dead_lettered": replace(message.dead_lettered, error_code="Conflict")}
    deletion = Deletion(world.dlq(), Selection(), "", now=START)
    deletion.copies = tmp_path / "backup.jsonl"
    world.dlq().sample(visit=lambda source, found: deletion.visit(source, [replace(one, **changes) for one in found]))
    assert (world.dead_ids(), world.table.rows) == ([], {row.key: row})
