"""A real worker process finishes a long, heavy job, or says why it didn't."""

import json
import os
import re
import signal
import threading
from contextlib import contextmanager

import pytest

from claim_check.aws.session import Clients
from tests.support.pages import EXAMPLES, ROOT
from tests.support.waiting import wait_until
from tests.support.worker_place import Place

pytestmark = [pytest.mark.integration, pytest.mark.slow]

HEAVY = "tests.support.heavy_handlers"
MODES = pytest.mark.parametrize("one_message", ["true", "false"], ids=["one message", "threads"])


@pytest.fixture
def place(embedded_aws, tmp_path):
    return Place(embedded_aws, Clients(embedded_aws.session), tmp_path, own_process_group=True)


@contextmanager
def working(place, handler, *options, one_message="true", **variables):
    """Send a message to a new worker. Yield its process, and a list that grows by each line that it prints."""
    place.send()
    variables |= {"PYTHONPATH": str(ROOT), "CLAIM_CHECK_ONE_MESSAGE": one_message}
    with place.worker("--handler", handler, *options, **variables) as process:
        printed = []

        def read(descriptor):
            with os.fdopen(descriptor) as output:
                printed.extend(output)

        threading.Thread(target=read, args=[os.dup(process.stdout.fileno())], daemon=True).start()
        yield process, printed


def line_with(text, printed):
    wait_until(lambda: text in "".join(printed), what=f"a line with {text!r}")
    return next(line for line in printed if text in line)


@pytest.mark.parametrize("one_message, processes", [("true", "1"), ("false", "1"), ("true", "2")])
def test_a_pool_of_forked_processes_ends(place, one_message, processes):
    with working(place, f"{HEAVY}:leaves_a_busy_pool", "--processes", processes, one_message=one_message):
        place.drained()
    assert set(place.effects()) == {"m0"}


@pytest.mark.parametrize("handler", ["pages_in_processes", "pages_in_a_pool"])
def test_forked_children_finish_their_pages_after_the_whole_group_gets_sigterm(place, handler):
    with working(place, f"{HEAVY}:{handler}", "--grace", "60") as (process, printed):
        place.started("a", "b", "c")
        os.killpg(process.pid, signal.SIGTERM)
        line_with("asked to stop", printed)
        place.go()
        assert process.wait(120) == 0
    assert set(place.effects()) == {"rendered-a", "rendered-b", "rendered-c"}


@MODES
@pytest.mark.parametrize("handler", ["handle", "deaf"])
def test_the_end_of_the_grace_period_names_the_interrupted_job(place, handler, one_message):
    with working(place, f"handlers_of_test:{handler}", "--grace", "2", one_message=one_message) as (process, printed):
        place.started("m0")
        process.terminate()
        line = json.loads(line_with("the grace period ended", printed))
    assert (line["level"], line["messageId"]) == ("WARNING", "m0")
    assert int(re.search(r"(\d+) seconds", line["message"])[1]) >= 2


@MODES
def test_a_call_that_holds_the_gil_is_reported(place, one_message):
    handler = f"{HEAVY}:holds_the_gil"
    with working(place, handler, "--visibility", "4", one_message=one_message, GIL_SECONDS="4") as (_, printed):
        line = json.loads(line_with("the heartbeat was late", printed))
    assert line["level"] == "WARNING"
    assert line["delaySeconds"] >= 2
    assert "GIL" in line["message"]


def test_the_guides_child_process_keeps_the_heartbeat_running(place):
    with working(place, f"{HEAVY}:holds_the_gil_in_a_child", "--visibility", "12", GIL_SECONDS="13") as (_, printed):
        place.drained()
        line_with('"Processed"', printed)
    assert "m0: 3 pages\n" in printed
    assert "the heartbeat was late" not in "".join(printed)


@MODES
def test_the_time_limit_logs_where_the_handler_is(place, one_message):
    with working(place, "handlers_of_test:deaf", "--time-limit", "5", one_message=one_message) as (_, printed):
        line = json.loads(line_with("has not returned in time", printed))
    assert re.search(r"handlers_of_test\.py:\d+ in deaf", line["frames"])


def test_the_variables_of_the_examples_image_locate_a_segfault(place):
    (line,) = re.findall(r"^ENV (.*)", (EXAMPLES / "worker" / "Dockerfile").read_text(), re.MULTILINE)
    variables = dict(pair.split("=") for pair in line.split())
    with working(place, f"{HEAVY}:segfaults", **variables) as (process, printed):
        assert "heavy_handlers.py" in line_with("in segfaults", printed)
        assert process.wait(60) == -signal.SIGSEGV
