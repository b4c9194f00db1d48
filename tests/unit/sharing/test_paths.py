"""Messages that download to one path each get their own content, cannot deadlock, and lose no attempt by waiting."""

import asyncio
import io
import os
import shutil
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from pathlib import Path

import pytest

from claim_check.consume.payload_reader import payload_for
from claim_check.errors import DeadlineExceeded
from claim_check.handler.commit import TransactionConflict
from claim_check.payloads.download import Download
from claim_check.payloads.room import StartOver
from claim_check.per_process import PerProcess
from claim_check.runtime import Deadline
from claim_check.sharing import paths
from claim_check.sharing.permits import Permits
from claim_check.spec.limits import MIB
from tests.support.harness import DOCUMENTS, settings
from tests.support.protocol_handlers import tampered
from tests.support.shared_paths import count_waiters, send_distinct, wait_for_waiters, waiters
from tests.support.worker_world import make_worker, wait_for

pytestmark = pytest.mark.partly_slow(keep_every=3)

LONGEST_WAIT = "claim_check.sharing.permits._MAX_WAIT_SECONDS"


@pytest.fixture(autouse=True)
def new_process(monkeypatch):
    monkeypatch.setattr(paths, "_users", PerProcess(paths._Users))
    monkeypatch.setattr(paths, "_WAIT_SECONDS", 60)
    monkeypatch.setattr(
        "claim_check.handler.tasks.shared_loop.BLOCKED_SECONDS", 0.2
    )  # handlers poll for their neighbors
    count_waiters(monkeypatch)
    yield
    assert paths._users.get().messages == []


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(paths, "_WAIT_SECONDS", 0)


@pytest.fixture
def path(tmp_path):
    return tmp_path / "input"


def store(message, tx, content):
    tx.put(DOCUMENTS, {"pk": message.message_id, "content": content.strip()})


def stored(world):
    return {item["pk"]: item["content"] for item in world.table.items(DOCUMENTS.name)}


def check_results(world, sent):
    assert stored(world) == {one.envelope.message_id: one.envelope.message_id for one in sent}
    assert [world.row(one).attempts for one in sent] == [1] * len(sent)


def deliver(world, handler, sent, **options):
    assert world.deliver(world.consumer(handler, concurrency=len(sent), **options), remaining=900) == []
    check_results(world, sent)


def stream_of(content, permit, kind=io.BytesIO):
    return payload_for(Download(kind(content), length=len(content), sha256=None), "", permit)


def new_permit(world, seconds=60):
    return Permits(settings()).hold(0, Deadline(world.clock.runtime(), seconds))


@pytest.mark.parametrize("inline", [False, True])
@pytest.mark.parametrize("host", ["lambda", "worker"])
@pytest.mark.parametrize("style", ["sync", "async", "to_thread"])
def test_each_message_reads_its_own_content_in_one_call(world, path, inline, host, style):
    done = []

    def handler(message, tx):
        try:
            message.download(path)
            wait_for_waiters(4 - len(done))
            store(message, tx, path.read_text())
        finally:
            done.append(message.message_id)
            path.unlink()

    async def in_loop(message, tx):
        handler(message, tx)

    async def in_thread(message, tx):
        await asyncio.to_thread(handler, message, tx)

    chosen = {"sync": handler, "async": in_loop, "to_thread": in_thread}[style]
    sent = send_distinct(world, 5, inline=inline)
    if host == "lambda":
        deliver(world, chosen, sent)
    else:
        make_worker(world, chosen, concurrency=5).run()
        check_results(world, sent)
    assert len(done) == 5
    [warning] = world.telemetry.events("warning")
    assert "TemporaryDirectory" in warning
    assert str(path) not in str(world.telemetry.lines)


def test_relative_paths_and_symbolic_links_count_as_the_same_path(world, path, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("link").symlink_to(path)
    Path("folder").symlink_to(tmp_path)
    names = [path, "input", "link", "folder/input"]

    def handler(message, tx):
        file = message.download(names[int(message.message_id)])
        wait_for_waiters(3 - len(stored(world)))
        store(message, tx, file.read_text())

    deliver(world, handler, send_distinct(world, 4))


@pytest.mark.parametrize("name", [os.devnull, "{}"])
def test_downloads_to_the_null_device_or_to_separate_files_run_concurrently(world, tmp_path, name):
    together = threading.Barrier(3, timeout=60)

    def handler(message, tx):
        message.download(tmp_path / name.format(message.message_id))
        together.wait()
        store(message, tx, message.text())

    deliver(world, handler, send_distinct(world, 3))
    assert world.telemetry.events("warning") == []


def test_anonymous_files_that_reuse_a_descriptor_are_separate_files(world, monkeypatch):
    monkeypatch.setattr(LONGEST_WAIT, 0)
    with tempfile.TemporaryFile() as file, new_permit(world) as first, new_permit(world) as second:
        for permit in first, second:
            with tempfile.TemporaryFile() as new_file:
                os.dup2(new_file.fileno(), file.fileno())
            stream_of(b"content", permit).save(Path(f"/dev/fd/{file.fileno()}"))
            assert os.pread(file.fileno(), 100, 0) == b"content"


def test_a_failed_download_does_not_delete_a_device(world, path):
    path.symlink_to(os.devnull)
    tampered(world)
    world.deliver(world.consumer(lambda message, _: message.download(path)))
    assert world.dead_lettered()
    assert path.exists()


def test_a_handler_may_remove_the_folder_that_another_is_waiting_for(world, path):
    def handler(message, tx):
        path.mkdir(exist_ok=True)
        store(message, tx, message.download(path / "file").read_text())
        wait_for_waiters(1 - len(stored(world)))
        shutil.rmtree(path)

    deliver(world, handler, send_distinct(world, 2))


@pytest.mark.usefixtures("impatient")
def test_handlers_that_are_aborted_behind_a_slow_one_complete_in_the_same_attempt(world, path):
    def handler(message, tx):
        message.download(path)
        if not stored(world):
            wait_for_waiters(2, aborted=True)
        store(message, tx, path.read_text())

    deliver(world, handler, send_distinct(world, 3))


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("longest_wait", [0, 60])
def test_a_handler_is_not_aborted_while_the_file_is_being_written(world, path, monkeypatch, longest_wait):
    monkeypatch.setattr(LONGEST_WAIT, longest_wait)
    waits = []

    class Slow(io.BytesIO):
        def read(self, size):
            if not waits:
                waits.append(pool.submit(stream_of(b"second", second).save, path))
                wait_for(lambda: second.turn.has_waited, "the second message to wait")
                with paths._users.get().changed:
                    assert waiters() == 1
                    assert not second.paths._is_time_to_abort(first.paths._held)
            return super().read(size)

    with new_permit(world) as second, ThreadPoolExecutor() as pool, new_permit(world) as first:
        stream_of(b"first", first, Slow).save(path)
        assert path.read_text() == "first"


# --- Deadlocks --------------------------------------------------------------------------------------------------------


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("other", ["path", "memory"])
def test_a_path_and_something_else_can_be_taken_in_opposite_orders(world, path, other):
    together = threading.Barrier(2, timeout=60)
    met = threading.Event()

    def handler(message, tx):
        steps = [lambda: message.download(path), message.read]
        if other == "path":
            steps[1] = lambda: message.download(path.with_name("other"))
        if message.message_id not in {"0", "1"}:
            assert met.wait(60)
        steps.pop(int(message.message_id) % 2)()
        if not met.is_set():
            together.wait()
            met.set()
        steps.pop()()
        store(message, tx, path.read_text())

    deliver(world, handler, send_distinct(world, 6, size=2 * MIB), memory_budget_bytes=5 * MIB)


@pytest.mark.usefixtures("impatient")
def test_an_owner_that_waits_for_disk_space_does_not_count_as_writing(world, path, monkeypatch):
    verdicts = []

    def wait_for_space(*_):
        with paths._users.get().changed:
            verdicts.append(second.paths._is_time_to_abort(first.paths._held))

    monkeypatch.setattr("claim_check.payloads.payload.Payload._reserve_disk_at", wait_for_space)
    with new_permit(world) as first, new_permit(world) as second:
        stream_of(b"first", first).save(path)
    assert verdicts == [True]  # the second message may be the one that has the space


@pytest.mark.parametrize("cause", ["overdue", "another download"])
def test_the_wait_for_a_download_that_is_held_up_ends_too(world, path, monkeypatch, cause):
    monkeypatch.setattr(LONGEST_WAIT, 0)
    with new_permit(world) as first, new_permit(world, 900) as second:
        first.paths.reserve(path, before_waiting=list)
        world.clock.advance(60 if cause == "overdue" else 0)
        meanwhile = nullcontext() if cause == "overdue" else second.paths.writing(path.with_name("other"))
        with first.paths.writing(path), meanwhile, pytest.raises(StartOver):
            stream_of(b"second", second).save(path)


@pytest.mark.parametrize("again", [False, True])
def test_a_handler_that_guards_the_path_with_its_own_lock_completes(world, path, monkeypatch, again):
    monkeypatch.setattr(paths, "_WAIT_SECONDS", 0.05 if again else 60)
    lock = threading.Lock()

    def handler(message, tx):
        with lock:
            content = message.download(path).read_text()
        if not stored(world):
            wait_for(lambda: world.telemetry.events("warning"), "another handler to wait with the lock")
        with lock if again else nullcontext():
            store(message, tx, content)

    deliver(world, handler, send_distinct(world, 10))


def test_a_handler_with_its_own_lock_is_called_once_even_in_a_transaction(world, path):
    lock = threading.Lock()
    calls = []

    def handler(message, tx):
        calls.append(message.message_id)
        message.end_reading()  # as the first SQL statement does
        with lock:
            store(message, tx, message.download(path).read_text())
        wait_for(lambda: waiters() or stored(world), "a waiter")

    deliver(world, handler, send_distinct(world, 2))
    assert len(calls) == 2


def test_a_message_keeps_its_path_through_conflicts_and_gets_the_turn_from_a_waiter(world, path):
    has_path = threading.Event()
    calls = []

    def handler(message, tx):
        calls.append(message.message_id)
        if message.message_id == "0":
            message.download(path)
            has_path.set()
            wait_for_waiters(1)
        assert has_path.wait(60)
        if calls.count(message.message_id) <= 2:
            raise TransactionConflict
        assert message.message_id == "1" or not stored(world)
        store(message, tx, message.download(path).read_text())

    deliver(world, handler, send_distinct(world, 2))


# --- Aborted handlers -------------------------------------------------------------------------------------------------


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("loads", [False, True])
@pytest.mark.parametrize("reaction", ["reads", "deletes", "overwrites"])
@pytest.mark.parametrize("tolerates_missing_file", [False, True])
def test_an_aborted_handler_spoils_no_result(world, path, reaction, loads, tolerates_missing_file):
    has_path = threading.Event()

    def handler(message, tx):
        assert message.message_id == "0" or has_path.wait(60)
        try:
            message.download(path)
        except Exception:  # noqa: BLE001 - what a careless handler does
            {"reads": path.read_text, "deletes": path.unlink, "overwrites": lambda: path.write_text("bad")}[reaction]()
        if not has_path.is_set():
            has_path.set()
            wait_for_waiters(1, aborted=True)
        content = "missing" if tolerates_missing_file and not path.exists() else path.read_text()
        if loads:
            tx.load([{"content": content}], lambda batch, tx: store(message, tx, batch[0]["content"]))
        else:
            store(message, tx, content)

    sent = send_distinct(world, 2)
    assert world.deliver(world.consumer(handler, concurrency=2), remaining=900) == []
    assert stored(world) == {one.envelope.message_id: one.envelope.message_id for one in sent}


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("size", [0, 2 * MIB])
def test_a_handler_that_retries_after_its_abort_gets_the_path_but_cannot_commit_that_call(world, path, size):
    lock = threading.Lock()
    aborted = set()
    give_up_at = time.monotonic() + 30

    def handler(message, tx):
        content = None
        remark = ""
        while content is None and time.monotonic() < give_up_at:
            try:
                with lock:
                    content = message.download(path).read_text()
                    path.unlink()
            except Exception:  # noqa: BLE001 - as tenacity does
                aborted.add(message.message_id)
                remark = "may have skipped something"
        wait_for(lambda: len(aborted) > 1, "other handlers to be aborted")
        store(message, tx, remark or content)

    deliver(world, handler, send_distinct(world, 5, size=size))
    assert time.monotonic() < give_up_at


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("deletes_first", [False, True])
def test_a_handler_that_deletes_its_own_file_is_not_called_again(world, path, deletes_first):
    has_path = threading.Event()
    finished = []

    def handler(message, tx):
        assert message.message_id == "0" or has_path.wait(60)
        store(message, tx, message.download(path).read_text())
        if deletes_first:
            path.unlink()
        has_path.set()
        wait_for_waiters(1 - len(finished), aborted=True)
        path.unlink(missing_ok=True)
        finished.append(message.message_id)

    deliver(world, handler, send_distinct(world, 2))
    assert finished == ["0", "1"]


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("victim", ["input", "second"])
def test_an_aborted_handlers_cleanup_is_noticed_in_an_edited_file_or_a_second_one(world, path, victim):
    with new_permit(world) as holder:
        payload = stream_of(b"content", holder)
        payload.save(path)
        payload.save(path.with_name("second"))
        path.write_text("edited in place")
        with new_permit(world) as aborted:
            with pytest.raises(StartOver):
                stream_of(b"other", aborted).save(path)
            path.with_name(victim).unlink()
        with pytest.raises(StartOver):
            payload.check_files()


def test_a_message_that_waits_too_long_is_redelivered_without_using_an_attempt(world, path, monkeypatch):
    monkeypatch.setattr(LONGEST_WAIT, 0)

    def handler(message, tx):
        with suppress(Exception):
            message.download(path)
        store(message, tx, path.read_text())

    [sent] = send_distinct(world, 1)
    with new_permit(world) as of_another_consumer:
        stream_of(b"other", of_another_consumer).save(path)
        assert world.deliver(world.consumer(handler, max_attempts=1)) == [sent.sqs_message_id]
    assert (stored(world), world.row(sent).attempts) == ({}, 0)
    assert "TemporaryDirectory" in world.row(sent).last_message
    world.settle(lambda: world.consumer(handler, max_attempts=1))
    check_results(world, [sent])


# --- Overdue handlers -------------------------------------------------------------------------------------------------


def test_an_overdue_download_neither_writes_nor_deletes_a_file(world, path):
    def handler(message, _):
        world.clock.advance(message.remaining_seconds())
        message.download(path)

    path.write_text("other")
    sent = world.send()
    assert world.deliver(world.consumer(handler)) == [sent.sqs_message_id]
    assert path.read_text() == "other"


@pytest.mark.parametrize("is_taken_over", [False, True])
def test_a_download_that_hangs_past_its_deadline_touches_only_its_own_file(world, path, monkeypatch, is_taken_over):
    monkeypatch.setattr(LONGEST_WAIT, 0)
    deadline = Deadline(world.clock.runtime(), 60)

    def handler(message, tx):
        store(message, tx, message.download(path).read_text())

    class Hanging(io.BytesIO):
        def read(self, size):
            deadline.close()
            if is_taken_over and not stored(world):
                deliver(world, handler, send_distinct(world, 1))
            return super().read(size)

    with Permits(settings()).hold(0, deadline) as permit, pytest.raises(DeadlineExceeded):
        stream_of(b"overdue", permit, Hanging).save(path)
    assert [file.read_text() for file in path.parent.iterdir()] == ["0"] * is_taken_over
    assert len(world.telemetry.events("error")) == is_taken_over


@pytest.mark.parametrize("is_taken_over", [False, True])
def test_an_overdue_handlers_cleanup_does_not_fail_the_next_message(world, path, monkeypatch, is_taken_over):
    monkeypatch.setattr(LONGEST_WAIT, 0 if is_taken_over else 60)
    has_path = threading.Event()
    has_ended = threading.Event()

    def handler(message, tx):
        message.download(path)
        has_path.set()
        assert has_ended.wait(60)
        store(message, tx, path.read_text())

    with ThreadPoolExecutor() as pool:
        with new_permit(world) as overdue:
            stream_of(b"overdue", overdue).save(path)
            overdue.deadline.close()
            delivery = pool.submit(deliver, world, handler, send_distinct(world, 1))
            if is_taken_over:
                assert has_path.wait(60)
            else:
                wait_for_waiters(1)
            path.unlink()
        has_ended.set()
        delivery.result()


@pytest.mark.parametrize("is_writing", [False, True])
def test_the_cleanup_after_an_overdue_download_is_noticed(world, path, is_writing):
    def run_overdue_handler():
        with new_permit(world, seconds=0) as overdue:
            with pytest.raises(DeadlineExceeded):
                stream_of(b"overdue", overdue).save(path)
            path.write_text("")

    class Interrupted(io.BytesIO):
        def read(self, _):
            if is_writing and self.tell() == 1:
                run_overdue_handler()
            return super().read(1)

    with new_permit(world) as holder:
        payload = stream_of(b"content", holder, Interrupted)
        if is_writing:
            with pytest.raises(StartOver):
                payload.save(path)
        else:
            payload.save(path)
            run_overdue_handler()
            with pytest.raises(StartOver):
                payload.check_files()


def test_at_a_concurrency_of_one_the_path_of_an_overdue_handler_is_not_waited_for_again(world, path, monkeypatch):
    def handler(message, tx):
        store(message, tx, message.download(path).read_text())

    with new_permit(world) as overdue:
        stream_of(b"overdue", overdue).save(path)
        overdue.deadline.close()
        monkeypatch.setattr(paths.ReservedPaths, "_wait", None)
        sent = send_distinct(world, 1)
        assert world.deliver(world.consumer(handler, one_message=True)) == []
    check_results(world, sent)
