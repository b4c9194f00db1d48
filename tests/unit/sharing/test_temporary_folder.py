"""A consumer without a writable temporary folder, as in a container with a read-only root file system."""

import tempfile

import pytest

from claim_check.spec.limits import SMALL_PAYLOAD_BYTES
from tests.support.harness import Fakes


@pytest.mark.parametrize("was_found_once", [False, True])
def test_a_failure_due_to_a_missing_temporary_folder_does_not_count_toward_the_attempt_limit(
    monkeypatch, tmp_path, was_found_once
):
    def handle(message, _tx):
        message.rows()

    missing = str(tmp_path / "missing")
    world = Fakes()
    sent = world.send(world.envelope(b"id\n" + b"1234567890\n" * (SMALL_PAYLOAD_BYTES // 10)))
    world.send(world.envelope(b"id\n1\n"))
    with monkeypatch.context() as read_only:
        read_only.setenv("TMPDIR", missing)
        read_only.setattr(tempfile, "tempdir", missing if was_found_once else None)
        read_only.setattr(tempfile, "_candidate_tempdir_list", lambda: [missing])
        world.deliver(world.consumer(handle))
    row = world.row(sent)
    assert (row.state, row.attempts, row.last_code) == ("FAILED", 0, "Unavailable")
    assert "TMPDIR" in row.last_message
    assert missing in row.last_message
