"""The container, handler, and numbers in the guide to workers are correct."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
import tomllib
from typing import Any

import pytest
import typer.main

from claim_check import Event
from claim_check.testing import run_batch
from claim_check.worker import loop as worker
from claim_check.worker import queue
from claim_check_cdk.consumers import fargate_worker, worker_storage
from claim_check_ops.cli import app
from docs.examples.worker import child_process
from tests.support.examples import load
from tests.support.harness import Fakes
from tests.support.pages import DOCS, ROOT
from tests.support.worker_world import make_worker

EXAMPLE = DOCS / "examples" / "worker"
PAGE = (DOCS / "guides" / "workers.md").read_text(encoding="utf-8")
INSTRUCTIONS = dict(
    line.split(" ", 1) for line in (EXAMPLE / "Dockerfile").read_text(encoding="utf-8").splitlines() if line
)


def parsed(arguments: list[str]) -> dict[str, Any]:
    """What the command makes of its arguments; it refuses those it does not know."""
    commands: Any = typer.main.get_command(app)
    found: dict[str, Any] = commands.commands["worker"].make_context("worker", arguments).params
    return found


def test_the_container_entrypoint_is_a_valid_worker_command() -> None:
    command, group, *options = json.loads(INSTRUCTIONS["ENTRYPOINT"])
    assert (command, group) == ("claim-check", "worker")
    found = parsed(options)
    assert found["handler"] == "scans:handle"
    assert str(found["health_file"]) == fargate_worker.HEALTH_FILE
    assert INSTRUCTIONS["HEALTHCHECK"].partition("CMD ")[2] == fargate_worker.HEALTH_CHECK


def test_the_image_has_every_file_that_the_handler_imports(tmp_path):
    for name in INSTRUCTIONS["COPY"].split()[:-1]:
        shutil.copy(EXAMPLE / name, tmp_path)
    assert subprocess.run([sys.executable, "-c", "import scans"], cwd=tmp_path, check=False).returncode == 0


def test_the_worker_commands_on_the_page_parse() -> None:
    lines = re.findall(r"^claim-check worker (.*)$", PAGE, re.MULTILINE)
    assert lines
    for found in (parsed(line.split()) for line in lines):
        assert (found["handler"], found["concurrency"]) == ("scans:handle", None), "the pipeline chooses the mode"
        assert found["time_limit"] is not None, "the pipeline's timeout doesn't apply"


def test_the_container_installs_only_extras_that_exist() -> None:
    match = re.search(r"\[([a-z,]+)\]", INSTRUCTIONS["RUN"])
    assert match is not None
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    assert set(match[1].split(",")) <= set(project["optional-dependencies"])


@pytest.mark.parametrize("age, healthy", [(0, True), (50, True), (130, False), (None, False)])
def test_the_health_check_fails_if_the_health_file_is_missing_or_old(tmp_path, age, healthy) -> None:
    path = tmp_path / "healthy"
    if age is not None:
        path.touch()
        os.utime(path, (time.time() - age,) * 2)
    check = INSTRUCTIONS["HEALTHCHECK"].partition("CMD ")[2].replace("/dev/shm/healthy", str(path))  # noqa: S108 - the page's
    done = subprocess.run(["/bin/sh", "-c", check], capture_output=True, check=False)
    assert (done.returncode == 0) == healthy


def test_the_handler_with_a_child_process_runs_in_a_worker(capsys):
    world = Fakes()
    sent = world.send(world.envelope(b'{"pages": [1, 2]}'))
    make_worker(world, child_process.handle).run()
    assert capsys.readouterr().out == f"{sent.envelope.message_id}: 2 pages\n"


def test_the_child_process_ignores_ctrl_c(capsys, monkeypatch):
    submit = child_process.ProcessPoolExecutor.submit
    monkeypatch.setattr(
        child_process.ProcessPoolExecutor, "submit", lambda child, *_: submit(child, signal.getsignal, signal.SIGINT)
    )
    world = Fakes()
    world.send(world.envelope(b"{}"))
    make_worker(world, child_process.handle).run()
    assert capsys.readouterr().out.endswith(f": {signal.SIG_IGN} pages\n")


@pytest.fixture
def handle(monkeypatch):
    monkeypatch.syspath_prepend(EXAMPLE)
    monkeypatch.setenv("SIZES_TABLE", "sizes")
    return load("worker/scans.py").handle


def test_two_tenants_with_the_same_event_id_get_a_row_each(handle):
    events = [Event("Scanned", tenant_id=tenant, message_id="s-1", payload=b"scan") for tenant in ("acme", "globex")]
    assert run_batch(handle, events).rows("sizes") == [{"pk": "acme#s-1", "bytes": 4}, {"pk": "globex#s-1", "bytes": 4}]


def test_the_handler_runs_in_a_worker(capsys, handle):
    world = Fakes()
    sent = world.send(world.envelope(b"x" * 1000))
    make_worker(world, handle).run()
    assert capsys.readouterr().out == f"{sent.envelope.message_id}: 1000 bytes\n"
    assert world.row(sent).state == "COMPLETED"


@pytest.mark.parametrize(
    "text",
    [
        f" {worker_storage.IMAGE_GIB} GiB",
        f" {fargate_worker.IDLE_MINUTES} minutes",
    ],
)
def test_the_numbers_on_the_page_match_the_code(text: str) -> None:
    assert text in PAGE


def test_the_backoff_in_the_workers_docstring_matches_the_code() -> None:
    assert f" {queue.RECEIVE_BACKOFF.cap:.0f} seconds" in " ".join(worker.Worker.__doc__.split())


def test_a_worker_stops_within_five_seconds_after_its_grace_period() -> None:
    after_grace = worker.HANDLER_STOP_SECONDS + worker.RELEASE_SECONDS + worker.POLL_SECONDS + worker.SETTLE_SECONDS
    assert after_grace < 5 < fargate_worker.STOP_MARGIN_SECONDS
    assert re.search(r"`--grace`.* 5 seconds", PAGE)
