"""What ``dlq redrive``, ``dlq delete``, and ``erase`` say about the messages that they leave or can't vouch for."""

from dataclasses import replace
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from claim_check import RetryLater
from claim_check.errors import Unavailable
from claim_check.inbox import Inbox
from claim_check.settings import ForeignMessages
from claim_check.testing.clock import START
from claim_check_ops.discovery.former_retention import former_retention
from claim_check_ops.discovery.inventory import NoDeployment
from claim_check_ops.operations.erase.erasure import Erasure
from claim_check_ops.operations.erase.messages import erase_messages
from claim_check_ops.operations.erase.report import ErasureReport
from claim_check_ops.operations.events.selection import Selection
from tests.support.dlq_command import Command
from tests.support.dlq_world import ARN, DAY, DLQ_SECONDS, SOURCE_SECONDS, DlqWorld, broken
from tests.support.harness import TENANT, documents


@pytest.fixture
def world():
    return DlqWorld()


@pytest.fixture
def command(world, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Command(world, tmp_path, monkeypatch)


@pytest.mark.parametrize("unseen, by_sqs_id, code", [(0, False, 0), (1, False, 1), (1, True, 0)])
def test_delete_fails_if_even_one_unseen_message_could_match(world, command, *, unseen, by_sqs_id, code):
    world.dead(2)
    world.queue.messages(world.dlq_url)[0].visible_at = world.clock.now() + unseen * DAY
    world.all_visible = lambda: True
    option = f"--id={world.dead_ids()[1]}" if by_sqs_id else f"--tenant={TENANT}"
    assert command.run("delete", option, "--go", "--json", code=code)["unseen"] == unseen


@pytest.mark.parametrize("limit, is_exact", [(1, False), (4, True)])
def test_the_count_of_a_partly_read_archive_is_a_minimum(world, command, monkeypatch, limit, is_exact):
    monkeypatch.setattr("claim_check_ops.operations.dlq.queue.COUNTED_AHEAD", 1)
    world.dead(3)
    world.archive_all()
    assert command.run("list", f"--limit={limit}", "--json")["countedAll"] == is_exact


def test_no_selection_matches_a_message_from_another_queue(world):
    world.dead()
    (message,) = world.dlq().sample().messages
    assert Selection().matches(message, now=START)
    assert not Selection().matches(replace(message, origin="other"), now=START)


@pytest.mark.parametrize("handler", [documents, broken])
def test_the_advice_for_a_conflict_links_to_the_runbook(world, command, handler):
    for content in (b"first", b"second"):
        world.send(world.envelope(content, identity="reused"))
        world.settle(lambda: world.consumer(handler, max_attempts=1))
    (step,) = command.run("redrive", "--reason", "Conflict", "--json", code=1)["plan"]
    assert (step["action"], step["why"], "docs/runbook.md#conflict" in step["text"]) == ("stay", "Conflict", True)


def test_a_message_whose_row_may_have_expired_is_sent_only_by_name_and_with_a_warning(world, command):
    world.retention_seconds = 200 * DAY
    published_at = datetime.fromtimestamp(START - former_retention(SOURCE_SECONDS + DLQ_SECONDS), UTC)
    world.moved_by_sqs(world.send(replace(world.envelope(b"{}", identity="a", inline=True), published_at=published_at)))
    assert command.run("redrive", "--json")["messages"] == 1
    world.clock.advance(1)
    assert "A redrive holds it back" in command.run("show", "a")
    assert "You named" not in command.run("redrive", "--go", code=1)
    (warning,) = command.run("redrive", "--id", "a", "--json")["warnings"]
    assert warning.startswith("You named a, but it has no inbox row")
    assert "Warning: You named a" in command.run("redrive", "--id", "a", "--go", "--no-canary")


@pytest.mark.parametrize("is_gone", [False, True])
def test_a_partial_load_stays_only_if_its_row_disappears_before_it_is_renewed(world, is_gone):
    row, rows = world.row(*world.dead()), world.table.rows
    rows[row.key] = row = replace(row, fingerprint=row.fingerprint + "@1/5", ttl=int(START) + DAY)
    world.faults.on("replace", rows.clear if is_gone else lambda: rows.update({row.key: replace(row, owner="another")}))
    report = world.redriver(canary_seconds=None, settle_seconds=0.0).run()
    assert (len(report.moved), len(report.stayed)) == ((0, 1) if is_gone else (1, 0))


@pytest.mark.parametrize(
    "mentioned, queue, expected",
    [(TENANT, "documents", ["is not a valid event"]), ("x", "documents", ["cannot be decoded"]), ("x", "search", [])],
)
def test_erase_reports_an_undecoded_message_of_its_consumer_once(world, mentioned, queue, expected):
    world.foreign = ForeignMessages(decode="decoders:decode", allow_unverified=True)
    world.put_dead(f"about {mentioned}")
    world.queue.messages(world.dlq_url)[0].dead_letter_source = ARN + queue
    report = ErasureReport(tenant_id=TENANT, dry_run=False)
    assert sum(erase_messages([world.dlq()], Selection(tenants=[TENANT]), report, left_to_others=[])) == 0
    assert all(words in line for words, line in zip(expected, report.not_deleted, strict=True))


def test_erase_fails_in_an_account_without_consumers(monkeypatch):
    monkeypatch.setattr("claim_check_ops.shell.aws.location", lambda: "this account")
    with pytest.raises(NoDeployment, match="this account"):
        Erasure(ErasureReport(tenant_id=TENANT, dry_run=False), [], [], other_functions=None)


def test_many_waiting_messages_do_not_hide_later_failures(world, command, monkeypatch):
    monkeypatch.setattr("claim_check_ops.operations.dlq.report.ROWS_AT_ONCE", 4)
    waiting = {sent.envelope.message_id for sent in world.dead(12)[:8]}

    def handle(message, _tx):
        raise RetryLater("not yet", seconds=900, waiting=message.message_id in waiting)

    world.work_with(handle)
    report = command.run("redrive", "--no-canary", "--go", "--json", code=1)
    assert [copy["outcome"] for copy in report["moved"]] == ["open"] * 8 + ["failed"] * 4


@pytest.mark.parametrize("position", [2, 5])
def test_a_successful_retry_among_many_messages_is_not_reported_as_a_failure(world, command, monkeypatch, position):
    monkeypatch.setattr("claim_check_ops.operations.dlq.report.ROWS_AT_ONCE", 4)
    ids = [sent.envelope.message_id for sent in world.dead(40)]
    failures = {ids[position]: RetryLater("busy", seconds=2)}

    def handle(message, _tx):
        if message.message_id in failures:
            raise failures.pop(message.message_id)
        if message.message_id in ids[:position]:
            raise RetryLater("not yet", seconds=900, waiting=True)

    world.work_with(handle)
    report = command.run("redrive", "--no-canary", "--rate=1000", "--settle=6s", "--go", "--json")
    assert report["moved"][position]["outcome"] == "completed"


@pytest.mark.parametrize("go", [[], ["--go"]], ids=["plan", "report"])
def test_a_redrive_explains_each_cause_once(world, command, go):
    for body in ("not JSON", "neither", "[]", '{"v": 98}', '{"v": 99}'):
        world.put_dead(body)
    printed = command.run("redrive", *go, code=1)
    assert [printed.count(cause) for cause in ("not JSON", "got list", "is unknown")] == [1, 1, 1]


def test_a_stopped_redrive_says_that_it_counts_only_the_unselected_messages_that_it_read(world, command, monkeypatch):
    monkeypatch.setattr("claim_check_ops.operations.dlq.sending.WINDOW", 10)
    world.dead()
    for _ in range(30):
        world.put_dead("not JSON")
    world.work_with(broken, max_attempts=1)
    printed = command.run("redrive", "--reason", "HandlerFailed", "--go", code=1)
    assert "9 messages were read but not selected." in printed


def test_the_json_of_a_deletion_has_its_warnings(world, command, monkeypatch):
    world.dead()
    assert command.run("delete", f"--tenant={TENANT}", "--json")["warnings"] == []
    ((key, row),) = world.table.rows.items()
    world.table.rows[key] = replace(row, fingerprint=f"{row.fingerprint}@1/4200")
    monkeypatch.setattr(Inbox, "mark_deleted", Mock(side_effect=Unavailable("throttled")))
    partial_load, inbox = command.run("delete", f"--tenant={TENANT}", "--go", "--json", code=1)["warnings"]
    assert "4,200" in partial_load
    assert inbox.startswith("The inbox could not be updated (throttled)")
    assert f"Warning: {inbox}" in command.stderr
