"""Resumes a load that an earlier release began, even if that release parsed files differently.

Releases differ in which cell values `rows()` accepts, and in how it interprets them. Committed rows can't be taken
back, so a load must finish with the parsing rules that it began with.

The inbox row doesn't say which release began the load, so the rules are found by trial. The handler runs with the
current rules first. If the load can't be resumed, the handler runs again with the rules of earlier releases.

The inbox row stores hashes of the file, the committed rows, and their parsed values. With an earlier release's rules,
the load continues only if all of those hashes match.

Release 0.4 guessed the meaning of many values that later releases reject. Releases 0.5 and 0.6 differ from 0.7 only
in how they read whole numbers with an exponent. Release 0.7 kept a guessed separator that contradicts the format.
Release 0.8 rejected a bare ``NaN`` in JSON Lines, even if it was listed in ``nulls``. Release 0.14 passed numbers of
any length to pydantic.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from claim_check.consume.races import is_interruption
from claim_check.consume.row_rules import RowRules, current_rules, run_under

__all__ = ["RowRules", "current_rules", "resume_under_matching_rules", "run_under"]

_PARTS_OF_DIGEST_IN_0_4: Final = 3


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
        releases = ["0.8"] if current.has_read_missing_number else []
        if current.has_refused_separator:
            releases.append("0.7")
        if current.has_read_exponent or current.has_refused_separator:  # a refused file's numbers weren't read
            releases += ["0.6", "0.5"]
        if current.has_refused_long_number:
            if is_replacement:
                raise  # without the limit, a file that no release has read could stall the process
            releases = ["0.14", "0.8", "0.7", "0.6", "0.5"]  # the rest of the file may not have been read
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
