"""Finds and releases the scheduled outbox rows in PostgreSQL, by the index of migration 0003."""

import math
from collections.abc import Iterator, Sequence
from typing import Any, Final

from claim_check.errors import ReadRefused, Unavailable
from claim_check.outbox.rows import PORTION
from claim_check.sql.database import Database
from claim_check.sql.row_values import to_time

INDEX_EXISTS: Final = """
SELECT 1 FROM pg_index WHERE indexrelid = to_regclass('claim_check.outbox_scheduled') AND indisvalid
"""
"""Returns a row if the index is ready. It needs no table privileges."""

_DUE: Final = """
SELECT row.* FROM unnest(%(destinations)s::text[]) AS wanted (name), LATERAL (
  SELECT key, group_key, due_at, staged_at FROM claim_check.outbox
  WHERE state = 'SCHEDULED' AND destination = wanted.name AND due_at <= %(now)s
    AND (group_key IS NULL OR group_key <> ALL(%(skipped)s::text[]))
  ORDER BY due_at, staged_at, key LIMIT {limit}
) AS row
"""
_OVERDUE: Final = f"SELECT count(*), min(due_at) FROM ({_DUE.format(limit=10_000)}) AS earliest".encode()
_NEXT_DESTINATION: Final = b"""
SELECT destination FROM claim_check.outbox WHERE state = 'SCHEDULED' AND destination > %s ORDER BY destination LIMIT 1
"""

# The `|| ''` hides the state from the planner, so that it looks the rows up by key.
_RELEASE: Final = f"""
WITH due AS (
  {_DUE.format(limit=PORTION)} ORDER BY due_at, staged_at, key LIMIT {PORTION}
), locked AS (
  SELECT key FROM claim_check.outbox
  WHERE key = ANY(ARRAY(SELECT key FROM due)) AND state || '' = 'SCHEDULED' FOR UPDATE SKIP LOCKED
), placed AS (
  SELECT key, bool_and(key IN (SELECT key FROM locked)) OVER earlier AS is_free,
    CASE WHEN group_key IS NOT NULL THEN row_number() OVER earlier + coalesce((
      SELECT last.group_position FROM claim_check.outbox AS last
      WHERE last.group_key = due.group_key AND last.group_position IS NOT NULL
      ORDER BY last.group_position DESC LIMIT 1
    ), 0) END AS position
  FROM due WINDOW earlier AS (PARTITION BY coalesce(group_key, key) ORDER BY due_at, staged_at, key)
)
UPDATE claim_check.outbox AS row
SET state = 'PENDING', staged_at = due_at, due_at = NULL, updated_at = %(now)s, group_position = placed.position
FROM placed WHERE row.key = placed.key AND placed.is_free
RETURNING row.key
""".encode()
"""Releases the earliest due rows, each after the last row that its FIFO group holds.

It never waits for a lock. In particular, it leaves ``outbox_group`` alone, which an application's transaction can lock
for any length of time. Rows that are staged later still go after these, because their positions are the time in
microseconds.

A row is released only if every earlier one of its group could be locked too. So of two relays, only the one that locks
a group's earliest row releases any of that group.
"""


def has_index(database: Database) -> bool:
    """Return whether scheduled rows can be found without reading the table. Aurora DSQL always has a usable index."""
    return database.dsql or bool(database.execute(INDEX_EXISTS.encode(), refused=ReadRefused))


def missing_index() -> Unavailable:
    """Return the error for a delayed event before the migration. Like a missing table, it's not the message's fault."""
    return Unavailable(
        "deliver_at: PostgreSQL lacks the index outbox_scheduled, which delayed events need. Fix: run claim-check db "
        "migrate"
    )


def destinations(database: Database) -> Iterator[str]:
    """Yield the destinations that have scheduled rows, reading one entry of the index for each."""
    name = ""
    while found := database.execute(_NEXT_DESTINATION, [name], refused=ReadRefused):
        ((name,),) = found
        yield name


def overdue(database: Database, names: Sequence[str], now: float) -> tuple[int, float]:
    """Count the scheduled rows that are due, up to 10,000 for each destination. Also return the earliest due time."""
    ((count, earliest),) = database.execute(_OVERDUE, _values(names, now), refused=ReadRefused)
    return count, earliest.timestamp() if earliest else math.inf


def release(database: Database, names: Sequence[str], now: float, skipped_groups: Sequence[str]) -> int:
    """Release up to `PORTION` due rows, and return how many."""
    return len(database.execute(_RELEASE, _values(names, now, skipped_groups)))


def _values(names: Sequence[str], now: float, skipped_groups: Sequence[str] = ()) -> dict[str, Any]:
    return {"destinations": list(names), "now": to_time(now), "skipped": list(skipped_groups)}
