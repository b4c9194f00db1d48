"""What ``claim-check dlq`` says about a message that SQS moved while its load was paused."""

from dataclasses import replace

import pytest

from claim_check.consume.inbox import PAUSED
from claim_check.consume.inbox.rows import Position
from tests.support.dlq_command import Command
from tests.support.dlq_world import DlqWorld, broken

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


def test_list_and_show_explain_it(run):
    listed = run("list")
    assert EXPLANATION in listed
    assert "420 items are committed" in listed
    [message] = run("list", "--messages", "--json")["messages"]
    assert message["committedItems"] == 420
    shown = run("show", message["sqsMessageId"])
    assert EXPLANATION in shown
    assert "committed items 420" in shown


def test_delete_says_that_committed_items_stay(run):
    assert "The committed items (420) stay in your tables." in run("delete", "--reason", PAUSED)
