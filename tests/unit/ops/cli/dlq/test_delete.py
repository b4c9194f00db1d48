"""``claim-check dlq delete``: its backup, and what it leaves in the inbox."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from claim_check.dead_letters.archive import decode_archived
from claim_check_ops.shell.text import operator
from tests.support.dlq_command import Command
from tests.support.dlq_world import DlqWorld
from tests.support.harness import documents


def test_delete_backs_up_the_messages_to_a_private_file(command: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    command.world.dead(12)
    spoiled = command.world.put_dead("{")
    command.run("delete", "--go", code=2)
    for option in ("--error", "--reason", "--tenant", "--type", "--id"):
        assert "must not be empty" in command.run("delete", option, "", "--go", code=2)
    assert "add --go" in command.run("delete", "--reason", "HandlerFailed")
    assert "No message matches your filters (13 messages searched)" in command.run(
        "delete", "--reason", "handlerfailed", "--go", code=2
    )
    assert len(command.world.dead_ids()) == 13
    assert list(command.folder.iterdir()) == []
    bodies = [one.message.body for one in command.world.queue.messages(command.world.dlq_url)][:12]
    with monkeypatch.context() as patched:
        patched.setattr(Path, "touch", Mock(side_effect=PermissionError("read-only")))
        assert "read-only" in command.run("delete", "--reason", "HandlerFailed", "--go", code=1)
        assert len(command.world.dead_ids()) == 13
    report = command.run("delete", "--reason", "HandlerFailed", "--go", "--json")
    copies = command.folder / report["copies"]
    assert [decode_archived(line).delivery.body for line in copies.read_bytes().splitlines()] == bodies
    assert copies.stat().st_mode & 0o077 == 0
    assert command.world.dead_ids() == [spoiled]


def test_delete_marks_inbox_rows_as_deleted_and_reports_unseen_messages(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    command = Command(world := DlqWorld(fifo=True), tmp_path, monkeypatch)
    first, *_, last = (one.envelope for one in world.dead(15))
    ids = ("--id", first.message_id, "--id", last.message_id)
    assert command.run("delete", *ids, "--note", "why", "--go", "--json", code=1)["unseen"] == 5
    (row,) = (one for one in world.table.rows.values() if one.last_code == "Deleted")
    assert row.message_id == first.message_id
    assert row.last_message == f"deleted by {operator()} at 2026-07-06T10:15:30Z: why"
    assert row.ttl <= world.clock.now() + 86_400
    world.clock.sleep(301)  # SQS would drop the same event as a duplicate
    world.send(first, group="g-0")
    world.settle(lambda: world.consumer(documents))
    assert world.table.rows[row.key].state == "COMPLETED"
