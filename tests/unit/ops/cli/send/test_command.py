"""The command ``claim-check send``: what it prints, and exit codes that a script can use."""

import errno
import json
import os
import re
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from claim_check.errors import PublishError
from claim_check.messages.envelope_codec import decode
from claim_check.settings import ProducerSettings
from claim_check_ops.cli import app
from claim_check_ops.shell import terminal
from tests.support.send_world import FIFO, STANDARD, SenderOnFakes

WHO = ["--tenant", "t-1", "--type", "DocumentUploaded"]


class Command:
    """Runs ``claim-check send`` with a producer on fakes."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.world = SenderOnFakes()
        self.settings: list[ProducerSettings] = []
        monkeypatch.setattr("claim_check_ops.cli.send._producer", self._producer)

    def _producer(self, settings: ProducerSettings) -> Any:
        self.settings.append(settings)
        self.world = SenderOnFakes(settings.queue_url) if settings.queue_url != self.world.url else self.world
        return self.world.producer

    def run(self, *arguments: str, queue_url: str = STANDARD, stdin: bytes = b"") -> Any:
        absent = {name: None for name in os.environ if name.startswith("CLAIM_CHECK_")}
        environment = {
            "CLAIM_CHECK_BUCKET": "b",
            "CLAIM_CHECK_QUEUE_URL": queue_url,
            "CLAIM_CHECK_BEFORE_SEND_SECONDS": "3600",
        }
        result = CliRunner().invoke(app, ["send", *arguments], env={**absent, **environment}, input=stdin)
        assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
        return result


@pytest.fixture
def command(monkeypatch: pytest.MonkeyPatch) -> Command:
    return Command(monkeypatch)


@pytest.fixture
def pdf(tmp_path: Path) -> str:
    path = tmp_path / "contract.pdf"
    path.write_bytes(b"%PDF-1.7")
    return str(path)


@pytest.fixture
def note(tmp_path: Path) -> str:
    path = tmp_path / "note.json"
    path.write_bytes(b'{"a":1}')
    return str(path)


def test_send_prints_a_line_for_each_published_file_and_exits_with_0(command: Command, pdf: str, note: str) -> None:
    result = command.run(pdf, note, *WHO)
    assert result.exit_code == 0
    envelopes = [decode(one.message.body) for one in command.world.queue.messages(STANDARD)]
    lines = result.stdout.splitlines()
    assert [line.split()[:2] for line in lines] == [
        [envelopes[0].message_id, "claim"],
        [envelopes[1].message_id, "inline"],
    ]
    assert lines[0].endswith(pdf)
    assert result.stderr == ""
    assert [(one.tenant_id, one.event_type) for one in envelopes] == [("t-1", "DocumentUploaded")] * 2


def test_the_json_option_makes_the_send_command_print_a_single_json_document(command: Command, pdf: str) -> None:
    result = command.run(pdf, *WHO, "--json", "--id", "doc-1", "--idempotency-key", "doc-1-v3")
    found = json.loads(result.stdout)
    assert (found["published"], found["failed"]) == (1, 0)
    (row,) = found["files"]
    assert set(row) == {"file", "messageId", "idempotencyKey", "sqsMessageId", "delivery", "contentLength", "sha256"}
    assert (row["file"], row["messageId"], row["idempotencyKey"]) == (pdf, "doc-1", "doc-1-v3")


def test_a_failed_file_is_reported_with_its_id_and_exits_with_1(command: Command, pdf: str, note: str) -> None:
    command.world.faults.fail("put_if_absent", PublishError("S3 refused the payload: AccessDenied"))
    result = command.run(pdf, note, *WHO)
    assert result.exit_code == 1
    assert len(result.stdout.splitlines()) == 1
    assert "AccessDenied" in result.stderr
    assert pdf in result.stderr.replace("\n", "")
    command.world.faults.fail("put_if_absent", PublishError("S3 refused the payload: AccessDenied"))
    found = json.loads(command.run(pdf, note, *WHO, "--json").stdout)
    assert (found["published"], found["failed"]) == (1, 1)
    assert found["files"][0]["error"]["type"] == "PublishError"
    assert found["files"][0]["messageId"]


def test_an_interrupt_exits_with_130_and_lists_files_that_may_be_unsent(
    command: Command, pdf: str, tmp_path: Path
) -> None:
    large = tmp_path / "large"
    with large.open("wb") as file:
        file.truncate(9 * 2**20)
    command.world.faults.fail("put_if_absent", KeyboardInterrupt(), skip=1)
    result = command.run(pdf, str(large), "--json", *WHO)
    assert result.exit_code == 130
    found = json.loads(result.stdout)
    assert (found["published"], found["failed"]) == (1, 1)
    assert found["files"][1]["error"]["type"] == "Interrupted"
    assert found["files"][1]["messageId"] in result.stderr


@pytest.mark.parametrize(
    "batched_bytes, last_fails, unsent",
    [(0, False, ["c", "d"]), (100, False, []), (100, True, ["d"])],
    ids=["one by one", "one batch", "one batch with a failure"],
)
def test_a_closed_pipe_lists_exactly_the_unsent_files(
    command, monkeypatch, tmp_path, *, batched_bytes, last_fails, unsent
):
    echo = terminal.echo

    def echo_into_head(line, *, err=False):
        if not err and not line.endswith(" a"):
            raise BrokenPipeError(errno.EPIPE, "Broken pipe")
        echo(line, err=err)

    monkeypatch.setattr(terminal, "echo", echo_into_head)
    monkeypatch.setattr("claim_check_ops.operations.send.BATCHED_BYTES", batched_bytes)
    monkeypatch.chdir(tmp_path)
    for name in "abcd":
        Path(name).write_bytes(b"content")
    if last_fails:
        command.world.faults.fail("put_if_absent", PublishError("AccessDenied"), skip=3)
    result = command.run(*"abcd", *WHO)
    assert [line.split()[1] for line in result.stderr.splitlines()[1:]] == unsent
    assert (result.exit_code, "All files were sent" in result.stderr) == (1, not unsent)
    assert len(command.world.queue.messages(STANDARD)) == 4 - len(unsent)


@pytest.mark.parametrize(
    "arguments, says",
    [
        (["{pdf}", "--type", "T"], "--tenant"),
        (["{pdf}", "--tenant", "t"], "--type"),
        (WHO, "FILE"),
        (["missing.pdf", *WHO], "missing.pdf cannot be read"),
        (["{pdf}", "missing.pdf", *WHO], "missing.pdf cannot be read"),
        ([".", *WHO], "cannot be read"),
        (["{pdf}", "--tenant", "a/b", "--type", "T"], "tenant_id"),
        (["{pdf}", *WHO, "--content-type", "pdf"], "content_type"),
        (["{pdf}", *WHO, "--group", "ü"], "group_id"),
        (["{pdf}", "{pdf}", *WHO, "--id", "x"], "a single file"),
        (["{pdf}", "{pdf}", *WHO, "--idempotency-key", "x"], "a single file"),
        (["-", "-", *WHO], "once"),
        (["{pdf}", *WHO, "--wire-format", "morse"], "--wire-format"),
    ],
    ids=str,
)
def test_invalid_arguments_exit_with_2_and_send_nothing(
    command: Command, pdf: str, arguments: list[str], says: str
) -> None:
    result = command.run(*(argument.replace("{pdf}", pdf) for argument in arguments))
    assert result.exit_code == 2
    assert says in result.stderr
    assert command.world.faults.calls == []


def test_a_fifo_queue_needs_a_group(command: Command, pdf: str) -> None:
    result = command.run(pdf, *WHO, queue_url=FIFO)
    assert (result.exit_code, "FIFO" in result.stderr) == (2, True)
    assert command.run(pdf, *WHO, "--group", "g", queue_url=FIFO).exit_code == 0
    (message,) = command.world.queue.messages(FIFO)
    assert message.message.group_id == "t-1#g"


def test_a_dash_sends_standard_input(command: Command) -> None:
    result = command.run("-", *WHO, "--content-type", "application/json", stdin=b'{"piped":true}')
    assert result.exit_code == 0
    (message,) = command.world.queue.messages(STANDARD)
    assert '"body":"{\\"piped\\":true}"' in message.message.body


def test_sensitive_files_are_never_sent_inline(command: Command, note: str) -> None:
    assert "claim" in command.run(note, *WHO, "--sensitive").stdout


def test_the_wire_format_option_overrides_the_pipelines_setting(command: Command, note: str) -> None:
    command.run(note, *WHO)
    command.run(note, *WHO, "--wire-format", "extended-client")
    assert [settings.wire_format for settings in command.settings] == ["claim-check", "extended-client"]


@pytest.mark.parametrize("options, version", [((), 1), (("--event-version", "2"), 2)])
def test_every_file_is_sent_with_the_event_version(command, pdf, note, options, version):
    assert command.run(pdf, note, *WHO, *options).exit_code == 0
    assert [decode(one.message.body).event_version for one in command.world.queue.messages(STANDARD)] == [version] * 2


@pytest.mark.parametrize("version", ["0", "1.5", str(10**30)])
def test_an_invalid_event_version_sends_nothing(command, note, version):
    assert command.run(note, *WHO, "--event-version", version).exit_code == 2
    assert not command.world.queue.messages(STANDARD)


def test_an_s3_address_is_rejected_with_a_pointer_to_load_from(command, note):
    result = command.run(note, "s3://drops/acme/july.csv", *WHO)
    assert result.exit_code == 2
    assert "load_from" in result.stderr
    assert not command.world.queue.messages(STANDARD)


@pytest.mark.parametrize("batched_bytes", [0, 100], ids=["one by one", "one batch"])
@pytest.mark.parametrize("call, when", [("put_if_absent", "before"), ("send_batch", "after")])
def test_retrying_as_advised_queues_each_file_once_and_in_order(
    command, monkeypatch, tmp_path, *, batched_bytes, call, when
):
    monkeypatch.setattr("claim_check_ops.operations.send.BATCHED_BYTES", batched_bytes)
    monkeypatch.chdir(tmp_path)
    names = ["a", "bb", "ccc"]
    for name in names:
        Path(name).write_text(name)
    command.world = SenderOnFakes(FIFO)
    command.world.faults.fail(call, PublishError("no response"), when=when)
    options = [*WHO, "--group", "g"]
    errors = command.run(*names, *options, queue_url=FIFO).stderr
    assert ("as --id" in errors.splitlines()[-1], "both again" in errors) == (True, False)
    for identity, name in re.findall(r"(\S+)  not sent: (\w+):", errors):
        assert command.run(name, "--id", identity, *options, queue_url=FIFO).exit_code == 0
    queued = [decode(one.message.body).payload for one in command.world.queue.messages(FIFO)]
    assert [payload.content_length for payload in queued] == [1, 2, 3]
