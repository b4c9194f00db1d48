"""``send`` checks all files before it sends any, and reports each one's result in order."""

import io
import os
from pathlib import Path
from typing import Any

import pytest

from claim_check.errors import EventTooLarge, InvalidEvent, Overtaken, PublishError
from claim_check.messages.payload_kinds import Claim
from claim_check.publish.sender import Published, Unpublished
from claim_check.spec.limits import MIB
from claim_check_ops.operations.send import BATCHED_BYTES, File, checked_files, send_files
from tests.support.payload_sources import Sources
from tests.support.send_world import BUCKET, FIFO, STANDARD, SenderOnFakes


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
