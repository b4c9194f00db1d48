"""``claim-check worker`` explains invalid settings before it receives any message."""

import multiprocessing
import os
import signal
import subprocess
import sys
import time
import urllib.request
import weakref
from collections.abc import Callable
from multiprocessing.context import ForkContext, ForkProcess
from multiprocessing.pool import Pool
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from claim_check.errors import InvalidSetting, ReceiveRefused
from claim_check_ops.discovery.catalog import Catalog
from claim_check_ops.discovery.components import Consumer
from claim_check_ops.discovery.inventory import DeployedFunction
from claim_check_ops.shell import process
from claim_check_ops.shell.signals import terminable_pools
from tests.support.cli import run_cli

ENVIRONMENT = {
    "CLAIM_CHECK_CONSUMER": "c",
    "CLAIM_CHECK_BUCKET": "b",
    "CLAIM_CHECK_QUEUE_URL": "https://sqs/0/q",
    "CLAIM_CHECK_INBOX_TABLE": "t",
    "CLAIM_CHECK_INBOX_TTL_SECONDS": "86400",
    "AWS_DEFAULT_REGION": "us-east-1",
}
HANDLER = ["--handler", "claim_check_examples.documents:handle"]


def run(*options: str, environment: dict[str, str] | None = None) -> tuple[int, str]:
    """Exit code and output."""
    wanted = ENVIRONMENT if environment is None else environment
    result = run_cli("worker", *options, settings=wanted)
    return result.exit_code, result.output


@pytest.mark.parametrize(
    "options, text",
    [
        (["--concurrency", "0"], "CLAIM_CHECK_CONCURRENCY = '0'"),
        (["--visibility", "1"], "visibility_seconds = 1: must be a number from 2 to 3600"),
        (["--time-limit", "50000"], "time_limit_seconds = 50000.0: must be a number from 2 to 43080"),
        (["--grace", "13h"], "grace_seconds = 46800.0: must be a number from 0 to"),
        (["--retry-for", "15d"], "CLAIM_CHECK_RETRY_FOR_SECONDS = '1296000'"),
        (["--health-file", "no/such/folder/health"], "cannot be written: No such file or directory"),
        (["--handler", "no_such_module:handle"], "handler 'no_such_module:handle' cannot be imported"),
    ],
    ids=["concurrency", "visibility", "time limit", "grace", "retry for", "health file", "handler"],
)
def test_invalid_setting_exits_with_2(options: list[str], text: str) -> None:
    code, printed = run(*HANDLER, *options)
    assert (code, text in printed) == (2, True), printed


@pytest.mark.parametrize("given, seen", [(None, "false"), ("true", "true")])
def test_the_tracer_captures_no_responses_unless_the_user_says_so(monkeypatch, given, seen):
    def make(*_, **__):
        raise InvalidSetting(f"captures: {os.environ[name]}")

    name = "POWERTOOLS_TRACER_CAPTURE_RESPONSE"
    monkeypatch.setattr("claim_check.worker.wiring.worker", make)
    assert f"captures: {seen}" in run(*HANDLER, environment={**ENVIRONMENT, name: given})[1]


def test_missing_setting_is_named_in_the_error() -> None:
    code, printed = run(*HANDLER, environment={})
    assert (code, "CLAIM_CHECK_CONSUMER is not set" in printed) == (2, True), printed


class Fake:
    """A scripted worker that records its settings."""

    def __init__(self, act: Callable[[Fake], None]) -> None:
        self.act = act
        self.stops = 0
        self.made: dict[str, Any] = {}

    def make(self, settings: Any, **options: Any) -> Fake:
        """Stand in for `claim_check.worker.wiring.worker`."""
        self.made = {"settings": settings, **options}
        return self

    def run(self) -> None:
        self.act(self)

    def stop(self) -> None:
        self.stops += 1


def with_fake(monkeypatch: pytest.MonkeyPatch, act: Callable[[Fake], None], *options: str) -> tuple[Fake, int, str]:
    fake = Fake(act)
    monkeypatch.setattr("claim_check.worker.wiring.worker", fake.make)
    return fake, *run(*HANDLER, *options)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signal_stops_the_worker_gracefully(monkeypatch: pytest.MonkeyPatch, number: signal.Signals) -> None:
    before = signal.getsignal(number)
    fake, code, printed = with_fake(monkeypatch, lambda _: signal.raise_signal(number))
    assert (fake.stops, code, printed) == (1, 0, "")
    assert signal.getsignal(number) is before


def test_health_file_exists_only_while_the_worker_is_running(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    health = tmp_path / "health"
    health.touch()  # left by an earlier process
    seen: list[bool] = []

    def act(worker: Fake) -> None:
        seen.append(health.exists())
        worker.made["alive"]()
        seen.append(health.exists())

    with_fake(monkeypatch, act, "--health-file", str(health))
    assert [*seen, health.exists()] == [False, True, False]


def test_worker_keeps_running_if_the_health_file_becomes_unwritable(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    folder = tmp_path / "folder"
    folder.mkdir()

    def act(worker: Fake) -> None:
        folder.rmdir()
        worker.made["alive"]()

    _, code, _ = with_fake(monkeypatch, act, "--health-file", str(folder / "health"))
    assert code == 0


def test_options_and_variables_reach_the_worker(monkeypatch: pytest.MonkeyPatch) -> None:
    fake, _, _ = with_fake(
        monkeypatch,
        lambda _: None,
        *("--concurrency", "7", "--queue-url", "https://sqs/0/other", "--visibility", "30", "--time-limit", "100"),
    )
    settings = fake.made.pop("settings")
    assert (settings.concurrency, settings.queue_url, settings.consumer) == (7, "https://sqs/0/other", "c")
    assert settings.handler == HANDLER[1]
    assert fake.made == {"visibility_seconds": 30, "time_limit_seconds": 100, "grace_seconds": 5, "alive": None}


@pytest.mark.parametrize("function", ["scans-function", None])
def test_the_handler_gets_the_variables_of_the_consumers_function_that_the_shell_lacks(monkeypatch, function):
    for_handler = {"INVOICES_TABLE": "invoices", "CLAIM_CHECK_OUTBOX_TABLE": "outbox"}
    for_lambda = dict.fromkeys(["AWS_LAMBDA_EXEC_WRAPPER", "PYTHONHOME", "LD_PRELOAD", "TMPDIR"], "lambda")
    for_lambda["PGSSLROOTCERT"] = "/var/task/uploads/bundle.pem"
    variables = ENVIRONMENT | for_handler | for_lambda | {"COLOR": "deployed", "CLAIM_CHECK_CONSUMER": "deployed"}
    monkeypatch.setattr(Catalog, "one", lambda *_: Consumer([DeployedFunction(function, variables)]))
    seen = {}
    with patch.dict(os.environ, {"COLOR": "shell"}):
        for name in for_lambda:
            os.environ.pop(name, None)
        fake, code, printed = with_fake(monkeypatch, lambda _: seen.update(os.environ), "--consumer", "Shop/scans")
    assert code == 0, printed
    assert {name: seen[name] for name in for_handler | for_lambda if name in seen} == (for_handler if function else {})
    assert (seen["COLOR"], fake.made["settings"].consumer) == ("shell", "deployed")


def inherit(monkeypatch, variables, observe):
    """Run a worker for a function with these variables. Return the result, and what the handler's import observes."""
    function = DeployedFunction("scans-function", ENVIRONMENT | variables)
    monkeypatch.setattr(Catalog, "one", lambda *_: Consumer([function]))
    seen = []
    monkeypatch.setattr("claim_check.worker.wiring.worker", lambda *_, **__: seen.append(observe()) or Fake(id))
    with patch.dict(os.environ, {"COLOR": "shell", "AWS_DEFAULT_REGION": "us-east-1"}, clear=True):
        result = run_cli("worker", *HANDLER, "--consumer", "Shop/scans")
    time.tzset()
    assert result.exit_code == 0, result.output
    return result, seen[0]


def test_the_functions_proxies_are_not_copied(monkeypatch):
    proxies = ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY"]
    others = {"RDS_PROXY", "HTTP_PROXY_USER"}
    variables = dict.fromkeys([*proxies, *map(str.lower, proxies), *others], "deployed")
    _, names = inherit(monkeypatch, variables, lambda: set(os.environ))
    assert names & set(variables) == others


def test_the_functions_time_zone_applies_before_the_handler_is_imported(monkeypatch):
    _, offset = inherit(monkeypatch, {"TZ": "ABC-9:10"}, lambda: time.timezone)
    assert offset == -(9 * 3600 + 600)


def test_copied_and_skipped_names_go_to_standard_error_without_values(monkeypatch):
    result, _ = inherit(monkeypatch, dict.fromkeys(["STAGE", "COLOR", "no_proxy"], "secret"), lambda: None)
    copied, skipped = (line.split(": ")[1].split(", ") for line in result.stderr.splitlines())
    assert [name for name in copied if not name.startswith("CLAIM_CHECK_")] == ["STAGE"]
    assert skipped == ["AWS_DEFAULT_REGION", "COLOR", "no_proxy"]
    assert (result.stdout, "secret" in result.stderr) == ("", False)


def test_duration_options_accept_a_unit(monkeypatch: pytest.MonkeyPatch) -> None:
    fake, _, _ = with_fake(
        monkeypatch, lambda _: None, "--visibility", "2 min", "--time-limit", "1h", "--grace", "0.5s"
    )
    assert [fake.made[f"{name}_seconds"] for name in ("visibility", "time_limit", "grace")] == [120, 3600, 0.5]


def test_rejected_receive_exits_with_1(monkeypatch: pytest.MonkeyPatch) -> None:
    def act(_: Fake) -> None:
        raise ReceiveRefused("SQS refused the receive: NonExistentQueue")

    _, code, printed = with_fake(monkeypatch, act)
    assert (code, printed) == (1, "ReceiveRefused: SQS refused the receive: NonExistentQueue\n")


@pytest.mark.parametrize(
    "variables, options, expected",
    [
        ({}, [], (True, 1)),
        ({}, ["--concurrency", "1"], (True, 1)),
        ({}, ["--concurrency", "8"], (False, 8)),
        ({"CLAIM_CHECK_ONE_MESSAGE": "true"}, ["--concurrency", "8"], (False, 8)),
        ({"CLAIM_CHECK_CONCURRENCY": "10"}, [], (False, 10)),
    ],
)
def test_the_worker_takes_one_message_unless_its_concurrency_is_over_1(monkeypatch, variables, options, expected):
    fake = Fake(lambda _: None)
    monkeypatch.setattr("claim_check.worker.wiring.worker", fake.make)
    run(*HANDLER, *options, environment=ENVIRONMENT | variables)
    assert (fake.made["settings"].one_message, fake.made["settings"].concurrency) == expected


GIVES_UP = """
import threading, types
from concurrent.futures import ThreadPoolExecutor
from claim_check.errors import DeadlineExceeded
from claim_check_ops.shell import process

def run():
    ThreadPoolExecutor().submit(threading.Event().wait)
    raise DeadlineExceeded("stuck")

process._EXIT_SECONDS = 0
process.FAILED = 42
process.run_until_stopped(types.SimpleNamespace(run=run, stop=print))
"""


def test_a_worker_that_gives_up_exits_although_its_handler_hangs_in_a_thread_pool():
    ended = subprocess.run([sys.executable, "-c", GIVES_UP], timeout=60, check=False)
    assert ended.returncode == 42


@pytest.mark.parametrize("of_system", [{}, {"https": "http://proxy.test:3128"}])
def test_on_macos_forked_workers_find_their_proxies_without_asking_the_system(monkeypatch, of_system):
    monkeypatch.setattr("claim_check_ops.shell.process.getproxies", lambda: of_system)
    with patch.dict(os.environ, clear=True), patch("sys.platform", "darwin"):
        process._export_proxies_before_fork()
        assert urllib.request.getproxies_environment() == (of_system or {"no": "localhost"})


# --- How a handler's process pool is ended ----------------------------------------------------------------------------


def test_a_contexts_own_process_is_asked_to_end_before_it_is_killed():
    calls = []

    class Recorded(ForkProcess):
        def terminate(self):
            calls.append("terminate")

        def join(self, timeout=None):
            calls.append(timeout)

        def kill(self):
            calls.append("kill")

    class Context(ForkContext):
        Process = Recorded

    with terminable_pools():
        process = Pool.Process(Context())
    process.terminate()
    assert calls == ["terminate", 0.1, "kill"]


def test_a_pools_process_is_freed_without_the_garbage_collector():
    with terminable_pools():
        reference = weakref.ref(Pool.Process(multiprocessing.get_context("fork")))
    assert reference() is None


@pytest.mark.parametrize("method", ["spawn", "forkserver"])
def test_other_start_methods_are_left_alone(method):
    with terminable_pools():
        assert "terminate" not in vars(Pool.Process(multiprocessing.get_context(method)))


def test_the_pool_class_is_restored():
    before = dict(vars(Pool))
    with terminable_pools():
        assert vars(Pool) != before
    assert vars(Pool) == before
