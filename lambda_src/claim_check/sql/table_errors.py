"""Warns if a handler has skipped rows because of an error that would fail every row, such as a missing column.

The commit goes ahead, because handlers also cause these errors on purpose, to probe for a table or a privilege.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

from psycopg import errors

from claim_check.consume.commit_checks import MAY_LACK_ROWS
from claim_check.sql.database import RAISE
from claim_check.sql.statements import changes_rows

if TYPE_CHECKING:
    from claim_check.consume.message_log import MessageLog

_OF_TABLE: Final = (
    errors.CheckViolation,  # without a constraint's name, it's a missing partition
    errors.InsufficientPrivilege,
    errors.InsufficientResources,
    errors.InvalidColumnReference,  # no unique index matches ON CONFLICT
    errors.InvalidSchemaName,
    errors.SequenceGeneratorLimitExceeded,
    errors.UndefinedColumn,
    errors.UndefinedFunction,
    errors.UndefinedTable,
)

_MAY_LACK_GOOD_ROWS: Final = (
    f"{{}} was caught, so {MAY_LACK_ROWS}. Fix: check the table's columns, partitions, sequences, and "
    "privileges, and catch only the errors that you expect"
)


class _Failure(NamedTuple):
    error_name: str
    message: str | None
    is_of_write: bool


class TableErrors:
    """The errors in one transaction that were probably not their row's fault."""

    def __init__(self) -> None:
        self._failures: list[_Failure] = []

    def note(self, error: errors.Error, text: str) -> None:
        """Record an error of the statement ``text``, unless its row may have caused it."""
        details = error.diag
        if isinstance(error, _OF_TABLE) and not details.constraint_name and details.source_function != RAISE:
            self._failures.append(_Failure(type(error).__name__, details.message_primary, changes_rows(text)))

    def note_repair(self) -> None:
        """Forget the last error, because the handler has changed the schema, as when it creates a missing partition."""
        del self._failures[-1:]

    def report(self, log: MessageLog | None, *, has_written: bool) -> None:
        """Log a warning if an error recurred, or if a write failed and nothing else was written."""
        if not self._failures or log is None:
            return
        for failure, count in Counter(self._failures).items():
            if count > 1 or (failure.is_of_write and not has_written):
                log.telemetry.log("warning", _MAY_LACK_GOOD_ROWS.format(failure.error_name), **log.fields)
                break
        self._failures.clear()
