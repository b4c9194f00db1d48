"""The readers of a dead-letter queue that has more messages than can be in flight, or than fit in memory."""

import json
import tracemalloc
from dataclasses import replace

import pytest

from claim_check.messages.payload_kinds import BinaryInline, Inline, UnverifiedInline
from claim_check_ops.operations.dlq.queue import without_body
from claim_check_ops.operations.erase.messages import erase_messages
from claim_check_ops.operations.erase.report import ErasureReport
from claim_check_ops.operations.events.selection import Selection
from tests.support.archive_world import REMAINING, ArchiveWorld
from tests.support.dlq_command import FAST, Command
from tests.support.dlq_world import DlqWorld
from tests.support.in_flight import limit_in_flight

pytestmark = pytest.mark.slow

LIMIT = "120,000 messages in flight"


@pytest.fixture(params=["standard", "fifo"])
def full(request, tmp_path, monkeypatch):
    """A command for 30 dead letters, of which 20 can be in flight."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "file").write_text("{}")
    world = DlqWorld(fifo=request.param == "fifo")
    world.dead(30, groups=30)
    world.work_with()
    limit_in_flight(world, 20, monkeypatch)
    return Command(world, tmp_path, monkeypatch)


@pytest.mark.parametrize(
    "line",
    [
        "list --all",
        "show ID",
        "export ID folder",
        "replace ID file",
        "redrive",
        "redrive --id ID --go",
        "redrive --tenant other --go",
        "delete --reason HandlerFailed",
        "delete --id ID --go",
    ],
)
def test_a_command_that_ends_at_the_limit_says_so_and_fails(full, line):
    printed = full.run(*line.replace("ID", full.world.dead_ids()[-1]).split(), code=1)
    assert "About 10 more could not be received" in printed
    assert LIMIT in printed
    assert "Fix: check the ID" not in printed
    assert "Fix: take an ID" not in printed


def test_an_id_beyond_a_partial_list_is_not_called_wrong(full):
    printed = full.run("list", "--limit", "10", "--id", full.world.dead_ids()[-1])
    assert "is not among the messages that were read" in printed
    assert "use --all" in printed


def test_the_messages_before_the_limit_can_be_listed_and_previewed(full):
    listed = full.run("list", "--all", "--json", code=1)
    assert (listed["seen"], listed["complete"]) == (20, False)
    assert full.run("redrive", "--json", code=1)["messages"] == 20


def test_redriving_some_messages_brings_the_rest_within_reach(full):
    last = full.world.dead_ids()[-1]
    full.run("redrive", "--limit", "20", "--go", *FAST)
    full.run("redrive", "--id", last, "--go", *FAST)
    assert full.run("list", "--all", "--json")["complete"]


def test_a_redrive_of_everything_never_reaches_the_limit(full):
    assert len(full.run("redrive", "--go", "--json", *FAST)["moved"]) == 30


def test_a_preview_reads_only_until_enough_messages_can_be_sent(full):
    printed = full.run("redrive", "--limit", "3")
    assert "Read 10 messages. About 20 more were not read; to preview them too, leave out --limit." in printed


def test_messages_that_stay_do_not_count_toward_the_limit_of_a_preview(tmp_path, monkeypatch):
    world = DlqWorld()
    for sent in world.dead(30)[:9]:
        world.lose_payload(sent)
    assert Command(world, tmp_path, monkeypatch).run("redrive", "--limit", "3", "--json", code=1)["messages"] == 3


def test_an_erasure_reports_what_it_could_not_search(full):
    report = ErasureReport(tenant_id="other", dry_run=False)
    list(erase_messages([full.world.dlq()], Selection(tenants=["other"]), report, left_to_others=[]))
    assert LIMIT in report.not_deleted[0]


@pytest.mark.parametrize("fifo", [False, True])
def test_the_archive_job_is_unfinished_at_the_limit(fifo, monkeypatch):
    world = ArchiveWorld(fifo=fifo)
    for number in range(30):
        world.bury(group=f"g-{number}")
    limit_in_flight(world, 20, monkeypatch)
    report = world.job().run(remaining_seconds=REMAINING)
    assert (report.seen, report.finished, len(world.receivable())) == (20, False, 30)


@pytest.mark.parametrize("kind", [Inline, UnverifiedInline, BinaryInline])
def test_a_message_keeps_its_size_and_fingerprint_without_its_body(kind):
    world = DlqWorld()
    world.dead()
    (message,) = world.dlq().sample().messages
    message = replace(message, envelope=replace(message.envelope, payload=kind(content_type="a/b", body="1234")))
    small = without_body(message)
    assert (small.payload_bytes, small.envelope.fingerprint) == (message.payload_bytes, message.envelope.fingerprint)


@pytest.mark.parametrize(
    "line, code", [("redrive", 1), ("show unknown", 1), ("delete --since 1d", 0), ("redrive --go --id unknown", 2)]
)
def test_memory_does_not_grow_with_the_bodies(line, code, tmp_path, monkeypatch):
    monkeypatch.setattr("claim_check_ops.operations.dlq.queue.WINDOW", 2)
    world = DlqWorld()
    text = json.dumps("x" * 100_000)
    world.die(*(world.send(world.envelope(text.encode(), inline=True)) for _ in range(40)))
    for _ in range(40):
        world.put_dead("{" + text)
    world.archive_all()  # unlike the fake queue, the archive returns a new string for each body
    command = Command(world, tmp_path, monkeypatch)
    command.run("list", "--limit", "1")  # imports the command
    tracemalloc.start()
    try:
        command.run(*line.split(), code=code)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 3_500_000, "the bodies take 8 MB"


def test_a_list_is_complete_even_if_sqs_still_counts_deleted_messages(tmp_path, monkeypatch):
    world = DlqWorld()
    world.dead(3)
    monkeypatch.setattr("claim_check_ops.operations.dlq.sources.QueueSource.count_at_start", lambda *_: 5)
    assert Command(world, tmp_path, monkeypatch).run("list", "--all", "--json")["complete"]
