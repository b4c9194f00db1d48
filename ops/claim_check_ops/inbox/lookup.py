"""Which inbox rows an id means."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from claim_check import tables
from claim_check_ops.selection import Selection

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxReader, InboxRow

MAX_ROWS: Final = 10_000


def rows_by_key(reader: InboxReader, selection: Selection) -> list[InboxRow]:
    """The selected rows whose keys follow from the ids: with a tenant from an idempotency key, or from a key itself."""
    keys = [*selection.row_keys(), *(identity for identity in selection.ids if "#" in identity)]
    keys += map(tables.dead_letter_key, selection.ids)
    return list(filter(selection.has_row, reader.rows(keys).values()))


def find(
    reader: InboxReader, identity: str, *, consumer: str, tenant: str | None, max_rows: int = MAX_ROWS
) -> list[InboxRow]:
    """Find rows of a consumer by their keys, or else by the event's id or SQS's among rows that are not completed."""
    selection = Selection(consumers=[consumer], tenants=[] if tenant is None else [tenant], ids=[identity])
    return rows_by_key(reader, selection) or list(
        filter(selection.has_row, islice(reader.open_rows(consumer), max_rows))
    )
