"""Tells `rows()` which release's parsing rules to follow. `claim_check._compat.lenient_rows` explains why."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final


@dataclass(slots=True)
class RowRules:
    """The file-parsing state for one call of a handler.

    ``release`` selects the parsing rules that `rows()` uses. The other attributes are flags that are set as the handler
    runs. They help to decide whether a resumed load needs the rules of an earlier release.

    Attributes:
        release: The earlier release whose rules are followed, or None for the current rules.
        has_guessed: Whether the handler read a file without specifying its format.
        has_refused_separator: Whether a file was invalid because its guessed separator contradicts its format.
        has_read_exponent: Whether the handler read a whole number with an exponent, such as ``1.23E+15``.
        has_read_disputed_number: Whether the handler read a number with an exponent that release 0.5 rejects and
            release 0.6 accepts.
        has_read_missing_number: Whether the handler read a bare ``NaN`` in JSON Lines, which release 0.8 rejects.
        has_refused_long_number: Whether a row was rejected for a number with too many digits, which release 0.14
            doesn't limit.
        may_count_differently: Whether the number of rows may depend on the release. That's the case if any of the
            previous three flags is set, and ``max_rejects`` allows invalid rows to be skipped.
        have_failed: Whether a file was invalid, or a resumed load read different items than it had committed earlier.
        are_confirmed: Whether a resumed load has reread its committed items with these rules, and got the same items as
            before. If so, the rules are right, and didn't cause any later failure.
    """

    release: str | None = None
    has_guessed: bool = False
    has_refused_separator: bool = False
    has_read_exponent: bool = False
    has_read_disputed_number: bool = False
    has_read_missing_number: bool = False
    has_refused_long_number: bool = False
    may_count_differently: bool = False
    have_failed: bool = False
    are_confirmed: bool = False

    @property
    def is_lenient(self) -> bool:
        """Whether `rows()` parses files as release 0.4 did, guessing at values that later releases reject."""
        return self.release == "0.4"

    @property
    def cannot_resume(self) -> bool:
        """Whether a load failed to resume with these parsing rules, so an earlier release's rules are worth trying.

        A resumed load first rereads the items that it has already committed, and compares their hash with the hash in
        the inbox row. This property is true if the file was invalid or the hashes differed. Once the hashes have
        matched, the rules are known to be right, so the property stays false even if the load fails later.
        """
        return self.have_failed and not self.are_confirmed


_current: Final[ContextVar[RowRules | None]] = ContextVar("rules of rows()", default=None)


def current_rules() -> RowRules:
    """Return the parsing rules for the running handler.

    These are the rules of this release, unless the handler is resuming a load that an earlier release began.
    """
    return _current.get() or RowRules()


def run_under(rules: RowRules, run_handler: Callable[[], None]) -> None:
    """Run a handler so that its calls to `rows()` follow ``rules``. Those calls also update the flags in ``rules``."""
    token = _current.set(rules)
    try:
        run_handler()
    finally:
        _current.reset(token)
