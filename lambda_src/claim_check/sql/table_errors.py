"""Fails a transaction whose handler has skipped a write because of its table, such as for a missing column.

Such an error isn't the row's fault, so skipping it loses good rows. It's allowed if the handler deals with it, by
repairing the table or by falling back to another statement.
"""

from typing import Final

from psycopg import errors

from claim_check.errors import CommitFailed
from claim_check.sql.failures import RAISE, code_of
from claim_check.sql.statements import changes_rows, is_plain_query, target_of

_OF_STATEMENT: Final = (
    errors.InsufficientPrivilege,
    errors.InvalidColumnReference,  # no unique index matches ON CONFLICT
    errors.InvalidSchemaName,
    errors.UndefinedColumn,
    errors.UndefinedFunction,
    errors.UndefinedTable,
)
_OF_TABLE: Final = (
    errors.CheckViolation,  # without a constraint's name, it's a missing partition
    errors.InsufficientResources,
    errors.SequenceGeneratorLimitExceeded,
)
_OF_ROW: Final = frozenset({RAISE, "ExecWithCheckOptions"})
"""The server's functions that reject one row with such an error: for a trigger, and for a row-level policy."""

_REPAIRS: Final = ("ALTER", "CREATE")
_MAY_REPAIR: Final = ("CALL", "DO", "SELECT")

_SKIPPED: Final = (
    "a write failed because of its table, and the error was caught, so nothing was committed: {}. Fix: add the missing "
    "column, partition, or privilege. To skip rows that fit no partition, add a default partition with CHECK (false)"
)


class TableErrors:
    """The errors in one transaction that weren't their row's fault, and that the handler hasn't dealt with."""

    def __init__(self) -> None:
        self._errors: dict[str, errors.Error] = {}
        self._open_to_retry: set[str] = set()
        """The failed writes whose error is dealt with if they succeed next time."""

    def note(self, error: errors.Error, text: str) -> None:
        """Record an error of the statement ``text``, unless it only reads, or its row may have caused the error."""
        details = error.diag
        is_of_row = details.constraint_name or details.source_function in _OF_ROW
        if isinstance(error, _OF_STATEMENT + _OF_TABLE) and not is_of_row and changes_rows(text):
            target = target_of(text)
            self._errors[target] = error
            self._open_to_retry.discard(target)
            if isinstance(error, _OF_STATEMENT):  # otherwise, another row's success proves nothing
                self._open_to_retry.add(target)

    def note_success(self, text: str, tag: str | None) -> None:
        """Forget an error if this statement changes the schema, is its fallback, or repeats it after a repair."""
        if not self._errors:
            return
        if target_of(text) in self._open_to_retry and changes_rows(text):
            self._errors.pop(target_of(text), None)
        elif tag is not None and tag.startswith(_REPAIRS):
            self._errors.popitem()
        elif tag is not None and tag.startswith(_MAY_REPAIR) and not is_plain_query(text):
            self._open_to_retry.update(self._errors)

    def check(self) -> None:
        if error := next(iter(self._errors.values()), None):
            raise CommitFailed(_SKIPPED.format(code_of(error).partition(". Fix: ")[0]))
