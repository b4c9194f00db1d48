"""A failed worker's process ends, whatever its handler has left running, but no other process is cut short."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from tests.unit.ops.cli.test_worker import ENVIRONMENT

pytestmark = pytest.mark.slow

EXAMPLE = Path(__file__).parents[4] / "docs" / "examples" / "worker"
PROGRAM = """
import faulthandler, multiprocessing, os, runpy, signal, sys, threading, types
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from claim_check.worker import wiring
from claim_check.errors import DeadlineExceeded, InvalidSetting, ReceiveRefused
from claim_check_ops.shell import process
from claim_check_ops.__main__ import main
from claim_check_ops.cli import app

stopped = threading.Event()
both_started = multiprocessing.Barrier(2)

def hang_in_thread():
    ThreadPoolExecutor().submit(threading.Event().wait)

def hang_in_process():
    ProcessPoolExecutor(1, multiprocessing.get_context("fork")).submit(signal.pause)

def outlast_any_forced_exit():
    for thread in threading.enumerate():
        if isinstance(thread, threading.Timer):
            thread.join()
    print("survived", flush=True)

def run():
    {run}

def make(*_, **__):
    {make}
    return types.SimpleNamespace(run=run, stop=stopped.set)

wiring.worker = make
process._EXIT_SECONDS = 0
process._STOP_SECONDS = 3600
try:
    {start}
finally:
    outlast_any_forced_exit()
"""


@pytest.fixture
def run_worker(tmp_path):
    """Run the CLI with a worker whose loop is the code in ``run``. Return its exit code and its standard output."""

    def run_worker(run, *, make="", start="main()", processes=1):
        program = PROGRAM.format(run=run, make=make, start=start)
        command = [sys.executable, "-c", program, "worker", "--handler", "a:b", "--processes", str(processes)]
        output = tmp_path / "output"
        with (
            output.open("w") as file,
            subprocess.Popen(command, env=os.environ | ENVIRONMENT, stdout=file, start_new_session=True) as worker,
        ):
            try:
                return worker.wait(60), output.read_text()
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(worker.pid, signal.SIGKILL)

    return run_worker


@pytest.mark.parametrize(
    "run, code",
    [
        ("hang_in_thread(); raise MemoryError", 1),
        ("hang_in_thread(); raise KeyboardInterrupt", 1),
        ("hang_in_thread(); raise ReceiveRefused('no queue')", 1),
        ("hang_in_thread(); sys.exit()", 0),
        ("hang_in_thread(); sys.exit('why')", 1),
        ("hang_in_process(); sys.exit(3)", 3),
    ],
)
def test_a_failed_worker_exits_with_its_code(run_worker, run, code):
    assert run_worker(run) == (code, "")


def test_a_worker_that_cannot_start_exits_although_its_handlers_module_started_a_thread(run_worker):
    assert run_worker("pass", make="hang_in_thread(); raise InvalidSetting('wrong')") == (2, "")


@pytest.mark.parametrize("end, code", [("sys.exit(3)", 3), ("1 / 0", 1), ("signal.raise_signal(signal.SIGKILL)", 1)])
def test_when_a_child_with_an_executor_fails_its_sibling_stops_gracefully(run_worker, end, code):
    run = f"if both_started.wait(): hang_in_process(); {end}\n    stopped.wait(); print('stopped')"
    assert run_worker(run, processes=2) == (code, "stopped\nsurvived\n")


def test_the_parent_exits_when_all_children_were_killed_and_left_their_executors(run_worker):
    run = "hang_in_process(); signal.raise_signal(signal.SIGKILL)"
    assert run_worker(run, processes=2) == (1, "survived\n")


@pytest.mark.parametrize("end, code", [("return", 0), ("sys.exit(3)", 3)])
def test_no_exit_is_forced_after_a_signal(run_worker, end, code):
    assert run_worker(f"signal.raise_signal(signal.SIGTERM); {end}") == (code, "survived\n")


@pytest.mark.parametrize("error, output", [("ReceiveRefused", "survived\n"), ("DeadlineExceeded", "")])
def test_a_program_that_calls_the_cli_is_ended_only_if_the_worker_gives_up(run_worker, error, output):
    assert run_worker(f"raise {error}('why')", start="app()") == (1, output)


def test_the_example_exits_after_a_failure(run_worker):
    start = (
        "later = faulthandler.dump_traceback_later; "
        "faulthandler.dump_traceback_later = lambda _, **options: later(0.01, **options); "
        f"sys.path.append({str(EXAMPLE)!r}); runpy.run_module('scans', run_name='__main__')"
    )
    code, output = run_worker("print('ran', flush=True); hang_in_thread(); 1 / 0", start=start)
    assert (code, output.split()[0]) == (1, "ran")
