"""Groups the errors recorded in inbox and outbox rows, so that a finding can list its most frequent causes."""

import re
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace
from functools import reduce
from typing import Final

from claim_check.errors import ErrorCode
from claim_check.inbox import InboxRow
from claim_check_ops.operations.events.redaction import QUOTED, redacted
from claim_check_ops.operations.status.model import Cause
from claim_check_ops.shell.text import common_text
lazy from claim_check.outbox.rows import OutboxRow

MAX_CAUSES: Final = 3

_RAISED: Final = re.compile(r"(?:[^:]+: )?(?:[\w<>]+\.)+(?P<type>\w+)(?P<place> at .+?:\d+(?:, .+)?)")
"""Matches the stored text of a handler's exception: an optional item range, the qualified type, and the location."""

_PARTICULARS: Final = re.compile(rf"^message .*?: |{QUOTED}|(?<!\S)[\d.,]+(?!\w)|\b[\da-f-]{{16,}}\b")
"""Matches the parts of an error that vary by message, such as IDs, numbers, and quoted values, but not table names."""


def inbox_causes(rows: Iterable[InboxRow], *, estimated: bool = False) -> tuple[Cause, ...]:
    """Return the most frequent errors in inbox rows, with object keys and URLs redacted."""
    errors = []
    for row in rows:
        code, text = row.failure
        errors.append((code, redacted(row) or "") if code == row.display.code else (code, text))
    return _most_frequent(errors, estimated=estimated)


def recorded_error(row: InboxRow) -> str:
    """Return the error of a row's last failed attempt, even if the next attempt has started."""
    (cause,) = inbox_causes([row.released()])
    return cause.error


def extrapolated(causes: Iterable[Cause], *, sample: int, total: int) -> tuple[Cause, ...]:
    """Scale the counts from a sample up to ``total`` messages. Rounding the running sum keeps the total exact."""
    estimates: list[Cause] = []
    counted = 0
    for cause in causes:
        before = round(counted * total / sample)
        counted += cause.count
        estimates.append(replace(cause, count=round(counted * total / sample) - before, estimated=True))
    return tuple(estimates)


def outbox_causes(rows: Iterable[OutboxRow]) -> tuple[Cause, ...]:
    return _most_frequent([(row.last_code, row.last_message or "") for row in rows if row.last_code], estimated=False)


def _most_frequent(errors: Iterable[tuple[str, str]], *, estimated: bool) -> tuple[Cause, ...]:
    groups = defaultdict[tuple[str, str], list[str]](list)
    for code, text in errors:
        if raised := _RAISED.fullmatch(text):
            error = raised["type"] + raised["place"]
            is_named = code in {ErrorCode.HANDLER_FAILED, raised["type"]}
            groups[code, error].append(error if is_named else f"{code}: {error}")
        else:
            groups[code, _PARTICULARS.sub("*", text)].append(f"{code}: {text}" if text else code)
    causes = [
        Cause(count=len(texts), code=code, error=reduce(common_text, texts), estimated=estimated)
        for (code, _), texts in groups.items()
    ]
    causes.sort(key=lambda cause: (-cause.count, cause.error))
    return tuple(causes[:MAX_CAUSES])
