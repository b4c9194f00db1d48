"""``claim-check send``: what it prints, its exit codes, and how it checks and batches files."""

import errno
import io
import json
import os
import re
from pathlib import Path
from typing import Any

import pytest

from claim_check.errors import EventTooLarge, InvalidEvent, Overtaken, PublishError
from claim_check.messages.envelope_codec import decode
from claim_check.messages.payload_kinds import Claim
from claim_check.publish.sender import Published, Unpublished
from claim_check.settings import ProducerSettings
from claim_check.spec.limits import MIB
from claim_check_ops.operations.send import BATCHED_BYTES, File, checked_files, send_files
from claim_check_ops.shell import terminal
from tests.support.cli import run_cli
from tests.support.payload_sources import Sources
from tests.support.send_world import BUCKET, FIFO, STANDARD, SenderOnFakes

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
        environment = {
            "CLAIM_CHECK_BUCKET": "b",
            "CLAIM_CHECK_QUEUE_URL": queue_url,
            "CLAIM_CHECK_BEFORE_SEND_SECONDS": "3600",
        }
        return run_cli("send", *arguments, settings=environment, input=stdin)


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


# --- All files are checked before any is sent, and results keep their order -------------------------------------------


def checked(*names: Path | str, **fields: Any) -> list[File]:
    base: dict[str, Any] = {"tenant_id": "t-1", "event_type": "DocumentUploaded", "max_bytes": 100 * MIB}
    return checked_files([str(name) for name in names], **(base | {"content_type": None, "message_id": None} | fields))


def file(folder: Path, name: str, size: int = 10) -> Path:
    path = folder / name
    with path.open("wb") as made:
        made.truncate(size)
    return path


def test_each_file_becomes_an_event_with_its_own_id_and_content_type(tmp_path: Path) -> None:
    first, second = checked(file(tmp_path, "a.pdf"), file(tmp_path, "b.json"), group_id="g")
    assert (first.event.content_type, second.event.content_type) == ("application/pdf", "application/json")
    assert first.event.message_id != second.event.message_id
    assert first.event.payload == tmp_path / "a.pdf"
    assert first.size == 10
    assert "a.pdf" not in str(first.event.message_id), "no file name in an id: it is logged"


def test_a_file_without_an_extension_defaults_to_octet_stream(tmp_path: Path) -> None:
    (made,) = checked(file(tmp_path, "a"))
    assert made.event.content_type == "application/octet-stream"
    (made,) = checked(file(tmp_path, "a"), content_type="text/csv")
    assert made.event.content_type == "text/csv"


def test_the_error_for_an_unreadable_file_names_its_path(tmp_path: Path) -> None:
    good = file(tmp_path, "good")
    for bad in (tmp_path / "missing.pdf", tmp_path):
        with pytest.raises(InvalidEvent) as caught:
            checked(good, bad)
        assert str(bad) in str(caught.value)


def test_an_oversized_file_is_rejected_before_anything_is_sent(tmp_path: Path) -> None:
    with pytest.raises(EventTooLarge, match="large has 101 bytes"):
        checked(file(tmp_path, "small"), file(tmp_path, "large", 101), max_bytes=100)


@pytest.mark.parametrize("name, value", [("tenant_id", "a/b"), ("group_id", "ü")])
def test_an_invalid_field_is_rejected_before_anything_is_sent(tmp_path: Path, name: str, value: str) -> None:
    with pytest.raises(InvalidEvent, match=name):
        checked(file(tmp_path, "a"), **{name: value})


def test_small_files_are_batched_and_large_ones_are_sent_alone(tmp_path: Path) -> None:
    world = SenderOnFakes()
    names = [file(tmp_path, f"{number}.json") for number in range(10)]
    large = file(tmp_path, "large", BATCHED_BYTES + 1)
    results = world.send(checked(*names, large, *names))
    assert all(isinstance(result, Published) for result in results)
    assert world.faults.calls.count("send_batch") == 3
    assert [len(call.message.body) > 0 for call in world.queue.messages(world.url)] == [True] * 21


def test_results_keep_the_order_of_the_files(tmp_path: Path) -> None:
    world = SenderOnFakes()
    files = checked(*(file(tmp_path, name, size) for name, size in [("a", 1), ("b", BATCHED_BYTES + 1), ("c", 2)]))
    results = world.send(files)
    assert [result.message_id for result in results] == [made.event.message_id for made in files]
    assert [sent.file for sent in world.sent] == files


def test_the_standard_input_is_read_to_its_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"piped")))
    world = SenderOnFakes()
    (result,) = world.send(checked("-"))
    assert isinstance(result, Published)
    assert isinstance(result.payload, Claim)
    assert world.objects.content(BUCKET, result.payload.key) == b"piped"


def test_a_named_pipe_is_read_to_its_end() -> None:
    """What a shell makes of ``<(command)``."""
    reading, writing = os.pipe()
    with os.fdopen(writing, "wb") as pipe:
        pipe.write(b"made by a command")
    world = SenderOnFakes()
    (made,) = checked(f"/dev/fd/{reading}")
    os.close(reading)
    (result,) = world.send([made])
    assert isinstance(result, Published)
    assert isinstance(result.payload, Claim)
    assert world.objects.content(BUCKET, result.payload.key) == b"made by a command"
    made.event.payload.close()  # type: ignore[union-attr]


def test_a_named_pipe_stays_open_even_if_it_claims_to_be_seekable(tmp_path, monkeypatch) -> None:
    with Sources(tmp_path) as sources:
        monkeypatch.setattr(Path, "open", lambda *_: sources.windows_pipe(b"made by a command"))
        (made,) = checked("pipe")
        assert made.size is None
        assert made.event.payload.read() == b"made by a command"


def test_a_failed_file_does_not_stop_the_others_on_a_standard_queue(tmp_path: Path) -> None:
    world = SenderOnFakes()
    world.faults.fail("put_if_absent", PublishError("S3 refused the payload: AccessDenied"), skip=1)
    results = world.send(checked(*(file(tmp_path, name) for name in "abc")))
    assert [isinstance(result, Published) for result in results] == [True, False, True]


@pytest.mark.parametrize(
    "queue_url, sent", [(STANDARD, [True, False, True, True]), (FIFO, [True, False, False, False])]
)
def test_a_failed_send_stops_the_remaining_files_only_on_a_fifo_queue(
    tmp_path: Path, queue_url: str, sent: list[bool]
) -> None:
    """Across batches and large files, too."""
    world = SenderOnFakes(queue_url)
    world.faults.fail("put_if_absent", PublishError("S3 refused the payload: AccessDenied"), skip=1)
    sizes = [1, BATCHED_BYTES + 1, 1, BATCHED_BYTES + 1]
    names = [file(tmp_path, f"{number}", size) for number, size in enumerate(sizes)]
    results = world.send(checked(*names, group_id="g"))
    assert [isinstance(result, Published) for result in results] == sent
    if queue_url == FIFO:
        last = results[-1]
        assert isinstance(last, Unpublished)
        assert isinstance(last.error, Overtaken)
        assert len(world.queue.messages(world.url)) == 1


def test_a_file_deleted_before_it_is_sent_fails_without_affecting_others(tmp_path: Path) -> None:
    world = SenderOnFakes()
    files = checked(file(tmp_path, "a"), file(tmp_path, "b"))
    (tmp_path / "a").unlink()
    first, second = world.send(files)
    assert isinstance(first, Unpublished)
    assert isinstance(second, Published)


def test_progress_is_reported_with_each_files_index(tmp_path: Path) -> None:
    world = SenderOnFakes()
    sizes = [5, BATCHED_BYTES + 1, 7]
    files = checked(*(file(tmp_path, f"{number}", size) for number, size in enumerate(sizes)))
    last: dict[tuple[int, str], tuple[int, ...]] = {}
    for _ in send_files(
        world.producer, files, lambda place, step, done, total: last.update({(place, step): (done, total)})
    ):
        pass
    for place, size in enumerate(sizes):
        assert last[place, "hash"] == last[place, "upload"] == (size, size)


def test_files_sent_before_an_interrupt_are_still_reported(tmp_path: Path) -> None:
    world = SenderOnFakes()
    files = checked(*(file(tmp_path, f"{number}", BATCHED_BYTES + 1) for number in range(3)))
    world.faults.fail("put_if_absent", KeyboardInterrupt(), skip=1)
    with pytest.raises(KeyboardInterrupt):
        world.send(files)
    assert [sent.file for sent in world.sent] == files[:1]
