"""The DLQ reader handles more messages than fit in one page of visibility changes."""

import tracemalloc
from collections.abc import Sequence
from itertools import islice
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from claim_check.dead_letters.reader import HOLD_SECONDS, DeadLetterReader
from claim_check.errors import Unavailable
from claim_check.messages.delivery import Delivery, VisibilityChange, from_api
from claim_check.runtime import Runtime

MESSAGES, HANDLE_BYTES = 2500, 400
ALL = list(range(MESSAGES))


class Queue:
    """Delivers each number once, records the changes, and refuses those of message 7."""

    def __init__(self) -> None:
        self.now, self._numbers = 0.0, iter(ALL)
        self.changes: list[tuple[int, int]] = []

    def receive_batch(self, _: str, *, count: int, **__: object) -> list[Delivery]:
        names = map(str, islice(self._numbers, count))
        return [from_api({"MessageId": one, "ReceiptHandle": one.zfill(HANDLE_BYTES)}, queue="dlq") for one in names]

    def change_visibility(self, _: str, changes: Sequence[VisibilityChange]) -> list[VisibilityChange]:
        self.changes += [(int(one.receipt_handle), one.seconds) for one in changes]
        return [one for one in changes if int(one.receipt_handle) == 7]

    def read(self, url: str) -> DeadLetterReader:
        reader = DeadLetterReader(cast("Any", self), url, runtime=Runtime(now=lambda: self.now), parallel=1)
        while reader.take(10):
            reader.keep()
        return reader


@pytest.mark.parametrize("url, order", [("dlq", ALL), ("dlq.fifo", ALL[::-1])])
def test_each_messages_visibility_timeout_is_extended_once_and_then_reset_to_zero_once(
    url: str, order: list[int]
) -> None:
    queue = Queue()
    reader = queue.read(url)
    for queue.now in range(HOLD_SECONDS):
        reader.keep()
    assert (reader.held, reader.give_back(), reader.held) == (MESSAGES, {"7"}, 0)
    assert queue.changes == [(one, HOLD_SECONDS) for one in ALL] + [(one, 0) for one in order]


def test_receipt_handles_are_not_kept_in_memory() -> None:
    tracemalloc.start()
    try:
        reader = Queue().read("dlq")
        traces = tracemalloc.take_snapshot().filter_traces([tracemalloc.Filter(True, __file__)]).traces  # noqa: FBT003 - inclusive
    finally:
        tracemalloc.stop()
    assert reader.held == MESSAGES
    assert sum(one.size for one in traces) < MESSAGES * HANDLE_BYTES / 10


@pytest.mark.parametrize("folder, free, files", [(".", 10**9, 1), (".", 10**6, 0), ("missing", 10**9, 0)])
def test_temporary_file_is_used_only_if_there_is_enough_disk_space(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, folder: str, free: int, files: int
) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / folder))
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=free))
    reader = Queue().read("dlq")
    assert (reader.give_back(), len(list(tmp_path.iterdir()))) == ({"7"}, files)
    del reader
    assert list(tmp_path.iterdir()) == []


def test_a_disk_that_fills_up_is_reported() -> None:
    reader = DeadLetterReader(cast("Any", Queue()), "dlq")
    reader._database.execute("PRAGMA max_page_count = 20")
    for step in (lambda: list(iter(lambda: reader.take(10), [])), reader.give_back):
        with pytest.raises(Unavailable, match=r"stay hidden for 300 s\. Fix: set TMPDIR"):
            step()
