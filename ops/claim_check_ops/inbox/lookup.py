"""Which inbox rows an id means."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import TYPE_CHECKING, Final

from claim_check import tables
from claim_check.uploads.grants import IDENTITY_PREFIX

if TYPE_CHECKING:
    from claim_check.consume.inbox import InboxReader, InboxRow

MAX_ROWS: Final = 10_000


def idempotency_keys(event_id: str) -> tuple[str, str]:
    """What an event with this id has by default: if it was published, and if it was uploaded directly."""
    return event_id, f"{IDENTITY_PREFIX}{event_id}"


def find(
    reader: InboxReader, identity: str, *, consumer: str, tenant: str | None, max_rows: int = MAX_ROWS
) -> list[InboxRow]:
    """Find rows by their keys, or else by the event's id or SQS's among rows that are not completed."""
    keys = [identity] if "#" in identity else []
    if tenant is not None:
        own = idempotency_keys(identity)
        keys += [tables.inbox_key(consumer=consumer, tenant_id=tenant, idempotency_key=one) for one in own]
    found = reader.rows([*keys, tables.dead_letter_key(identity)])
    if found:
        return [row for row in found.values() if tenant is None or row.tenant_id in {None, tenant}]
    open_rows: Iterator[InboxRow] = islice(reader.open_rows(consumer), max_rows)
    return [
        row for row in open_rows if identity in {row.message_id, row.sqs_message_id} and tenant in {None, row.tenant_id}
    ]
