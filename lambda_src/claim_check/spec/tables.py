"""The keys, indexes, and states of the library's DynamoDB tables, and conversion between rows and items."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from dataclasses import MISSING, fields
from datetime import UTC, datetime
from decimal import Decimal
from functools import cache
from typing import TYPE_CHECKING, Any, Final, Literal, get_args, get_type_hints

from claim_check.errors import UnsupportedVersion
from claim_check.spec.object_keys import ID_HASH_LENGTH, id_hash
from claim_check.spec.stored_formats import FORMER_DEAD_LETTER_PREFIX, former_dead_letter_key, stored_names

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

PARTITION_KEY: Final = "pk"
SORT_KEY: Final = "sk"
TTL: Final = "ttl"
"""The attribute that holds the time, in epoch seconds, after which DynamoDB can delete the item."""

OPEN_INDEX: Final = "open"
"""The sparse index of unfinished rows. Finished rows have no `OPEN_SHARD` attribute, which keeps it small."""

OPEN_SHARD: Final = "openShard"
OPEN_SINCE: Final = "openSince"
"""The sort key of `OPEN_INDEX`, in the form ``<state>#<ISO 8601 time>``."""

OPEN_SHARDS: Final = 8
"""The number of partitions in `OPEN_INDEX` (per consumer, in an inbox). Each can take 1,000 writes per second."""

UNKNOWN_FORMAT: Final = "UNKNOWN_FORMAT"
"""The state given to a row whose item is missing a required attribute or has a mistyped one. It's never stored."""

_EXACT_FLOAT_INTEGERS: Final = 2**53


# --- Rows and items -------------------------------------------------------------------------------------------------


@cache
def attribute_names(row: type[DataclassInstance]) -> dict[str, str]:
    """Map a row's field names to attribute names. Names become camelCase, and ``key`` becomes the partition key."""
    names = {}
    for field in fields(row):
        first, *rest = field.name.split("_")
        names[field.name] = PARTITION_KEY if field.name == "key" else first + "".join(map(str.capitalize, rest))
    return names


def to_item(row: DataclassInstance) -> dict[str, Any]:
    """Convert a row to an item of plain Python values, omitting fields that are None."""
    item = {}
    for field, name in attribute_names(type(row)).items():
        value = getattr(row, field)
        if value is not None:
            item[name] = plain(value) if isinstance(value, float) else value
    return item


def from_item[Row: DataclassInstance](row: type[Row], item: Mapping[str, Any], **known: Any) -> Row:
    """Convert an item, ignoring newer attributes. A malformed one gets `UNKNOWN_FORMAT`, so that it stops no read."""
    values = dict(known)
    fits = True
    for field, name in attribute_names(row).items():
        if field in known:
            continue
        kind = _kinds(row).get(field)
        value = item.get(name)
        if kind in {int, float} and isinstance(value, Decimal):
            value = kind(value)
        if value is not None and _is_of_kind(value, kind):
            values[field] = value
        elif field in _required(row):
            fits = False
            values[field] = (kind or str)()
        elif value is not None:
            fits = False
    if not fits and "state" in values:
        values["state"] = UNKNOWN_FORMAT
    return row(**values)


@cache
def _required(row: type[DataclassInstance]) -> frozenset[str]:
    return frozenset(field.name for field in fields(row) if field.default is field.default_factory is MISSING)


def _is_of_kind(value: object, kind: type | None) -> bool:
    if kind is float:
        return isinstance(value, int | float)
    return kind is None or isinstance(value, kind)


def plain(value: Any) -> Any:
    """Convert a float to an int or the shortest equivalent `Decimal`, as boto3 requires. Other values pass through."""
    if not isinstance(value, float):
        return value
    if value.is_integer() and abs(value) < _EXACT_FLOAT_INTEGERS:
        return int(value)
    return Decimal(float.__repr__(value))  # NumPy floats override repr


@cache
def _kinds(row: type[DataclassInstance]) -> dict[str, type]:
    """Return the type of each field that holds a number or a string, whether or not it can be None."""
    types = get_type_hints(row)
    return {name: kind for name in types for kind in (float, int, str) if types[name] in (kind, kind | None)}


def is_database_url(table: str) -> bool:
    return "://" in table


def open_since(state: str, since: float) -> str:
    """Return a row's sort key in the index of unfinished rows."""
    return f"{state}#{datetime.fromtimestamp(since, UTC).isoformat().removesuffix('+00:00')}Z"


# --- Tables that also hold the application's items -------------------------------------------------------------------

_ROW_KEY: Final = re.compile(
    rf"[^#]+#[^#]+#[0-9a-f]{{{ID_HASH_LENGTH}}}|(dead-letter|{FORMER_DEAD_LETTER_PREFIX})#[^#]+"
)
_INBOX_SIGNS: Final = ("consumer", "sqsMessageId", "fingerprint", "owner", "attempts", "attemptsSpent", "firstSeenAt")
_OUTBOX_SIGNS: Final = ("destination", "fingerprint", "stagedAt", "dueAt", "leaseUntil", "payloadBytes", "possiblySent")
_ENOUGH_SIGNS: Final = 4
"""A row keeps this many if it loses any two attributes. An inbox row has three outbox signs, and vice versa."""


def is_inbox_row(item: Mapping[str, Any]) -> bool:
    return _is_row(item, _INBOX_SIGNS, belongs_to=item.get("consumer"))


def is_outbox_row(item: Mapping[str, Any]) -> bool:
    return _is_row(item, _OUTBOX_SIGNS, belongs_to=item.get("destination"))


def is_outbox_row_of(item: Mapping[str, Any], tenant_id: str) -> bool:
    """Return whether a DynamoDB item is a tenant's outbox row. A damaged row may name its tenant only in its key."""
    return is_outbox_row(item) and tenant_id in (item.get("tenantId"), item[PARTITION_KEY].split("#")[-2])


def _is_row(item: Mapping[str, Any], signs: tuple[str, ...], *, belongs_to: object) -> bool:
    """No attribute marks a row as the library's, so require the form of its key and enough other signs.

    Each of these attributes is a sign, whatever its value. So is a key that starts with the consumer or destination,
    and ends in a whole hash.
    """
    key = str(item.get(PARTITION_KEY))
    has_own_key = key.startswith(f"{belongs_to}#") and len(key.rpartition("#")[2]) == ID_HASH_LENGTH
    found = sum(name in item for name in signs) + has_own_key
    if has_own_key:  # the destinations of an outbox that is built by hand can contain "#"
        key = key.replace("#", "-", str(belongs_to).count("#"))
    return found >= _ENOUGH_SIGNS and _ROW_KEY.fullmatch(key) is not None


# --- States ----------------------------------------------------------------------------------------------------------


def state_condition(placeholder: str, state: str, former_states: Mapping[str, str]) -> tuple[str, dict[str, str]]:
    """Return a condition on ``#state`` that accepts all of `stored_names`, and its ``ExpressionAttributeValues``."""
    present, *former = stored_names(state, former_states)
    values = {placeholder: present} | {f"{placeholder}Former{number}": name for number, name in enumerate(former)}
    if not former:
        return f"#state = {placeholder}", values
    return f"#state IN ({', '.join(values)})", values


def unknown_state(table: str, state: str) -> UnsupportedVersion:
    """Return the error for a row whose state this version doesn't recognize, and which must not be changed."""
    what = "a format" if state == UNKNOWN_FORMAT else f"a state, {str(state)[:40]!r},"
    return UnsupportedVersion(
        f"the {table} row has {what} that this version does not know. Fix: upgrade to the version that wrote it"
    )


# --- Inbox ----------------------------------------------------------------------------------------------------------

InboxState = Literal["IN_PROGRESS", "COMPLETED", "FAILED", "DEAD_LETTERING", "DEAD_LETTERED"]
INBOX_STATES: Final = frozenset(get_args(InboxState))


def inbox_key(*, consumer: str, tenant_id: str, idempotency_key: str) -> str:
    return inbox_key_of_hash(consumer=consumer, tenant_id=tenant_id, id_hash=id_hash(idempotency_key))


def inbox_key_of_hash(*, consumer: str, tenant_id: str, id_hash: str) -> str:
    return f"{consumer}#{tenant_id}#{id_hash}"


def dead_letter_key(sqs_message_id: str) -> str:
    """Return the key of a message that can't be recorded as its event, such as an undecodable or conflicting one."""
    return f"dead-letter#{sqs_message_id}"


def dead_letter_keys(sqs_message_id: str) -> list[str]:
    return [dead_letter_key(sqs_message_id), former_dead_letter_key(sqs_message_id)]


def upload_quota_key(counted: str) -> str:
    """Return a quota counter's key. Its ``@``, which no consumer name has, keeps it apart from the inbox's keys."""
    return f"@uploads#{counted}"


def inbox_open_shard(*, consumer: str, key: str) -> str:
    """Return an inbox row's partition in the index of unfinished rows. Hashing the key spreads rows evenly."""
    return f"{consumer}#{_hashed(key) % OPEN_SHARDS}"


def inbox_open_shards(consumer: str) -> list[str]:
    return [f"{consumer}#{shard}" for shard in range(OPEN_SHARDS)]


# --- Outbox ---------------------------------------------------------------------------------------------------------

OutboxState = Literal["SCHEDULED", "PENDING", "SENT", "FAILED", "DISCARDED"]
"""The state of an outbox row.

- ``SCHEDULED``: The row is committed with a delay. The sweep makes it ``PENDING`` when it's due.
- ``PENDING``: The row is committed, and its message is waiting to be sent.
- ``SENT``: The queue accepted the message.
- ``FAILED``: The message wasn't sent, and needs an operator's attention.
- ``DISCARDED``: An operator decided not to send the message.
"""

OUTBOX_STATES: Final = frozenset(get_args(OutboxState))

OUTBOX_GROUP_MARK: Final = "@"
"""The key prefix of the item that orders a FIFO group. Destination names can't start with it."""


def outbox_key(*, destination: str, tenant_id: str, id_hash: str) -> str:
    """Return the key of an event's outbox row for a destination."""
    return f"{destination}#{tenant_id}#{id_hash}"


def outbox_group_key(*, destination: str, group_id: str) -> str:
    """Return the key of the item that keeps a FIFO group's rows in order."""
    return f"{OUTBOX_GROUP_MARK}{destination}#{hashlib.sha256(group_id.encode()).hexdigest()[:ID_HASH_LENGTH]}"


def outbox_open_shard(key: str) -> str:
    """Return an outbox row's partition in the index of unsent rows. Hashing the key spreads rows evenly."""
    return str(_hashed(key) % OPEN_SHARDS)


def outbox_open_shards() -> list[str]:
    return [str(shard) for shard in range(OPEN_SHARDS)]


def outbox_due_shard(key: str) -> str:
    """Return a scheduled row's partition in the index. Hashing a FIFO group's key keeps the group's rows together.

    These partitions are separate, because 0.22 counts every unknown state in the others as a failed row.
    """
    return f"due-{outbox_open_shard(key)}"


def outbox_due_shards() -> list[str]:
    return [f"due-{shard}" for shard in outbox_open_shards()]


def due_order(*times: float) -> str:
    """Return a scheduled row's sort key from its due time and its staging time, or the start of one from fewer times.

    Unlike in `open_since`, the times have a fixed width, because a group's order depends on how they sort.
    """
    return "#".join(["SCHEDULED", *(f"{datetime.fromtimestamp(time, UTC):%Y-%m-%dT%H:%M:%S.%fZ}" for time in times)])


# --- Ledger ---------------------------------------------------------------------------------------------------------

LedgerState = Literal["PRESENT", "DELETED"]
LEDGER_STATES: Final = frozenset(get_args(LedgerState))

LEDGER_SHARDS: Final = 16
"""The number of ledger partitions per bucket. Each takes 1,000 writes per second. Merging them gives key order."""


LEDGER_ONLY: Final = "-"
"""The sort key of items that have a partition to themselves: failure counts and checkpoints."""


def ledger_checkpoint_key(name: str) -> dict[str, str]:
    return {PARTITION_KEY: f"checkpoint#{name}", SORT_KEY: LEDGER_ONLY}


def ledger_shard(*, bucket: str, key: str) -> str:
    """Return the partition of an object's ledger row. Hashing the key spreads rows evenly."""
    return f"{bucket}#{_hashed(key) % LEDGER_SHARDS:02d}"


def ledger_shards(bucket: str) -> list[str]:
    return [f"{bucket}#{number:02d}" for number in range(LEDGER_SHARDS)]


def _hashed(key: str) -> int:
    return hashlib.sha256(key.encode("utf-8", "surrogatepass")).digest()[0]
