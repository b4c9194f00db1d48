"""Every command that works on dead letters, on one queue that has every kind of them."""

import json
import uuid
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import pytest

from claim_check import inbox_stores
from claim_check.errors import Unavailable
from claim_check.inbox.rows import RERUN, Status
from claim_check.messages.delivery import queue_name
from claim_check.settings import ForeignMessages
from claim_check.sql import Connection
from claim_check.sql.connecting import database
from claim_check_ops.operations.erase.messages import erase_messages
from claim_check_ops.operations.erase.report import ErasureReport
from claim_check_ops.operations.events.selection import Selection
from tests.support.arrivals import CONDITIONS, Arrivals
from tests.support.dlq_command import Command
from tests.support.dlq_world import ARN, DAY, DlqWorld, broken
from tests.support.harness import TENANT
from tests.support.outage_check import expect_outage


class Kind(NamedTuple):
    """A dead letter's reason, what a redrive does with it, and the exit codes of ``export`` and ``replace``."""

    reason: str
    action: str
    export: int
    replace: int


KINDS = {
    "failed": Kind("HandlerFailed", "send", export=0, replace=0),
    "malformed": Kind("InvalidEnvelope", "stay", export=1, replace=2),
    "foreign": Kind("HandlerFailed", "send", export=0, replace=0),
    "completed": Kind("HandlerFailed", "done", export=0, replace=2),
    "no row": Kind("Untraced", "send", export=0, replace=0),
    "moved by SQS": Kind("HandlerFailed", "send", export=0, replace=0),
}
OTHER = "another queue"
EVERYTHING = ("--since", "1d")


@pytest.fixture
def fifo():
    return False


@pytest.fixture
def world(fifo):
    return DlqWorld(fifo=fifo)


def fail_and_move(world, envelope=None):
    sent = world.send(envelope)
    world.deliver(world.consumer(broken))
    world.moved_by_sqs(sent)
    return sent


@pytest.fixture
def ids(world):
    """Fill the queue, start the clock and the consumer, and return the SQS ID of each kind of dead letter."""
    world.foreign = ForeignMessages(tenant_id=TENANT, event_type="Legacy", allow_unverified=True)
    world.send()
    damaged = json.loads(world.queued()[0].message.body) | {"messageId": 7}
    world.send_body(json.dumps(damaged))
    world.send_body("plain text")
    completed = world.send()
    world.settle(lambda: world.consumer(broken, max_attempts=1, foreign=world.foreign))
    world.send(completed.envelope)
    world.settle()
    world.moved_by_sqs(world.send())
    fail_and_move(world)
    world.moved_by_sqs(world.send())
    world.queue.messages(world.dlq_url)[-1].dead_letter_source = ARN + "search"
    world.faults.on(None, lambda: world.clock.advance(0.1), times=9999)
    world.busy.meanwhile = lambda: world.deliver(world.consumer(foreign=world.foreign))
    return dict(zip([*KINDS, OTHER], world.dead_ids(), strict=True))


@pytest.fixture(params=["queue", "archive", "both"])
def left(request, world, ids):
    """Put the dead letters in each place in turn. Return a function that names the kinds that are still stored."""
    if request.param != "queue":
        world.archive_all()
    if request.param == "archive":
        world.queue._queue(world.dlq_url).messages.clear()

    def kinds():
        archived = (
            [message.id for message in world.archive.messages(queue_name(world.dlq_url))] if world.archive else []
        )
        return {kind for kind, identity in ids.items() if identity in world.dead_ids() + archived}

    return kinds


def by_id(entries, field):
    return sorted((entry["sqsMessageId"], entry[field]) for entry in entries)


def test_list_has_each_message_of_the_consumer_once(command, ids, left):
    listed = command.run("list", "--json")
    assert by_id(listed["messages"], "reason") == sorted((ids[name], kind.reason) for name, kind in KINDS.items())
    assert (listed["seen"], listed["otherQueues"], left()) == (len(KINDS), {"search": 1}, set(ids))


def test_redrive_does_what_its_preview_listed(world, command, ids, left):
    preview = command.run("redrive", *EVERYTHING, "--json", code=1)
    plan = by_id(preview["plan"], "action")
    assert plan == sorted((ids[name], kind.action) for name, kind in KINDS.items())
    assert (preview["dryRun"], left(), world.queued()) == (True, set(ids), [])

    report = command.run("redrive", *EVERYTHING, "--go", "--json", code=1)
    done = [(identity, "done") for identity in report["completed"]]
    done += [(entry["sqsMessageId"], "send") for entry in report["moved"]]
    done += [(entry["sqsMessageId"], "stay") for entry in report["stayed"]]
    assert sorted(done) == plan
    assert (report["outcomes"], report["otherQueues"], report["unseen"]) == ({"completed": 4}, {"search": 1}, 0)
    assert left() == {"malformed", OTHER}


def test_delete_does_what_its_preview_listed(world, command, ids, left):
    rows = dict(world.table.rows)
    preview = command.run("delete", *EVERYTHING, "--json")
    assert sorted(preview["messages"]) == sorted(ids[name] for name in KINDS)
    assert (preview["dryRun"], preview["copies"], left(), world.table.rows) == (True, None, set(ids), rows)

    report = command.run("delete", *EVERYTHING, "--go", "--json")
    assert (report["messages"], report["notDeleted"], left()) == (preview["messages"], [], {OTHER})
    backup = Path(report["copies"]).read_text()
    assert {name for name, identity in ids.items() if f'"{identity}"' in backup} == set(KINDS)
    unmarked = [row for row in world.table.rows.values() if row.status is not Status.DELETED]
    assert unmarked == [row for row in rows.values() if row.state == "COMPLETED"]


def test_erase_does_what_its_preview_counted_and_reports_what_it_leaves(world, ids, left):
    counts = []
    for dry_run, expected in [(True, set(ids)), (False, {"malformed", OTHER})]:
        report, others = ErasureReport(tenant_id=TENANT, dry_run=dry_run), []
        counts.append(sum(erase_messages([world.dlq()], Selection(tenants=[TENANT]), report, left_to_others=others)))
        assert left() == expected
        assert {line.split()[2] for line in report.not_deleted} == {ids["malformed"]}
        assert ["--source-queue search" in line for line in others] == [True]
    assert counts[0] == counts[1] > 0


@pytest.mark.partly_slow(keep_every=7)
@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("condition", CONDITIONS)
@pytest.mark.parametrize("name, kept", [("redrive", {"malformed", OTHER}), ("delete", {OTHER})])
def test_arrivals_do_not_change_what_happens_to_any_kind(world, command, left, *, condition, name, kept):
    arrivals = Arrivals(world, **condition)
    report = command.run(name, *EVERYTHING, "--go", "--json", code=int(name == "redrive" or arrivals.held))
    assert (left(), report["unseen"]) == (kept, arrivals.held)
    assert set() < set(arrivals.ids) <= set(world.dead_ids())


@pytest.mark.parametrize("name", KINDS)
def test_a_command_for_one_message_leaves_the_others(world, command, ids, name):
    kind, identity = KINDS[name], ids[name]
    assert by_id(command.run("show", identity, "--json")["messages"], "reason") == [(identity, kind.reason)]
    assert command.run("export", identity, "exported", "--json", code=kind.export)["sqsMessageId"] == identity
    Path("corrected").write_text("corrected")
    command.run("replace", identity, "corrected", code=kind.replace)
    assert world.dead_ids() == list(ids.values())

    command.run("replace", identity, "corrected", "--go", code=kind.replace)
    assert set(ids.values()) - set(world.dead_ids()) == (set() if kind.replace else {identity})


@pytest.mark.parametrize(
    "words, code",
    [
        ("show {}", 1),
        ("export {} out", 1),
        ("replace {} new --go", 1),
        ("redrive --id {} --go", 2),
        ("delete --id {} --go", 2),
    ],
)
def test_no_command_finds_a_message_from_another_queue(world, command, ids, words, code):
    Path("new").write_text("new")
    command.run(*words.format(ids[OTHER]).split(), code=code)
    assert world.dead_ids() == list(ids.values())


@pytest.mark.parametrize("name", ["redrive", "delete"])
@pytest.mark.parametrize("place", ["archive", "queue"])
def test_a_message_that_is_removed_from_only_one_place_is_reported(world, command, ids, name, place):
    archive = world.archive_all()
    if place == "archive":
        archive.refuse_removal.add(ids["failed"])
    else:
        world.queue.refuse_deletes[world.queue.messages(world.dlq_url)[0].message.body] = 99
    assert command.run(name, "--id", ids["failed"], "--go", "--json", code=1)["notDeleted"] == [ids["failed"]]


# --- The row of a deleted message -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "changes",
    [
        pytest.param({"state": "IN_PROGRESS", "lease_until": 1e10}, id="leased"),
        pytest.param({"last_code": RERUN}, id="reopened"),
        pytest.param({"state": "PARKED"}, id="unknown state"),
        pytest.param({"state": "COMPLETED"}, id="completed"),
        pytest.param({"sqs_message_id": "another"}, id="another delivery"),
        pytest.param({"consumer": "search"}, id="another consumer"),
    ],
)
def test_delete_leaves_a_row_that_does_not_depend_on_the_message(world, command, changes):
    row = replace(world.row(fail_and_move(world)), **changes)
    world.table.rows[row.key] = row
    command.run("delete", *EVERYTHING, "--go")
    assert (world.dead_ids(), world.table.rows) == ([], {row.key: row})


@pytest.mark.slow
@pytest.mark.parametrize("store_url", ["postgres"], indirect=True)
@pytest.mark.parametrize("is_allowed", [True, False])
def test_delete_marks_a_row_in_postgresql_if_its_role_may(world, command, monkeypatch, store_url, is_allowed):
    row = world.row(fail_and_move(world))
    role = f"operator_{uuid.uuid4().hex}"
    with Connection.connect(store_url, autocommit=True) as connection:
        connection.execute(f"CREATE ROLE {role} IN ROLE pg_read_all_data{', pg_write_all_data' * is_allowed}")
    as_operator = f"{store_url}{'&' if '?' in store_url else '?'}options=-crole%3D{role}"
    with closing(database(as_operator)):
        inbox_stores.inbox_table(store_url).replace(row, guard=None)
        dlq = replace(world.dlq(), inbox=inbox_stores.inbox_table(as_operator))
        monkeypatch.setattr(world, "dlq", lambda: dlq)
        assert ("Warning" in command.run("delete", *EVERYTHING, "--go")) != is_allowed
        assert (dlq.inbox.rows([row.key])[row.key].status is Status.DELETED) == is_allowed


def test_delete_leaves_a_row_that_another_delivery_completes_meanwhile(world, command):
    sent = fail_and_move(world)
    world.send(sent.envelope)
    world.faults.on("delete_batch", world.deliver)
    command.run("delete", *EVERYTHING, "--go")
    assert world.row(sent).state == "COMPLETED"


def test_delete_marks_the_row_of_a_copy_that_sqs_redrove_and_moved_back(world, command):
    (sent,) = world.dead()
    copy = world.queue._queue(world.dlq_url).messages.pop()
    again = world.send(sent.envelope, attributes=copy.message.attributes)
    world.deliver(world.consumer(broken))
    world.moved_by_sqs(again)
    command.run("delete", *EVERYTHING, "--go")
    assert world.row(sent).status is Status.DELETED


def test_deleting_a_copy_from_a_former_dlq_does_not_drop_an_original_that_is_being_retried(world, command, monkeypatch):
    given_up = [*world.dead(), fail_and_move(world)]
    sent = world.send()
    world.faults.fail("send_batch", Unavailable("the response was lost"), when="after", times=99)
    with expect_outage():
        world.deliver(world.consumer(broken, max_attempts=1))
    world.pass_time()
    world.deliver(world.consumer(broken, dead_letter=False))
    assert (world.row(sent).state, len(world.dead_ids()) > len(given_up)) == ("FAILED", True)
    dlq = world.dlq()
    monkeypatch.setattr(world, "dlq", lambda: replace(dlq, settings=replace(dlq.settings, dlq_url=None)))

    command.run("delete", *EVERYTHING, "--go")

    world.settle(lambda: world.consumer(dead_letter=False))
    assert world.effects(sent) == 1
    assert all(world.row(one).status is Status.DELETED for one in given_up)


@pytest.mark.parametrize("options", ["--reason HandlerFailed", "--error RuntimeError"])
def test_delete_selects_an_events_other_messages_by_the_row_as_it_found_it(world, command, options):
    sent = fail_and_move(world)
    archive = world.archive_all()
    world.moved_by_sqs(world.send(sent.envelope))
    both = world.dead_ids()
    assert command.run("delete", *options.split(), "--go", "--json")["messages"] == both
    assert (world.dead_ids(), archive.objects) == ([], {})


def test_marking_a_row_does_not_make_its_message_look_older_or_newer(world, command):
    sent = world.send()
    world.clock.advance(2 * DAY)
    world.deliver(world.consumer(broken))
    world.moved_by_sqs(sent)
    world.archive_all()
    command.run("delete", "--since", "1h", "--go")
    assert world.dead_ids() == []


@pytest.mark.parametrize("make, left", [(DlqWorld.dead, "a copy"), (fail_and_move, "the state")])
@pytest.mark.parametrize(
    "error, code", [("ThrottlingException", 1), ("AccessDeniedException", 0), ("ReadOnlySqlTransaction", 0)]
)
def test_delete_fails_if_it_cannot_mark_a_row_unless_it_has_no_write_access(world, command, *, make, left, error, code):
    make(world)
    world.faults.fail("replace", Unavailable(f"{error} in table AccessDenied")._with_aws_code(error))
    output = command.run("delete", *EVERYTHING, "--go", code=code)
    assert error.removesuffix("Exception") in output
    assert f"keeps {left}" in output
    assert ("To remove a copy" in output) == (left == "a copy")
    assert ("for every consumer" in output) == ("claim-check erase" in output)
    assert world.dead_ids() == []


@pytest.mark.parametrize("failed_redrives", [0, 1])
def test_deleting_a_message_that_no_consumer_has_seen_since_its_redrive_closes_its_row(
    tmp_path, monkeypatch, failed_redrives
):
    monkeypatch.chdir(tmp_path)
    world = DlqWorld()
    world.dead()
    for _ in range(failed_redrives):
        world.redriver().run()
        world.die()
    world.redriver().run()
    world.moved_by_sqs(*world.queued())
    Command(world, tmp_path, monkeypatch).run("delete", "--id", *world.dead_ids(), "--go")
    assert [(row.last_code, row.message) for row in world.table.rows.values()] == [("Deleted", None)]


@pytest.mark.parametrize("copy_is_read_first", [False, True])
def test_deleting_a_redriven_duplicate_leaves_the_row_to_the_original(tmp_path, monkeypatch, copy_is_read_first):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("claim_check_ops.operations.dlq.queue.WINDOW", 1)
    world = DlqWorld()
    world.dead()
    world.faults.fail("delete_batch", KeyboardInterrupt())
    world.redriver().run()
    (copy,) = world.queued()
    world.moved_by_sqs(copy)
    if copy_is_read_first:
        world.queue._queue(world.dlq_url).messages.reverse()
    rows = dict(world.table.rows)
    Command(world, tmp_path, monkeypatch).run("delete", "--id", copy.sqs_message_id, "--go")
    assert (len(world.dead_ids()), world.table.rows) == (1, rows)
