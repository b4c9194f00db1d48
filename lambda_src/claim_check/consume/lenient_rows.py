"""Resumes a load that an earlier release began, even if `rows()` accepts different rows in this release.

The committed rows can't be taken back, so the rest of the file has to be parsed by the same rules. An inbox row doesn't
say which release began its load. So the handler first runs under the current rules. If the load can't be resumed that
way, the handler is called again under the rules of earlier releases. Before anything is written, the load's digest has
to confirm the file, the committed rows, and their values.

Release 0.4 guessed the meaning of many values that later releases reject. Releases 0.5 and 0.6 differ from the current
rules only in how they read whole numbers with an exponent.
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
    """The parsing rules that `rows()` follows, and what happened when they were applied.

    Attributes:
        release: The earlier release whose rules these are, or None for the current rules.
        has_guessed: Whether the handler read a file without specifying its format.
        has_read_exponent: Whether the handler read a whole number with an exponent.
        has_read_disputed_number: Whether releases read one of those numbers differently.
        may_count_differently: Whether releases could yield different rows, because such a number was read and
            ``max_rejects`` allows rows to be skipped.
        have_failed: Whether a file was invalid, or a load's items differed from the committed ones.
        are_confirmed: Whether the load's digest matched, so that any later failure isn't caused by the rules.
    """

    release: str | None = None
    has_guessed: bool = False
    has_read_exponent: bool = False
    has_read_disputed_number: bool = False
    may_count_differently: bool = False
    have_failed: bool = False
    are_confirmed: bool = False

    @property
    def is_lenient(self) -> bool:
        """Whether these are the rules of release 0.4."""
        return self.release == "0.4"

    @property
    def cannot_resume(self) -> bool:
        """Whether the load failed under these rules before the digest of its committed items was confirmed."""
        return self.have_failed and not self.are_confirmed


_current: Final[ContextVar[RowRules | None]] = ContextVar("rules of rows()", default=None)


def current_rules() -> RowRules:
    """Return the parsing rules for the running handler.

    These are the rules of this release, unless the handler is resuming a load that an earlier release began.
    """
    return _current.get() or RowRules()


def resume_under_matching_rules(run_handler: Callable[[], None], digest: str, *, is_replacement: bool) -> None:
    """Run a handler to resume its load, trying the current parsing rules and then those of earlier releases.

    If the load can't be resumed under any of the rules, raise the error that the current rules produced.
    """
    current = RowRules()
    try:
        run_under(current, run_handler)
    except Exception as error:
        if not current.cannot_resume or is_interruption(error):
            raise
        releases = ["0.6", "0.5"] if current.has_read_exponent else []
        if current.has_guessed and not is_replacement and len(digest.split(".")) == _PARTS_OF_DIGEST_IN_0_4:
            releases.append("0.4")
        for release in releases:
            if _resumes_under(RowRules(release), run_handler):
                return
        raise


def _resumes_under(rules: RowRules, run_handler: Callable[[], None]) -> bool:
    try:
        run_under(rules, run_handler)
    except Exception:
        if rules.cannot_resume:
            return False
        raise
    return True


def run_under(rules: RowRules, run_handler: Callable[[], None]) -> None:
    """Run a handler so that its calls to `rows()` follow ``rules``. Those calls also update the flags in ``rules``."""
    token = _current.set(rules)
    try:
        run_handler()
    finally:
        _current.reset(token)
