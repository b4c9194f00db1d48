"""Lets a load that release 0.4 began finish, although `rows()` now rejects some of what 0.4 guessed at.

The committed rows can't be taken back, so the rest of the file has to be read in the same way. An inbox row doesn't
say which release began its load. So the handler first runs under the current rules, and is called again under the
lenient ones only if those can't resume the load. The load's digest then has to confirm the file, the committed rows,
and their values, before anything is written.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

from claim_check.consume.races import is_interruption

_PARTS_OF_DIGEST_IN_0_4: Final = 3


@dataclass(slots=True)
class RowRules:
    """The rules under which `rows()` reads files without a stated format, and the result of applying them.

    Attributes:
        is_lenient: Whether they are the rules of release 0.4.
        were_used: Whether the handler has read such a file.
        have_failed: Whether that file was invalid, or a load's items differed from the committed ones.
        are_confirmed: Whether the load's digest has matched. Any later failure has a different cause.
    """

    is_lenient: bool = False
    were_used: bool = False
    have_failed: bool = False
    are_confirmed: bool = False


_current: Final[ContextVar[RowRules | None]] = ContextVar("rules of rows()", default=None)


def current_rules() -> RowRules:
    """The rules of the running handler. Unless it is resuming a load, they are strict, and nobody reads the outcome."""
    return _current.get() or RowRules()


def may_be_from_0_4(digest: str) -> bool:
    """Whether a load has a digest in the form that release 0.4 wrote."""
    return len(digest.split(".")) == _PARTS_OF_DIGEST_IN_0_4


def resume_under_either_rules(run_handler: Callable[[], None]) -> None:
    """Run a handler whose load is unfinished. If neither set of rules fits, raise the error from the current rules."""
    strict = RowRules()
    try:
        _run_under(strict, run_handler)
    except Exception as strict_error:
        if not (strict.were_used and strict.have_failed) or strict.are_confirmed or is_interruption(strict_error):
            raise
        lenient = RowRules(is_lenient=True)
        try:
            _run_under(lenient, run_handler)
        except Exception:  # always raised again; this only chooses which of the two errors to report
            if lenient.have_failed and not lenient.are_confirmed:
                raise strict_error from strict_error.__cause__
            raise


def _run_under(rules: RowRules, run_handler: Callable[[], None]) -> None:
    token = _current.set(rules)
    try:
        run_handler()
    finally:
        _current.reset(token)
