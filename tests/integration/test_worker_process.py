"""``claim-check worker`` as a real process: signals, kills, long handlers, zombies."""

import json
import os
import signal
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from claim_check.aws.session import Clients
from claim_check_ops.local import EmbeddedAws
from tests.support.waiting import wait_until
from tests.support.worker_place import Place

pytestmark = [pytest.mark.integration, pytest.mark.slow]

VISIBILITY = "6"
"""Seconds. A heartbeat extends it, and may come late here."""


@pytest.fixture
def make(embedded_aws: EmbeddedAws, tmp_path: Path) -> Callable[..., Place]:
    return lambda **options: Place(embedded_aws, Clients(embedded_aws.session), tmp_path, **options)


def ended(process: subprocess.Popen[str]) -> str:
    """Wait for the end of a process; returns what it printed that was not yet read."""
    printed = process.stdout.read()
    process.wait()
    return printed


def printed_until(process: subprocess.Popen[str], text: str) -> str:
    """Wait for a line with this text; returns it and the lines before it."""
    printed = ""
    for line in process.stdout:
        printed += line
        if text in line:
            return printed
    pytest.fail(f"The process ended without {text!r}:\n{printed}")


def lines(printed: str) -> list[dict[str, Any]]:
    """Log lines and metrics: every one is JSON."""
    return [json.loads(line) for line in printed.splitlines()]


def events(printed: str) -> Sequence[str]:
    return [str(line["message"]) for line in lines(printed) if "message" in line]


def test_sigterm_lets_handlers_finish(make: Callable[..., Place]) -> None:
    place, health = make(), "health"
    names = place.send(3)
    with place.worker("--concurrency", "3", "--health-file", health) as process:
        place.started(*names)
        assert (place.folder / health).exists()
        process.terminate()
        printed = printed_until(process, "asked to stop")
        place.go()
        printed += ended(process)
    assert process.returncode == 0, printed
    assert place.effects() == dict.fromkeys(names, process.pid)
    assert place.queued() == (0, 0)
    assert not (place.folder / health).exists()
    assert events(printed) == ["worker started", "worker is asked to stop", "worker stopped"]
    assert sum(line.get("Processed", [0])[0] for line in lines(printed)) == 3


def test_shutdown_releases_messages_whose_handlers_do_not_finish(make: Callable[..., Place]) -> None:
    place = make(fifo=True)
    names = place.send(3)
    with place.worker("--grace", "1", handler="deaf") as process:
        place.started("m0")
        process.send_signal(signal.SIGINT)
        printed = ended(process)
    assert process.returncode == 0, printed
    wait_until(lambda: place.queued() == (3, 0), what="all of the group to be visible")
    row = place.row("m0")
    assert (row.state, row.attempts, row.last_code) == ("FAILED", 0, "WorkerStopped")
    place.go()
    with place.worker(handler="deaf") as second:
        place.drained()
    assert place.effects() == dict.fromkeys(names, second.pid)
    assert place.row("m0").attempts == 1


def test_message_is_redelivered_after_sigkill_during_its_handler(make: Callable[..., Place]) -> None:
    place = make()
    names = place.send(2)
    with place.worker("--concurrency", "2", "--visibility", VISIBILITY) as first:
        place.started(*names)
        first.kill()
    assert place.effects() == {}
    place.go()
    with place.worker("--concurrency", "2", "--visibility", VISIBILITY) as second:
        place.drained()
    assert place.effects() == dict.fromkeys(names, second.pid)
    assert [place.row(name).attempts for name in names] == [2, 2]
    assert place.marks("started-m0") == [str(first.pid), str(second.pid)]


def test_handler_that_outlasts_the_visibility_timeout_gets_its_message_once(make: Callable[..., Place]) -> None:
    place = make()
    place.send()
    options = ("--visibility", "10", "--grace", "0.2")
    with place.worker(*options) as process, place.worker(*options) as other:
        place.started("m0")
        lease = place.row("m0").lease_until
        wait_until(lambda: place.row("m0").lease_until > lease + 10, what="extensions beyond the first visibility")
        place.go()
        place.drained()
        process.terminate()
        other.terminate()
        printed = lines(ended(process)) + lines(ended(other))
    assert len(place.marks("started-m0")) == 1
    assert place.row("m0").attempts == 1
    assert set(place.effects()) == {"m0"}
    assert len([line for line in printed if "MessageAgeSeconds" in line]) == 1  # received once
    assert not [line for line in printed if "Deferred" in line]


def test_suspended_worker_loses_its_lease_and_commits_nothing(make: Callable[..., Place]) -> None:
    place = make()
    place.send()
    with place.worker("--visibility", VISIBILITY) as zombie:
        place.started("m0")
        zombie.send_signal(signal.SIGSTOP)
        with place.worker("--visibility", VISIBILITY) as second:
            wait_until(lambda: len(place.marks("started-m0")) == 2, what="the message comes back to another worker")
            place.go()
            place.drained()
        zombie.send_signal(signal.SIGCONT)
        printed_until(zombie, "LostLease")  # whether its heartbeat or its commit is first
        zombie.terminate()
        ended(zombie)
    assert place.effects() == {"m0": second.pid}
    assert place.row("m0").state == "COMPLETED"


def test_second_signal_exits_immediately(make: Callable[..., Place]) -> None:
    place = make()
    place.send()
    with place.worker(handler="deaf") as process:
        place.started("m0")
        process.terminate()
        printed_until(process, "asked to stop")
        process.terminate()
        ended(process)
    assert process.returncode == 128 + signal.SIGTERM


def test_handler_that_exits_the_process_sets_the_exit_code(make: Callable[..., Place]) -> None:
    place = make()
    place.send()
    with place.worker(handler="quitting") as process:
        printed = ended(process)
    assert process.returncode == 7, printed
    assert place.queued() == (0, 1)


def test_missing_queue_exits_with_1_without_a_traceback(make: Callable[..., Place]) -> None:
    with make().worker("--queue-url", "http://127.0.0.1/000000000000/nowhere") as process:
        printed = ended(process)
    assert "SQS rejected the receive request: NonExistentQueue" in printed
    assert process.returncode == 1
    assert "Traceback" not in printed


@pytest.mark.parametrize("end, code", [("stop", 0), ("kill one", 1), ("kill the first", -signal.SIGKILL)])
def test_multiple_processes_share_the_work_and_exit_together(make: Callable[..., Place], end: str, code: int) -> None:
    place = make()
    names = place.send(2)
    with place.worker("--processes", "2", "--concurrency", "1", "--health-file", "health") as process:
        place.started(*names)
        wait_until((place.folder / "health").exists, what="the health file")
        place.go()
        place.drained()
        one, _ = set(place.effects().values()) - {process.pid}
        os.kill(one if end == "kill one" else process.pid, signal.SIGTERM if end == "stop" else signal.SIGKILL)
        assert lines(ended(process)), "the output ends when all processes have ended"
    assert process.returncode == code


@pytest.mark.parametrize("processes", ["1", "2"])
def test_a_printed_line_is_written_in_one_piece_even_if_python_is_unbuffered(make, processes):
    place = make()
    place.send()
    with place.worker("--processes", processes, handler="printing", PYTHONUNBUFFERED="1") as process:
        place.drained()
        process.terminate()
        assert "another line" in ended(process).splitlines()
