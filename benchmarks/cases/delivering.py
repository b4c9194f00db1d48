"""Delivering a test's outbox to a handler with `deliver`, compared with passing its events to `run_batch`."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from benchmarks.cases.staging import EVENT_BYTES
from benchmarks.figure import BenchmarkError
from benchmarks.pairs import timed
from benchmarks.pipeline import small_event
from claim_check import Message, Table, Transaction
from claim_check.testing import InMemoryOutbox, Result, run_batch

if TYPE_CHECKING:
    from benchmarks.sides import Round

_NOTES: Final = Table("notes", "pk")


def in_a_test(count: int) -> list[Round]:
    """Deliver the events of a new outbox to one handler. Staging them isn't timed."""

    def side(deliver: Callable[[InMemoryOutbox], Result]) -> Round:
        def seconds() -> float:
            outbox = InMemoryOutbox()
            for number in range(count):
                with outbox.transaction() as tx:
                    outbox.stage(small_event(EVENT_BYTES, str(number)), tx)
            return timed(lambda: _check(deliver(outbox), count))()

        return seconds

    return [side(lambda box: box.deliver({"events": _handle})), side(lambda box: run_batch(_handle, box.staged))]


def _handle(message: Message, tx: Transaction) -> None:
    tx.put(_NOTES, {"pk": message.message_id, "text": message.json()["text"]})


def _check(result: Result, count: int) -> None:
    if (written := len(result.rows(_NOTES.name))) != count:
        raise BenchmarkError(f"{count} events wrote {written} rows")
