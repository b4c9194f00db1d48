"""The operator's commands in a process that imitates Windows."""

import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import urllib3

from claim_check.aws.session import Clients
from claim_check.settings import ConsumerSettings
from claim_check_ops.local import EmbeddedAws
from tests.support import like_windows
from tests.support.tables import create_table
from tests.support.waiting import wait_until
from tests.support.worker_world import PATIENCE_SECONDS

pytestmark = [pytest.mark.integration, pytest.mark.slow]

HANDLER = """
from claim_check import PermanentError


def handle(message, tx):
    print("handled", message.text())
    raise PermanentError("refused")
"""

EVERY_HELP = """
import runpy, sys

runpy.run_path(sys.argv[1])["imitate_windows"]()

import typer
from claim_check_ops.cli import app

def show_help(command, words):
    assert root.main([*words, "--help"], "claim-check", standalone_mode=False) == 0
    if words == []:
        assert not [name for name in sys.modules if name.startswith(("claim_check_ops.local", "flask"))]
    for name, child in getattr(command, "commands", {}).items():
        show_help(child, [*words, name])

root = typer.main.get_command(app)
show_help(root, [])
"""


class Windows:
    """A pipeline without a function, and commands that find it by their environment variables."""

    def __init__(self, aws: EmbeddedAws, folder: Path) -> None:
        self.folder = folder
        self.sqs = aws.sqs
        self.dlq_url = aws.sqs.create_queue(QueueName="windows-dlq")["QueueUrl"]
        clients = Clients(aws.session)
        clients.s3.create_bucket(Bucket="windows")
        self.variables = aws.process_environment() | ConsumerSettings.to_environment(
            consumer="windows",
            bucket="windows",
            queue_url=aws.sqs.create_queue(QueueName="windows")["QueueUrl"],
            dlq_url=self.dlq_url,
            inbox_table=create_table(clients),
            inbox_ttl_seconds=86_400,
            handler="refusing:handle",
        )
        (folder / "refusing.py").write_text(HANDLER, encoding="utf-8")

    @contextmanager
    def started(self, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
        """A running command, which is killed at the end of the block."""
        command = [sys.executable, "-P", like_windows.__file__, "claim_check_ops", *arguments]
        with subprocess.Popen(
            command, cwd=self.folder, env=self.variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def run(self, *arguments: str, code: int = 0) -> str:
        with self.started(*arguments) as process:
            printed = process.communicate()[0].decode("cp1252")
        assert process.returncode == code, printed
        return printed

    def dead_lettered(self) -> int:
        attributes = self.sqs.get_queue_attributes(QueueUrl=self.dlq_url, AttributeNames=["All"])["Attributes"]
        return int(attributes["ApproximateNumberOfMessages"])


@pytest.fixture(scope="module")
def windows(embedded_aws: EmbeddedAws, tmp_path_factory: pytest.TempPathFactory) -> Windows:
    return Windows(embedded_aws, tmp_path_factory.mktemp("windows"))


def test_every_command_prints_help_and_only_the_local_subcommands_import_the_emulator() -> None:
    command = [sys.executable, "-c", EVERY_HELP, like_windows.__file__]
    done = subprocess.run(command, capture_output=True, encoding="cp1252", check=False)
    assert done.returncode == 0, done.stderr
    for words in ("send", "dlq redrive", "local up"):
        assert f"Usage: claim-check {words} " in done.stdout


def test_a_file_is_sent_handled_and_found_in_the_dead_letter_queue(windows: Windows) -> None:
    (windows.folder / "café 請求.csv").write_text("é 😀", encoding="utf-8")
    printed = windows.run("send", "café 請求.csv", "--tenant", "t-1", "--type", "Filed", "--id", "file-1")
    assert printed.endswith("café \\u8acb\\u6c42.csv\n")

    with windows.started("worker", "--handler", "refusing:handle") as worker:
        wait_until(lambda: windows.dead_lettered() or worker.poll() is not None, what="a dead-lettered message")
        worker.send_signal(like_windows.CTRL_BREAK)
        lines = worker.communicate(timeout=PATIENCE_SECONDS)[0].decode("utf-8").splitlines()
    assert worker.returncode == 0, lines
    assert "handled é 😀" in lines
    assert "worker stopped" in [json.loads(line).get("message") for line in lines if line.startswith("{")]

    assert "dead-lettered messages: 1" in windows.run("status", code=1)
    assert "file-1" in windows.run("dlq", "list", "--messages")


def test_worker_rejects_multiple_processes(windows: Windows) -> None:
    printed = windows.run("worker", "--handler", "refusing:handle", "--processes", "2", code=2)
    assert printed == "--processes 2: not supported on Windows. Fix: omit it, and start the command 2 times\n"


def test_ui_serves_javascript_with_the_right_mime_type_and_stops_on_ctrl_c(windows: Windows) -> None:
    with windows.started("ui") as ui, urllib3.PoolManager() as http:
        address = ui.stdout.readline().decode().strip()
        assert address.startswith("http://127.0.0.1:"), ui.stdout.read()
        script = http.request("GET", f"{address}static/page.js")
        ui.send_signal(signal.SIGINT)
        printed = ui.communicate(timeout=PATIENCE_SECONDS)[0]
    assert script.headers["Content-Type"].startswith("text/javascript")
    assert ui.returncode == 0, printed


def test_all_template_tests_can_be_collected_and_one_with_cdk_nag_passes(tmp_path: Path) -> None:
    selection = ("-k", "test_overview.py and test_cdk_nag")
    command = [sys.executable, like_windows.__file__, "pytest", "tests/infrastructure", *selection]
    command.append(f"--basetemp={tmp_path}")  # otherwise pytest calls os.getuid, because it knows that this is POSIX
    done = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, encoding="cp1252", check=False)
    assert done.returncode == 0, done.stdout + done.stderr
