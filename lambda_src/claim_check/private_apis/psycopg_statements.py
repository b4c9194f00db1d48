"""What `sql.handler_connection` relies on when it overrides psycopg's private ``Connection._start_query``."""

import sys
from types import FrameType

import psycopg

from claim_check.errors import Unavailable


def check_statement_hook() -> None:
    """Raise `Unavailable` if psycopg lacks the private method through which `HandlerConnection` sees each statement.

    Without it, sessions wouldn't be reset, so one message's settings would reach the next.
    """
    if not hasattr(psycopg.Connection, "_start_query"):
        raise Unavailable(
            f"psycopg {psycopg.__version__} doesn't let the library track a transaction's statements, so none were "
            "run. Fix: upgrade claim-check-sqs, or pin an earlier psycopg"
        )


def is_type_lookup(own_cursor: type) -> bool:
    """In ``_start_query``, return whether the statement is psycopg's `TypeInfo.fetch`, run outside an ``own_cursor``.

    SQLAlchemy causes such queries. psycopg has no hook for them, so this function inspects the call stack.
    """
    frame: FrameType | None = sys._getframe(1).f_back  # noqa: SLF001 - sys._getframe is documented
    if frame is None or isinstance(frame.f_locals.get("self"), own_cursor):
        return False
    while frame is not None and frame.f_globals.get("__name__") != "psycopg._typeinfo":
        frame = frame.f_back
    return frame is not None
