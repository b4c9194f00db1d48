"""The next process deletes the downloads of an attempt that was killed, and nothing else."""

import errno
import os
import shutil
import signal
import tempfile
import threading
import time
from multiprocessing import get_context
from pathlib import Path

import pytest

from claim_check.errors import Unavailable
from claim_check.payloads import download_note
from claim_check.payloads.payload import Payload
from claim_check.per_process import PerProcess
from claim_check.spec.limits import MIB
from tests.support.harness import Fakes, documents
from tests.support.worker_world import PATIENCE_SECONDS

pytestmark = [
    pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning"),
    pytest.mark.partly_slow(keep_every=12),
]

FORK = get_context("fork")
CONTENT = bytes(3 * MIB)


@pytest.fixture(params=["with extended attributes", "without"])
def folder(request, tmp_path, monkeypatch):
    if request.param == "without":
        monkeypatch.delattr(os, "setxattr", raising=False)
    folder = tmp_path / "tmp"
    folder.mkdir()
    monkeypatch.setenv("AWS_LAMBDA_FUNCTION_NAME", "consumer")
    monkeypatch.setenv("TMPDIR", str(folder))
    monkeypatch.setattr(tempfile, "tempdir", None)
    return folder


def die(*_):
    os.kill(os.getpid(), signal.SIGKILL)


def deliver(handler, *, prepare=lambda _: None, one_message=True):
    world = Fakes()
    world.send(world.envelope(CONTENT))
    prepare(world)
    return world.deliver(world.consumer(handler, one_message=one_message))


def killed(call, *arguments, **options):
    process = FORK.Process(target=call, args=arguments, kwargs=options)
    process.start()
    process.join(PATIENCE_SECONDS)
    assert process.exitcode == -signal.SIGKILL


def seen_by_next_handler(folder):
    seen = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(download_note, "_sweep", PerProcess(download_note._Sweep))
        assert deliver(lambda *_: seen.extend(file.name for file in folder.rglob("*") if file.is_file())) == []
    return sorted(seen)


@pytest.mark.parametrize("one_message", [True, False])
def test_every_download_goes_and_the_handlers_own_files_stay(folder, one_message):
    def handle(message, _):
        with tempfile.TemporaryDirectory() as inner, tempfile.NamedTemporaryFile() as file:
            for path in (f"{inner}/input", file.name, folder / "fixed", folder / "fixed"):
                message.download(path)
            shutil.copy(file.name, f"{inner}/own")
            die()

    killed(deliver, handle, one_message=one_message)
    assert seen_by_next_handler(folder) == ["own"]


@pytest.mark.parametrize("moment", ["between writes", "during a write"])
def test_a_half_written_download_goes(folder, monkeypatch, moment):
    path = folder / "input"
    read_at = Payload.read_at
    record = download_note.DownloadNote._record

    def die_in_a_write(*arguments, coming=0):
        record(*arguments, coming=coming)
        file = arguments[-1]
        if coming and file.tell():
            die(os.write(file.fileno(), b"a part"))

    with monkeypatch.context() as patch:
        if moment == "between writes":
            patch.setattr(Payload, "read_at", lambda self, at, size: die() if at else read_at(self, at, size))
        else:
            patch.setattr(download_note, "_WRITE_NANOSECONDS", PATIENCE_SECONDS * 10**9)
            patch.setattr(download_note.DownloadNote, "_record", die_in_a_write)
        killed(deliver, lambda message, _: message.download(path))
    assert 0 < path.stat().st_size < len(CONTENT)
    assert seen_by_next_handler(folder) == []


def _overwrite(path):
    path.write_bytes(b"1" * len(CONTENT))


def _link_elsewhere(path):
    path.symlink_to(path.rename(path.parent.parent / "moved"))


@pytest.mark.parametrize("change", [_overwrite, lambda path: path.write_text("result"), _link_elsewhere])
@pytest.mark.parametrize("when", ["before the kill", "after it"])
def test_a_file_that_changed_after_its_download_stays(folder, change, when):
    path = folder / "input"
    then = change if when == "before the kill" else lambda _: None
    killed(deliver, lambda message, _: die(then(message.download(path))))
    if when == "after it":
        change(path)
    assert seen_by_next_handler(folder) == ["input"]


@pytest.mark.parametrize("change, left", [(_overwrite, ["input"]), (lambda _: None, [])], ids=["changed", "unchanged"])
def test_a_change_within_one_tick_of_the_file_systems_clock_is_noticed(folder, monkeypatch, change, left):
    """Before Linux 6.13, a file's times advance only every few milliseconds. Here they don't advance at all."""
    tick = time.time_ns() - 10**9

    def within_the_tick(stat):
        def coarse(*arguments, **options):
            status = stat(*arguments, **options)
            fields = {name: getattr(status, name) for name in dir(status) if name.endswith("_ns")}
            return os.stat_result(status, {name: min(value, tick) for name, value in fields.items()})

        return coarse

    monkeypatch.setattr(os, "fstat", within_the_tick(os.fstat))
    monkeypatch.setattr(os, "lstat", within_the_tick(os.lstat))
    killed(deliver, lambda message, _: die(change(message.download(folder / "input"))))
    assert seen_by_next_handler(folder) == left


@pytest.mark.parametrize("folder", ["with extended attributes"], indirect=True)
def test_a_handler_that_lists_the_folder_sees_only_its_own_files(folder, monkeypatch):
    attributes = {}
    monkeypatch.setattr(os, "setxattr", lambda _, *entry: attributes.update([entry]), raising=False)  # on any disk
    seen = []
    assert deliver(lambda message, _: seen.extend(message.download(folder / "input").parent.iterdir())) == []
    assert (seen, len(attributes)) == ([folder / "input"], 1)


def test_a_named_pipe_stays(folder):
    def handle(message, _):
        threading.Thread(target=pipe.read_bytes).start()
        die(message.download(pipe))

    pipe = folder / "pipe"
    os.mkfifo(pipe)
    killed(deliver, handle)
    seen_by_next_handler(folder)
    assert pipe.is_fifo()


def test_a_file_that_had_content_before_stays(folder):
    (folder / "cache").write_text("earlier")
    killed(deliver, lambda message, _: die(message.download(folder / "cache")))
    assert seen_by_next_handler(folder) == ["cache"]


@pytest.mark.parametrize("place", ["another folder", "through a link", "outside Lambda"])
def test_a_download_outside_lambdas_temporary_folder_stays(folder, monkeypatch, place):
    path = folder.parent / "input"
    if place == "through a link":
        (folder / "link").symlink_to(folder.parent)
        path = folder / "link" / "input"
    with monkeypatch.context() as patch:
        if place == "outside Lambda":
            patch.delenv("AWS_LAMBDA_FUNCTION_NAME")
            path = folder / "input"
        killed(deliver, lambda message, _: die(message.download(path)))
    seen_by_next_handler(folder)
    assert path.read_bytes() == CONTENT


def test_a_mounted_file_system_is_not_lambdas_temporary_folder(folder, monkeypatch):
    assert download_note._temporary_folder() == folder.resolve()
    monkeypatch.setenv("TMPDIR", "/mnt/shared/tmp")
    assert not download_note._temporary_folder().is_relative_to("/mnt")
    assert tempfile.tempdir is None


def test_the_download_of_a_message_that_may_have_committed_stays(folder):
    def handle(message, tx):
        documents(message, tx)
        message.download(folder / "input")

    killed(deliver, handle, prepare=lambda world: world.faults.on("complete", die, when="after"))
    assert seen_by_next_handler(folder) == ["input"]


def test_an_attempt_that_fails_leaves_its_file_and_no_note(folder):
    assert deliver(lambda message, _: message.download(folder / "input") / None) != []
    assert [file.name for file in folder.iterdir()] == ["input"]


def test_a_running_attempts_download_stays(folder):
    has_downloaded = FORK.Event()

    def hang(message, _):
        message.download(folder / "input")
        has_downloaded.set()
        threading.Event().wait()

    other = FORK.Process(target=deliver, args=[hang])
    other.start()
    try:
        assert has_downloaded.wait(PATIENCE_SECONDS)
        assert "input" in seen_by_next_handler(folder)
    finally:
        other.kill()
        other.join()
    assert seen_by_next_handler(folder) == []


def test_a_forked_child_that_exits_does_not_clear_the_note(folder):
    def handle(message, _):
        message.download(folder / "input")
        if (child := os.fork()) == 0:
            raise SystemExit
        die(os.waitpid(child, 0))

    killed(deliver, handle)
    assert seen_by_next_handler(folder) == []


def test_a_download_succeeds_if_its_note_cannot_be_written(folder, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr(download_note, "_store", fail)
    assert deliver(lambda message, _: message.download(folder / "input")) == []
    assert [file.read_bytes() for file in folder.iterdir()] == [CONTENT]


@pytest.mark.parametrize("content", ["", "{", "[]", '{"/": 1}', "[" * 100])
def test_a_damaged_note_is_only_removed(folder, content):
    (folder / f"{download_note._PREFIX}damaged").write_text(content)
    assert seen_by_next_handler(folder) == []


@pytest.mark.parametrize("code, fix", [(errno.ENOSPC, "leftover files.*ephemeral_storage"), (errno.EMFILE, "close")])
def test_the_error_for_a_full_disk_names_its_fix(folder, monkeypatch, code, fix):
    def fail(*_):
        raise OSError(code, os.strerror(code))

    def handle(message, _):
        monkeypatch.setattr(Path, "open", fail)
        with pytest.raises(Unavailable, match=f"Fix: .*{fix}"):
            message.download(folder / "input")

    assert deliver(handle) == []


def test_a_thread_that_outlives_its_attempt_cannot_note_its_file(folder):
    def write_late():
        note = download_note.DownloadNote()
        record = note.recorder(folder / "input")
        note.clear()
        with (folder / "input").open("wb") as file:
            die(record(file))

    killed(write_late)
    assert seen_by_next_handler(folder) == ["input"]


def test_a_child_that_outlives_its_attempt_does_not_block_the_next_sweep(folder):
    child = FORK.Process(target=threading.Event().wait)
    assert deliver(lambda message, _: message.download(folder / "first").unlink() or child.start()) == []
    try:
        killed(deliver, lambda message, _: die(message.download(folder / "second")))
        assert seen_by_next_handler(folder) == []
    finally:
        child.kill()
        child.join()
