"""Builds the statements that add rows to the outbox, and that give them their positions in FIFO groups."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from claim_check.outbox.rows import OutboxRow
from claim_check.publish import batching
from claim_check.spec.limits import KIB
from claim_check.sql.row_values import columns

type Values = Mapping[str, Any]
"""A row's values by column, including ``group_key``."""

_NAMES: Final = (*columns(OutboxRow), "group_key")
_INSERT: Final = f"INSERT INTO claim_check.outbox ({', '.join(_NAMES)}, group_position)"
_CELLS: Final = ", ".join(f"%({name}_{{index}})s" for name in _NAMES)
_MICROSECONDS: Final = "(1000000 * extract(epoch FROM clock_timestamp()))::bigint"

_ONE_STATEMENT: Final = batching.Limits(entries=50, size=15 * KIB)
"""Django and psycopg2 put the values into the SQL, and RDS Proxy pins a connection for a statement over 16 KB."""


def reserving(group_keys: Iterable[str], count: int = 1) -> str:
    """Return a ``WITH`` clause that locks groups in order, and reserves ``count`` positions at the end of each.

    ``group_keys`` are the names of parameters. The clause's table, ``position``, has the last position of each group.
    """
    groups = ", ".join(f"(%({name})s, {_MICROSECONDS} + {count - 1})" for name in group_keys)
    return f"""
WITH position AS (
  INSERT INTO claim_check.outbox_group AS present (key, last_position) VALUES {groups}
  ON CONFLICT (key) DO UPDATE SET last_position = greatest(present.last_position + {count}, excluded.last_position)
  RETURNING key, last_position
)"""


def insertion(*rows: Values) -> tuple[str, Values]:
    """Return a statement that adds rows in order, and its parameters. It returns the keys that didn't exist yet."""
    group_keys: dict[str, str] = {}
    listed = []
    for index, row in enumerate(rows):
        position = "NULL"
        if row["group_key"] and row["state"] != "SCHEDULED":  # a scheduled row joins its group when it's due
            name = group_keys.setdefault(row["group_key"], f"group_key_{index}")
            position = f"(SELECT last_position - {len(rows) - 1 - index} FROM position WHERE key = %({name})s)"
        listed.append(f"({_CELLS.format(index=index)}, {position})")
    prefix = reserving(group_keys.values(), len(rows)) if group_keys else ""
    statement = f"{prefix} {_INSERT} VALUES {', '.join(listed)} ON CONFLICT (key) DO NOTHING RETURNING key"
    return statement, {f"{name}_{index}": row[name] for index, row in enumerate(rows) for name in _NAMES}


def in_statements(rows: Sequence[Values]) -> Iterator[list[Values]]:
    """Split rows, in order, into the lists to pass to `insertion`. A row's size is estimated generously."""
    items = (batching.Item(index, len(ascii(row))) for index, row in enumerate(rows))
    for statement in batching.pack(items, _ONE_STATEMENT):
        yield [rows[item.index] for item in statement]
