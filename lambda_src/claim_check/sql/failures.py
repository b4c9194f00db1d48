"""Classifies PostgreSQL's errors, and describes them without quoting a row's data."""

from typing import Any, Final

import psycopg
from psycopg.pq import ConnStatus

from claim_check.errors import ClaimCheckError, Unavailable

CONFLICTS: Final = frozenset({"40001", "40P01"})
"""The SQLSTATEs for a serialization failure and a deadlock. An immediate retry of the transaction can succeed."""

_TEMPORARY: Final = ("08", "25006", "25P03", "25P04", "40", "531", "532", "533", "55P03", "57")
"""SQLSTATE prefixes of errors that are worth retrying. 25006 occurs when a failover makes the server read-only."""

RAISE: Final = "exec_stmt_raise"
"""The server's function for PL/pgSQL's ``RAISE``, with which a trigger can give a bad row any SQLSTATE."""

_READ_ONLY_SETTINGS: Final = ("in_hot_standby", "default_transaction_read_only")
"""Settings that show whether a server is read-only. PostgreSQL 14 and later report them without being asked."""

UNSTORABLE: Final = (psycopg.DataError, psycopg.errors.ProgramLimitExceeded)
"""The errors raised when PostgreSQL can't store a value, such as an index entry over 2.7 KB."""

_FIXES: Final[dict[type[psycopg.Error], str]] = {
    psycopg.errors.UndefinedTable: ". Fix: run claim-check db migrate",
    psycopg.errors.UndefinedColumn: ". Fix: run claim-check db migrate",
    psycopg.errors.InsufficientPrivilege: ". Fix: grant it to this role, or use the owner of the tables",
    psycopg.errors.LockNotAvailable: ". Fix: end the transaction that holds the lock; claim-check status names it",
}

_WITHOUT_VALUES: Final = ("25", "42", "53", "55", "57")
"""SQLSTATE prefixes whose messages are safe to log, because they never quote a value."""


def code_of(error: psycopg.Error) -> str:
    """Describe an error for the logs. Its message is included only for the classes that never quote row data."""
    code = f"{type(error).__name__} {error.sqlstate or ''}".strip()
    state = error.sqlstate
    has_no_values = state.startswith(_WITHOUT_VALUES) if state else isinstance(error, psycopg.OperationalError)
    return f"{code}: {str(error).partition(chr(10))[0]}{_FIXES.get(type(error), '')}" if has_no_values else code


def is_lost(error: psycopg.Error) -> bool:
    if error.sqlstate is None:
        return isinstance(error, psycopg.OperationalError)
    return error.sqlstate.startswith(("08", "57P", "25006"))


def is_temporary(error: psycopg.Error) -> bool:
    if isinstance(error, psycopg.errors.IoError):
        return error.diag.source_function != RAISE
    return is_lost(error) or (error.sqlstate or "").startswith(_TEMPORARY)


def is_outage(error: psycopg.Error, connection: psycopg.Connection[Any]) -> bool:
    """Return whether an error in a handler's transaction is the database's fault, so the attempt shouldn't count.

    Some errors can come either from an outage or from a handler's mistake, such as passing too many parameters. For
    those errors, the answer depends on the state of the connection.
    """
    state = error.sqlstate
    if state is None or state.startswith("08"):
        return connection.pgconn.status != ConnStatus.OK
    if state == "25006":
        return any(connection.info.parameter_status(name) != "off" for name in _READ_ONLY_SETTINGS)
    return is_temporary(error)


def failure(error: psycopg.Error, refused: type[ClaimCheckError]) -> ClaimCheckError:
    """Translate a PostgreSQL error into `Unavailable` if it's temporary, and into ``refused`` otherwise."""
    translated: ClaimCheckError
    if is_temporary(error):
        translated = Unavailable(f"PostgreSQL: {code_of(error)}")
    else:
        translated = refused(f"PostgreSQL rejected the statement: {code_of(error)}")
    return translated._with_aws_code(type(error).__name__)  # noqa: SLF001 - not public API
