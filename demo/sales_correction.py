"""A partner's file fails partway. The partner uploads a correction under the same name, and no operator is needed."""

from typing import Any, Final

import psycopg

from demo.deployment import Deployment
from demo.scenario import Row
from demo.waiting import wait_until

LINES: Final = 3000
_BAD_LINE: Final = 2500
_TOO_LARGE: Final = 10**12
"""A line number that's too large for its column, so the file is valid until that row is inserted."""

_CENTS: Final = 100

_STATE: Final = b"SELECT state FROM claim_check.inbox WHERE payload_key = %s"
_STORED: Final = b"SELECT count(*), count(DISTINCT line) FROM past_sale WHERE shop = %s"
_TOTAL: Final = b"SELECT coalesce(sum(cents), 0) FROM article_total WHERE shop = %s"


def _content(*, is_corrected: bool) -> bytes:
    numbers = [line if is_corrected or line != _BAD_LINE else _TOO_LARGE for line in range(1, LINES + 1)]
    return "\n".join(["line,article,cents", *(f"{number},tea,{_CENTS}" for number in numbers)]).encode()


class Correction:
    """One shop's sales history, which is uploaded first with an error and then corrected."""

    def __init__(self, shop: str, deployment: Deployment, *, database_url: str) -> None:
        (location,) = deployment.consumer.load_from
        self._shop = shop
        self._s3 = deployment.aws.s3
        self._bucket = location.bucket
        self._key = f"{location.prefix}{shop}.csv"
        self._database_url = database_url
        self._lines_at_failure: int | None = None

    def upload_twice(self) -> None:
        """Upload the broken file, wait until it is dead-lettered, and upload the correction."""
        self._upload(is_corrected=False)
        wait_until(lambda: self._state() == "DEAD_LETTERED", what="the broken history to be dead-lettered")
        [(self._lines_at_failure, _)] = self._query(_STORED, self._shop)
        self._upload(is_corrected=True)
        wait_until(lambda: self._state() != "DEAD_LETTERED", what="the corrected history to be received")

    def look(self, *, settled: bool) -> list[Row]:
        """Check that each line of the corrected file was stored once, and return a list with one result row.

        Return an empty list if it's too early to check. `upload_twice` first uploads a deliberately broken file, and
        the check starts only after that file is dead-lettered.
        """
        if self._lines_at_failure is None:
            return []
        status = str(self._state()).lower()
        [(lines, distinct_lines)] = self._query(_STORED, self._shop)
        [(cents,)] = self._query(_TOTAL, self._shop)
        problems = []
        if self._lines_at_failure != _BAD_LINE - 1:
            problems.append(f"the broken file left {self._lines_at_failure} lines")
        if (status, lines, distinct_lines, cents) != ("completed", LINES, LINES, LINES * _CENTS):
            problems.append(f"expected: completed, with each of {LINES} lines once")
        values = (2, status, None, lines, 0, self._lines_at_failure, f"{cents / 100:,.2f}")
        return [Row("history, corrected", values, tuple(problems), settled)]

    def _upload(self, *, is_corrected: bool) -> None:
        self._s3.put_object(Bucket=self._bucket, Key=self._key, Body=_content(is_corrected=is_corrected))

    def _state(self) -> str | None:
        return next((state for (state,) in self._query(_STATE, self._key)), None)

    def _query(self, statement: bytes, value: str) -> list[tuple[Any, ...]]:
        with psycopg.connect(self._database_url, autocommit=True) as connection:
            return connection.execute(statement, [value]).fetchall()
