"""Each option of the commands that move or delete dead letters takes effect, and their summaries are right."""

from dataclasses import replace
from pathlib import Path

import pytest

from claim_check.errors import InvalidSetting
from claim_check_ops.cli.resending import sending_progress
from claim_check_ops.discovery.catalog import Catalog, Target
from claim_check_ops.operations.dlq.queue import Sample
from tests.support.dlq_command import FAST, Command
from tests.support.dlq_world import ARN, DAY, DlqWorld, broken

COMMANDS = ["redrive --id a", "delete --id a", "replace a corrected"]


@pytest.fixture
def world():
    world = DlqWorld()
    world.die(*(world.send(world.envelope(b"{}", identity=identity)) for identity in "abc"))
    return world


@pytest.fixture
def command(world, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("corrected").write_text("[]")
    return Command(world, tmp_path, monkeypatch)


@pytest.mark.parametrize("words", ["redrive", "delete --id a", "stop"])
def test_a_command_looks_up_the_owner_that_its_options_name(command, monkeypatch, words):
    asked = []

    def look_up(_, target):
        asked.append(target)
        raise InvalidSetting("not deployed")

    monkeypatch.setattr(Catalog, "consumer_or_ingest", look_up)
    for option in ("function", "consumer", "ingest"):
        command.run(*words.split(), f"--{option}=named", code=2)
    assert asked == [Target(function="named"), Target(name="named"), Target(name="named", is_ingest=True)]


@pytest.mark.parametrize("words", COMMANDS)
def test_a_command_skips_the_archive_on_request(command, words):
    for option in ("--archive", "--no-archive"):
        command.run(*words.split(), "--archive-bucket=old", option)
    assert command.archive_buckets == ["old", None]


@pytest.mark.parametrize("words, code", list(zip(COMMANDS, [2, 2, 1], strict=True)))
def test_naming_another_source_queue_protects_the_consumers_own_messages(world, command, words, code):
    world.moved_by_sqs(world.send())
    world.queue.messages(world.dlq_url)[-1].dead_letter_source = ARN + "search"
    command.run(*words.split(), "--source-queue=search", "--go", code=code)
    assert len(world.dead_ids()) == 4


@pytest.mark.parametrize("options, code, deleted", [("--archive", 0, 1), ("--no-archive", 1, 0)])
def test_a_copy_in_the_inbox_is_deleted_only_after_searching_the_archive(world, command, options, code, deleted):
    world.queue._queue(world.dlq_url).messages.clear()
    for flags, copies in [([], 3), (["--go"], 3 - deleted)]:
        assert len(command.run("delete", "--id=a", options, "--json", *flags, code=code)["messages"]) == deleted
        assert sum(row.message is not None for row in world.table.rows.values()) == copies


def test_delete_counts_only_what_it_deleted(world, command):
    assert "To delete 3 messages, add --go" in command.run("delete", "--since=1d")
    world.queue.refuse_deletes[world.queue.messages(world.dlq_url)[0].message.body] = 99
    assert "Deleted 2 of 3 selected messages. A backup is in" in command.run("delete", "--since=1d", "--go", code=1)


@pytest.mark.parametrize("call, has_backup", [("receive_batch", False), ("delete_batch", True)])
def test_an_interrupted_delete_names_its_backup(world, command, call, has_backup):
    world.faults.fail(call, KeyboardInterrupt())
    output = command.run("delete", "--since=1d", "--go", code=130)
    assert ("Interrupted" in output, ".jsonl" in command.stderr) == (True, has_backup)


def test_a_stopped_redrive_says_how_to_continue_and_calls_no_id_wrong(command):
    output = " ".join(command.run("redrive", "--id=a", "--id=unread", "--go", "--canary-timeout=3s", code=1).split())
    assert all(words in output for words in ("within 3 s", "increase --canary-timeout", "the same command again"))
    assert "unread" not in output


@pytest.mark.parametrize("stays", ["not selected", "payload lost", "not deleted", "also archived"])
@pytest.mark.parametrize("hidden", [0, 1])
def test_a_redrive_counts_only_hidden_messages_as_unseen(world, command, stays, hidden):
    (sent,) = world.dead()
    queued = world.queue.messages(world.dlq_url)
    queued[1].visible_at = world.clock.now() + hidden * DAY
    world.all_visible = lambda: True
    if stays == "not deleted":
        world.queue.refuse_deletes[queued[-1].message.body] = 99
    else:
        world.lose_payload(sent)
    if stays == "also archived":
        world.archive_all()
    filters = [f"--id={queued[0].sqs_message_id}"] if stays == "not selected" else []
    report = command.run("redrive", *filters, *FAST, "--no-canary", "--go", "--json", code=hidden if filters else 1)
    assert (report["unseen"], report["notSelected"]) == (hidden, 3 - hidden if filters else 0)


def test_the_json_of_a_preview_counts_the_messages_that_it_could_not_receive(world, command):
    world.queue.messages(world.dlq_url)[1].visible_at = world.clock.now() + DAY
    world.all_visible = lambda: True
    preview = command.run("redrive", "--json")
    assert (preview["messages"], preview["unseen"], preview["otherQueues"]) == (2, 1, {})
    assert command.run("redrive", "--limit", "1", "--json")["unseen"] == 0


def test_a_redrive_reports_each_copy_that_comes_back(world):
    consumer = world.consumer(broken, max_attempts=1)
    world.faults.on("delete_batch", lambda: world.deliver(consumer))
    report = world.redriver(canary_seconds=None).run()
    assert (report.came_back, report.outcomes()) == (3, {"failed: HandlerFailed": 3})
    assert [one.code for one in report.stayed] == ["CameBack"] * 3


@pytest.mark.parametrize(
    "changes, unseen, is_partial",
    [
        ({"received": 3}, 0, False),
        ({"received": 1}, 1, False),
        ({"received": 1, "complete": False}, 1, True),
        ({"received": 2, "complete": False}, 0, False),
        ({"received": 2, "at_limit": True}, 1, True),
    ],
)
def test_a_read_is_partial_only_if_a_limit_left_something_out(changes, unseen, is_partial):
    sample = replace(Sample(totals={"archive": 1, "queue": 1}), **changes)
    assert (sample.unseen, sample.is_partial) == (unseen, is_partial)


@pytest.mark.parametrize("limit, seen, complete", [(1, 1, False), (3, 3, False), (4, 3, True), (None, 3, True)])
def test_a_read_that_reaches_its_limit_is_incomplete(world, limit, seen, complete):
    progress = []
    sample = world.dlq().sample(limit, on_progress=lambda *counts: progress.append(counts))
    assert (sample.seen, sample.complete, sample.counted_all, progress) == (seen, complete, True, [(seen, 3)])


def test_progress_shows_the_total_on_standard_error(monkeypatch, capsys):
    monkeypatch.setattr("claim_check_ops.shell.terminal.PROGRESS_SECONDS", 0)
    with sending_progress(7) as show:
        show("sent", 1, 1000)
        show("sent", 2, 1000)
        show("waiting for outcomes", 0, 0)
    output = capsys.readouterr()
    assert (output.out, output.err.splitlines()[-1]) == ("", "Sent 3 of about 7 messages (waiting for outcomes)")
