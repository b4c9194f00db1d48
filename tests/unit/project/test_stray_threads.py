"""A test fails if one of its threads outlives it, or is running when an environment variable is removed."""

import os
import posix
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support import stray_threads
from tests.support.stray_threads import no_stray_threads
from tests.support.worker_world import Gate


@pytest.fixture
def start_handler(world):
    """A function that starts a batch on a thread, and returns the gate that its handler is waiting at."""
    gate = Gate()

    def start():
        world.send()
        pool.submit(world.deliver, world.consumer(lambda *_: gate.wait()))
        gate.reached()
        return gate

    with ThreadPoolExecutor(1) as pool:
        yield start
        gate.open()


def test_a_thread_that_keeps_running_is_reported_with_its_line(start_handler):
    with pytest.raises(pytest.fail.Exception, match=r"outlive.* at claim_check\.consume\.\w+:\d+"), no_stray_threads(0):
        start_handler()


def test_a_variable_that_is_removed_while_a_thread_runs_is_reported(monkeypatch, start_handler):
    def remove_too_early():
        start_handler()
        del os.environ["REMOVED"]

    monkeypatch.setenv("REMOVED", "1")
    with monkeypatch.context() as patch:
        patch.setattr(os, "unsetenv", posix.unsetenv)  # or this test's own check would fail it
        with pytest.raises(pytest.fail.Exception, match="REMOVED was removed"), no_stray_threads(0):
            remove_too_early()


def test_a_thread_gets_time_to_finish_and_may_stay_idle_in_its_pool(monkeypatch, world, start_handler):
    with no_stray_threads():
        gate = start_handler()
        monkeypatch.setattr(stray_threads, "sleep", lambda _: gate.open())
    assert [row.state for row in world.table.rows.values()] == ["COMPLETED"]
