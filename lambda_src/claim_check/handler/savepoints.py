"""Tracks which of a transaction's writes a rollback to a savepoint undoes, and whose they are.

::

    async def save(order, tx):  # one task for each order
        with suppress(InvalidOrder), tx.connection.transaction():
            await validate(order)  # meanwhile another task writes, and a rollback here would undo that too
            tx.connection.execute("INSERT INTO orders VALUES (%s)", [order.id])

A handler's tasks share one transaction, so a rollback also undoes whatever other tasks have written since the
savepoint. A context variable tells those writes from the block's own, because the tasks that the block starts inherit
it. A plain thread inherits nothing, so its writes count as the block's own, unless the block is on a plain thread too.

Tested in tests/stores/test_handlers_on_postgres.py.
"""

from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from itertools import count, takewhile
from typing import Final, NamedTuple

from claim_check.handler.unit_of_work import current_unit

_numbers: Final = count()


class _Origin(NamedTuple):
    """The latest savepoint that the running code is inside, and whether it has inherited the handler's context."""

    savepoint: _Savepoint | None = None
    is_traced: bool = False

    def savepoints(self) -> Iterator[_Savepoint]:
        savepoint = self.savepoint
        while savepoint is not None:
            yield savepoint
            savepoint = savepoint.origin.savepoint

    def is_inside(self, savepoint: _Savepoint) -> bool:
        return savepoint in takewhile(lambda own: own.number >= savepoint.number, self.savepoints())


@dataclass(eq=False, slots=True)
class _Savepoint:
    name: str
    number: int
    connection: object
    origin: _Origin
    kept_writes: int
    first_write: int
    is_released: bool = False


@dataclass(eq=False, slots=True)
class Write:
    """A statement that has written. ``connection`` identifies one of the transaction's connections."""

    connection: object
    origin: _Origin
    is_undone: bool = False

    def belongs_to(self, savepoint: _Savepoint) -> bool:
        return self.origin.is_inside(savepoint) or (savepoint.origin.is_traced and not self.origin.is_traced)


_origin: Final[ContextVar[_Origin]] = ContextVar("the savepoints of a task", default=_Origin())  # noqa: B039 - it's immutable


def _current_origin() -> _Origin:
    origin = _origin.get()
    return _Origin(origin.savepoint, origin.is_traced or current_unit() is not None)


def inside_current_savepoints[Result](function: Callable[..., Result]) -> Callable[..., Result]:
    """Wrap a function for a thread pool, so that its writes count as those of the current task."""
    origin = _current_origin()

    def call(*arguments: object) -> Result:
        with _origin.set(origin):
            return function(*arguments)

    return call


class WriteLog:
    """The open savepoints of one transaction, in the server's order, and the writes that they can undo.

    Attributes:
        kept_writes: The number of statements that have written, without those that were undone.
        has_mixed_tasks: Whether a rollback undid another task's write, or missed one of its own block's.
        has_late_write: Whether a task wrote after the block that started it had been undone.
    """

    def __init__(self) -> None:
        self.kept_writes = 0
        self.has_mixed_tasks = False
        self.has_late_write = False
        self._open: list[_Savepoint] = []
        self._undone_blocks: set[int] = set()
        self._writes: list[Write] = []

    def note_write(self, connection: object) -> Write:
        self.kept_writes += 1
        write = Write(connection, _current_origin())
        if self._undone_blocks:
            self.has_late_write |= any(own.number in self._undone_blocks for own in write.origin.savepoints())
        if self._open:
            self._writes.append(write)
        return write

    def note_savepoint(self, name: str, connection: object) -> None:
        origin = _current_origin()
        outer = next(
            (own for own in origin.savepoints() if not own.is_released or own.number in self._undone_blocks), None
        )
        origin = origin._replace(savepoint=outer)
        self._open.append(_Savepoint(name, next(_numbers), connection, origin, self.kept_writes, len(self._writes)))
        _origin.set(origin._replace(savepoint=self._open[-1]))

    def note_release(self, name: str, connection: object) -> None:
        if intended := self._intended(name, connection):
            intended.is_released = True
        if (depth := self._depth_of(name)) is not None:
            del self._open[depth:]
        if not self._open:
            self._writes.clear()

    def note_rollback(self, name: str | None, connection: object) -> list[Write] | None:
        """Record a rollback, and return the writes that it undid, or None if the savepoint is unknown."""
        depth = self._depth_of(name)
        if depth is None:
            return None
        del self._open[depth + 1 :]
        actual = self._open[depth]
        undone = self._writes[actual.first_write :]
        del self._writes[actual.first_write :]
        for write in undone:
            write.is_undone = True
        self.kept_writes = actual.kept_writes
        is_own = actual.connection is connection and _current_origin().is_inside(actual)
        if intended := actual if is_own else self._intended(name, connection):
            is_exact = intended.kept_writes == actual.kept_writes
            self.has_mixed_tasks |= not (is_exact and all(write.belongs_to(intended) for write in undone))
        return undone

    def note_undone_block(self, name: str, connection: object) -> None:
        """Record that an error has ended a ``with`` block. The current task leaves it, unlike those that it started."""
        self.note_rollback(name, connection)
        block = self._intended(name, connection)
        self.note_release(name, connection)
        if block:
            self._undone_blocks.add(block.number)
            _origin.set(_origin.get()._replace(savepoint=block.origin.savepoint))

    def note_end(self) -> None:
        for savepoint in self._open:
            savepoint.is_released = True
        self._open.clear()
        self._undone_blocks.clear()
        self._writes.clear()
        self.kept_writes = 0

    def _depth_of(self, name: str | None) -> int | None:
        return next((depth for depth in reversed(range(len(self._open))) if self._open[depth].name == name), None)

    @staticmethod
    def _intended(name: str | None, connection: object) -> _Savepoint | None:
        """Return the savepoint that the current task means. The server takes the latest of that name, whoever's it is.

        There is none if the task has left the ``SAVEPOINT`` statement to a thread, so its block's extent is unknown.
        """
        unreleased = (savepoint for savepoint in _current_origin().savepoints() if not savepoint.is_released)
        return next((own for own in unreleased if own.name == name and own.connection is connection), None)
