"""The part of the sales demo that shows a resumable load.

It uploads a gzipped CSV file that has some invalid rows, and interrupts the load. It then checks that no line was
counted twice or lost.
"""

import gzip
import time
from collections import Counter
from contextlib import closing
from typing import Any, Final

import psycopg

from claim_check.sql import PostgresInbox
from claim_check.sql import connecting as postgres
from claim_check.states.event_state import EventState, state_of
from demo.deployment import Deployment
from demo.scenario import Row
from demo.waiting import wait_until

LINES: Final = 3000

_BAD_ROWS: Final = {17: "17;tea;free", 1500: "1500;tea", 2999: "2999;tea;-5"}
_INTERRUPTED_LINE: Final = 2001

_WAITING_FOR: Final = b"SELECT pid FROM pg_stat_activity WHERE %s = ANY(pg_blocking_pids(pid))"
_STORED: Final = b"SELECT count(*), count(DISTINCT line) FROM past_sale WHERE shop = %s"


def _sale(line: int) -> tuple[str, int]:
    """Return the product name and the price in cents for a line of the sales file.

    The demo interrupts the load at `_INTERRUPTED_LINE`. That line has a product of its own, so that locking the
    product's row in the totals table blocks the handler at exactly that line.
    """
    number = line if line == _INTERRUPTED_LINE else line % 7
    return f"article-{number}", 100 + line


def _content() -> bytes:
    """Build the gzipped file in a spreadsheet's CSV format, with a BOM, semicolons, and CRLF line endings."""
    rows = [_BAD_ROWS.get(line) or "{};{};{}".format(line, *_sale(line)) for line in range(1, LINES + 1)]
    return gzip.compress("\r\n".join(["Line;Article;Cents", *rows]).encode("utf-8-sig"))


def _expected_totals() -> dict[str, tuple[int, int]]:
    sold, cents = Counter[str](), Counter[str]()
    for article, price in (_sale(line) for line in range(1, LINES + 1) if line not in _BAD_ROWS):
        sold[article] += 1
        cents[article] += price
    return {article: (sold[article], cents[article]) for article in sold}


class History:
    """One shop's sales history, whose load is interrupted partway."""

    def __init__(self, shop: str, deployment: Deployment, *, database_url: str) -> None:
        (location,) = deployment.consumer.load_from
        self._shop = shop
        self._s3 = deployment.aws.s3
        self._bucket = location.bucket
        self._key = f"{location.prefix}{shop}.csv.gz"
        self._database_url = database_url
        self._is_dropped = False
        self._position = 0
        self._lines_at_interruption = 0

    def drop_and_interrupt(self) -> None:
        """Upload the file, and terminate the handler's database session during the load, as a failover would."""
        with self._connect() as observer, closing(self._lock_total_of(_INTERRUPTED_LINE)) as barrier:
            self._s3.put_object(Bucket=self._bucket, Key=self._key, Body=_content())
            self._is_dropped = True
            handler = _session_behind(barrier, observer)
            self._position = self._state().items
            [(self._lines_at_interruption, _)] = observer.execute(_STORED, [self._shop]).fetchall()
            observer.execute("SELECT pg_terminate_backend(%s, 10000)", [handler])

    def look(self, *, settled: bool) -> list[Row]:
        """Return the load's outcome, or an empty list if the file hasn't been uploaded yet."""
        if not self._is_dropped:
            return []
        state = self._state()
        with self._connect() as connection:
            [(lines, distinct_lines)] = connection.execute(_STORED, [self._shop]).fetchall()
            rows = connection.execute("SELECT article, sold, cents FROM article_total WHERE shop = %s", [self._shop])
            totals = {article: (sold, cents) for article, sold, cents in rows}
            rows = connection.execute("SELECT line FROM rejected_line WHERE shop = %s ORDER BY line", [self._shop])
            rejected = [line for (line,) in rows]
        valid_lines = LINES - len(_BAD_ROWS)
        problems = []
        if not 0 < self._position == self._lines_at_interruption < _INTERRUPTED_LINE:
            problems.append(f"interrupted at position {self._position} with {self._lines_at_interruption} lines stored")
        if (state.status, lines, distinct_lines) != ("completed", valid_lines, valid_lines):
            problems.append(f"expected: completed, with each of {valid_lines} lines once")
        if totals != _expected_totals():
            problems.append("the totals differ from those of the file")
        if rejected != [line + 1 for line in _BAD_ROWS]:  # the header is the first line of the file
            problems.append(f"rejected the lines {rejected}")
        total_cents = sum(cents for _, cents in totals.values())
        values = (1, state.status, None, lines, len(rejected), self._position, f"{total_cents / 100:,.2f}")
        return [Row("history, interrupted", values, tuple(problems), settled)]

    def _lock_total_of(self, line: int) -> psycopg.Connection[Any]:
        """Return a connection whose open transaction blocks the handler when it reaches ``line``."""
        connection = psycopg.connect(self._database_url)
        article, _ = _sale(line)
        connection.execute("INSERT INTO article_total VALUES (%s, %s, 0, 0)", [self._shop, article])
        return connection

    def _state(self) -> EventState:
        with closing(postgres.database(self._database_url)) as database:
            [(key,)] = database.execute(b"SELECT key FROM claim_check.inbox WHERE payload_key = %s", [self._key])
            return state_of(PostgresInbox(database).rows([key])[key], time.time())

    def _connect(self) -> psycopg.Connection[Any]:
        return psycopg.connect(self._database_url, autocommit=True)


def _session_behind(holder: psycopg.Connection[Any], observer: psycopg.Connection[Any]) -> int:
    """Wait until a session is blocked by one of ``holder``'s locks, and return its process ID."""

    def waiting() -> list[tuple[int]]:
        return observer.execute(_WAITING_FOR, [holder.info.backend_pid]).fetchall()

    wait_until(waiting, what="the handler to reach a locked total")
    [(session,)] = waiting()
    return session
