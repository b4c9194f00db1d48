"""What ``claim-check dlq`` says about a message that SQS moved while its load was paused."""

from dataclasses import replace

import pytest

from claim_check.inbox import PAUSED
from claim_check.inbox.rows import Position
from tests.support.dlq_command import Command
from tests.support.dlq_world import DlqWorld, broken
from tests.support.replacements import ReplacementWorld, csv_file

EXPLANATION = "the message reached its maximum receive count before the load finished; a redrive resumes after item 420"


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Runs a command, and returns its output in one line, or its JSON."""
    world = DlqWorld()
    sent = world.send()
    world.deliver(world.consumer(broken))
    [row] = world.table.rows.values()
    fingerprint = row.fingerprint_at(Position(1, 420))
    world.table.rows[row.key] = replace(row, fingerprint=fingerprint, last_code=PAUSED, last_message=None)
    world.moved_by_sqs(sent)
    world.clock.sleep(60)
    command = Command(world, tmp_path, monkeypatch)

    def run_command(*arguments):
        output = command.run(*arguments)
        return " ".join(output.split()) if isinstance(output, str) else output

    return run_command


def test_the_list_and_show_commands_explain_a_paused_load_that_sqs_dead_lettered(run):
    listed = run("list")
    assert EXPLANATION in listed
    assert "420 items are committed" in listed
    [message] = run("list", "--messages", "--json")["messages"]
    assert message["committedItems"] == 420
    shown = run("show", message["sqsMessageId"])
    assert EXPLANATION in shown
    assert "committed items 420" in shown
    assert "(in the dead-letter queue)" in shown


def test_dlq_delete_warns_that_already_loaded_items_stay_in_the_tables(run):
    assert "The committed items (420) stay in your tables." in run("delete", "--reason", PAUSED)


def test_dlq_list_names_a_partly_loaded_file_even_when_it_is_grouped_with_other_dead_letters(tmp_path, monkeypatch):
    world = ReplacementWorld(tmp_path)
    for number in range(11):
        world.send(world.envelope(csv_file(1, row1=-1), identity=f"small-{number}", content_type="text/csv"))
    world.work()
    world.fail()
    [load] = [message for message in world.dlq().sample().messages if message.event_id == "file"]
    listed = " ".join(Command(world, tmp_path, monkeypatch).run("list").replace("\\", "").split())
    heading, _, loads = listed.partition("Partly loaded: file of tenant")
    assert "12 " in heading
    assert "item 1 " not in heading
    assert "items committed" in loads
    assert f"dlq replace {load.id} FILE" in loads


def test_replace_is_suggested_before_redrive_if_the_file_is_invalid(tmp_path, monkeypatch):
    world = ReplacementWorld(tmp_path)
    world.fail(csv_file(row1="x", row2="x"))
    command = Command(world, tmp_path, monkeypatch)
    for printed in (command.run("list"), command.run("show", "file")):
        assert printed.index("dlq replace") < printed.index("A redrive sends the same") < printed.index("dlq redrive")


def test_list_gives_no_negative_count_of_skipped_loads(tmp_path, monkeypatch):
    world = ReplacementWorld(tmp_path)
    for identity in "ab":
        world.send(world.envelope(csv_file(row6=-1), identity=identity, content_type="text/csv"))
    world.work()
    for row in list(world.table.rows.values()):
        world.dlq().inbox_changes.skip(row, note="")
    assert "more are partly loaded" not in Command(world, tmp_path, monkeypatch).run("list")


def test_delete_suggests_replace_only_while_the_message_exists(tmp_path, monkeypatch):
    world = ReplacementWorld(tmp_path)
    world.fail(csv_file(row6=-1))
    command = Command(world, tmp_path, monkeypatch)
    assert "dlq replace" in command.run("delete", "--id", "file")
    printed = command.run("delete", "--id", "file", "--go")
    assert ("dlq replace" in printed, "start-a-load-over" in printed) == (False, True)


def test_deleting_only_a_conflict_still_suggests_replace(tmp_path, monkeypatch):
    world = ReplacementWorld(tmp_path)
    world.fail(csv_file(row6=-1))
    world.send(world.envelope(csv_file(), identity="file", content_type="text/csv"))
    world.work()
    printed = Command(world, tmp_path, monkeypatch).run("delete", "--reason", "Conflict", "--go")
    assert "dlq replace" in " ".join(printed.split())
