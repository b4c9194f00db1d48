"""Finds the outbox rows that are ready to send, without reading the rows queued behind each FIFO group's first row.

Destinations take turns, each with its oldest rows first. Without the indexes that this search needs, or with more than
`MAX_GROUPS` groups, the relay takes the oldest rows regardless of destination.
"""

from collections.abc import Mapping
from typing import Any, Final

from claim_check.errors import ReadRefused
from claim_check.sql.indexes import MISSING
lazy from claim_check.sql.database import Database

MAX_GROUPS: Final = 1000
"""The most groups with pending rows that a search visits. Each group costs about as much as reading ten rows."""

DUE: Final = """
coalesce(due_at <= %(now)s, true) AND (owner IS NULL OR owner = %(owner)s OR lease_until <= %(now)s)
"""
FIRST_IN_GROUP: Final = """
group_position = (
  SELECT first.group_position FROM claim_check.outbox AS first
  WHERE first.group_key = row.group_key AND first.group_position IS NOT NULL ORDER BY first.group_position LIMIT 1
)
"""
"""A condition that holds if the row aliased ``row`` is first in its group. Failed rows count too."""

_INDEXES: Final = ("outbox_pending_in_group", "outbox_pending_without_group")

# The CASE conditions must match the two partial indexes in migration 0002 exactly.
_NEXT_GROUP: Final = """
SELECT key, destination, group_key, group_position, staged_at, due_at, owner, lease_until FROM claim_check.outbox
WHERE CASE WHEN group_key IS NOT NULL THEN state END = 'PENDING' AND destination = {destination} AND group_key > {after}
ORDER BY group_key, group_position LIMIT 1
"""
_WITHOUT_GROUP: Final = f"""
SELECT row.* FROM unnest(%(destinations)s::text[]) AS wanted (name), LATERAL (
  SELECT key, destination, staged_at FROM claim_check.outbox
  WHERE CASE WHEN group_key IS NULL THEN state END = 'PENDING' AND destination = wanted.name AND {{due}} AND {DUE}
  ORDER BY due_at, staged_at LIMIT %(limit)s
) AS row
"""
_SEARCH: Final = f"""
WITH RECURSIVE step AS (
  SELECT row.* FROM unnest(%(destinations)s::text[]) AS wanted (name),
    LATERAL ({_NEXT_GROUP.format(destination="wanted.name", after="''")}) AS row
  UNION ALL
  SELECT row.* FROM step, LATERAL ({_NEXT_GROUP.format(destination="step.destination", after="step.group_key")}) AS row
), first_pending AS (
  SELECT * FROM step LIMIT {MAX_GROUPS + 1}
)
SELECT CASE WHEN (SELECT count(*) FROM first_pending) <= {MAX_GROUPS} THEN ARRAY(
  SELECT key FROM (
    SELECT key, destination, staged_at FROM first_pending AS row
    WHERE {DUE} AND group_key <> ALL(%(groups)s) AND {FIRST_IN_GROUP}
    UNION ALL {_WITHOUT_GROUP.format(due="due_at IS NULL")}
    UNION ALL {_WITHOUT_GROUP.format(due="due_at <= %(now)s")}
  ) AS due
  ORDER BY row_number() OVER (PARTITION BY destination ORDER BY staged_at, key), staged_at, key LIMIT %(limit)s
) END
""".encode()


def has_indexes(database: Database) -> bool:
    return not database.dsql and not database.execute(MISSING, [list(_INDEXES)], refused=ReadRefused)


def due_keys(database: Database, values: Mapping[str, Any]) -> list[str] | None:
    """Return the keys of rows that are due, or None if more than `MAX_GROUPS` groups have pending rows.

    Destinations take turns, so that one's backlog can't fill every round. Each offers its oldest rows first, so a retry
    keeps its place.

    ``values`` must contain ``destinations``, ``limit``, ``now``, the run's ``owner``, and the ``groups`` to skip.
    """
    ((keys,),) = database.execute(_SEARCH, dict(values))
    return None if keys is None else list(keys)
