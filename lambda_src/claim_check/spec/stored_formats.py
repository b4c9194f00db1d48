"""Reads what earlier releases stored. Stored data outlives the code that wrote it, so never remove a reader.

This module holds only constants and pure conversions. Each store applies a conversion where it decodes, so the rest of
the library sees only current formats::

    Written by    Format                                               Read through
    0.1           Inbox states PARKING and PARKED                      current_inbox_item, stored_names
    0.1           Inbox key park#<SQS message ID>                      former_dead_letter_key
    0.1           Outbox state PARKED                                  current_outbox_item, stored_names
    0.1           Outbox attributes doubtful and leftBy                current_outbox_item
    Up to 0.21    Outbox keys that spell an enum as Class.NAME         outbox_destination_names
    0.1           Ledger attribute failures                            former_failure_count
    0.1           Ledger attribute checkpoint                          checkpoint_text
    0.1           Checkpoints with three fields, or with a tally       current_checkpoint
    0.1 and 0.2   Checkpoint counters that are nested by class         current_counts
    0.1           Message attribute parked                             FORMER_REASON_ATTRIBUTE, is_former_reason
    0.1           Archive prefix letters/                              FORMER_ARCHIVE_PREFIX
    0.1           Upload idempotency keys without upload:              former_upload_key
    Up to 0.21    Load positions that tx.resumable committed           is_of_load

These formats only lack something, so the current decoder reads them without a conversion::

    Written by    Format                                               Read by
    0.1           Completed inbox rows without their message           inbox.kept_messages
    Up to 0.3     Kept messages without their attributes               inbox.message_attributes
    Up to 0.6     Inbox rows of dead letters without a copy            inbox.kept_messages
    Up to 0.6     Webhook endpoints without tenantInId                 webhooks.endpoints
    Up to 0.23    Inline payloads without fromBytes, taken as strings  messages.envelope_codec
    0.2           PostgreSQL schema 1, which lacks two indexes         sql.migrations

A direct upload from 0.1 keeps its key only while its object exists, so a later repeat counts as a new event.

A claim that arrives as a JSON string also keeps the fingerprint and the tenant that releases up to 0.3 stored for it.
See `messages.payload_kinds.QuotedClaim` and `foreign.envelopes.QUOTED_TENANT`.

Up to 0.21, an inbox key spelled a decoder's enum tenant as ``Tenant.ACME``. See `foreign.decoder` and
`inbox.former_keys`.

``tests/releases`` has samples of each release's data.
"""

import json
from collections import Counter
from collections.abc import Mapping
from typing import Any, Final, Protocol

# --- Inbox and outbox -----------------------------------------------------------------------------------------------

FORMER_INBOX_STATES: Final[Mapping[str, str]] = {"PARKING": "DEAD_LETTERING", "PARKED": "DEAD_LETTERED"}
FORMER_OUTBOX_STATES: Final[Mapping[str, str]] = {"PARKED": "FAILED"}

FORMER_DEAD_LETTER_PREFIX: Final = "park"


def current_inbox_item(item: Mapping[str, Any]) -> Mapping[str, Any]:
    return _with_current_state(item, FORMER_INBOX_STATES)


def current_outbox_item(item: Mapping[str, Any]) -> Mapping[str, Any]:
    if item.get("doubtful") or item.get("leftBy"):
        item = {**item, "possiblySent": True}
    return _with_current_state(item, FORMER_OUTBOX_STATES)


def _with_current_state(item: Mapping[str, Any], former_states: Mapping[str, str]) -> Mapping[str, Any]:
    state = item.get("state")
    return {**item, "state": former_states[state]} if isinstance(state, str) and state in former_states else item


def stored_names(state: str, former_states: Mapping[str, str]) -> list[str]:
    """Return every name that a state can be stored under, for conditions and queries. The current name comes first."""
    return [state, *(former for former, current in former_states.items() if current == state)]


def outbox_destination_names(name: str, as_passed: object) -> list[str]:
    """Return every way that an outbox key can spell the destination ``name``. The current one comes first."""
    return list(dict.fromkeys([name, f"{as_passed}"])) if isinstance(as_passed, str) else [name]


def former_dead_letter_key(sqs_message_id: str) -> str:
    return f"{FORMER_DEAD_LETTER_PREFIX}#{sqs_message_id}"


# --- Loads ----------------------------------------------------------------------------------------------------------

LOOP_MARK: Final = "loop-"
"""The prefix of a digest that ``tx.resumable`` stored. Most of its positions have no digest at all."""

REVISED_ROWS_MARK: Final = "revised\n"
"""Part of a load's digest if its pydantic model has a type alias or an ``AliasPath`` that changes how cells are read.

The digest covers cells, not values. A load from 0.21 or earlier lacks the mark, so it stops instead of mixing readings.
"""


class _Position(Protocol):
    @property
    def digest(self) -> str: ...


def is_of_load(position: _Position) -> bool:
    """Return whether ``tx.load`` committed a position. One from ``tx.resumable`` can be read, but not resumed."""
    return bool(position.digest) and not position.digest.startswith(LOOP_MARK)


def current_digest(stored: str) -> str:
    """Return a load's digest without the suffix, from ``+`` on, in which 0.22 and earlier noted its outbox events."""
    return stored.partition("+")[0]


# --- Ledger and checkpoints -----------------------------------------------------------------------------------------

_FORMER_LEDGER_RUN: Final = frozenset({"after", "started_at", "finished_at"})
"""The only fields in 0.1's checkpoint of a ledger reconciliation. They describe its latest run."""

_FORMER_CLASSES: Final = {"unpublished": "unknown"}

_FORMER_COUNTS: Final = ("pointers", "dead_pointers", "unchecked_pointers")
"""The counters that 0.1 stored next to its classes and that are still in use."""


def former_failure_count(item: Mapping[str, Any]) -> int:
    """Return the number of a message's failures that 0.1 counted in a ledger item. They add to ``failedReceives``."""
    return int(item.get("failures", 0))


def checkpoint_text(item: Mapping[str, Any]) -> str:
    return str(item.get("state") or item.get("checkpoint", ""))


def current_checkpoint(stored: Mapping[str, Any], *, scope: str) -> Mapping[str, Any]:
    """Return a parsed checkpoint with the current fields. ``scope`` is assumed for a run that didn't record one."""
    if stored.keys() != _FORMER_LEDGER_RUN:
        return {**stored, "counts": stored.get("counts") or stored.get("tally")}
    started_at = stored["started_at"]
    if stored["finished_at"] is None:
        return {"scope": scope, "started_at": started_at, "first_at": started_at, "after": stored["after"]}
    return {"first_at": started_at, "last_started_at": started_at, "finished_at": stored["finished_at"]}


def current_counts(stored: Mapping[str, Any]) -> Mapping[str, Any]:
    if "classes" not in stored:
        return stored
    counts = Counter({name: int(stored[name]) for name in _FORMER_COUNTS})
    for former, number in stored["classes"].items():
        name = _FORMER_CLASSES.get(former, former)
        counts[name] += int(number)
        counts[f"{name}_bytes"] += int(stored["bytes"][former])
    return counts


# --- Messages and objects -------------------------------------------------------------------------------------------

FORMER_REASON_ATTRIBUTE: Final = "parked"
"""0.1's name for the ``deadLettered`` attribute. Publishers can use it too, so check it with `is_former_reason`."""

FORMER_ARCHIVE_PREFIX: Final = "letters/"


def is_former_reason(value: str | bytes) -> bool:
    """Return whether the value of a `FORMER_REASON_ATTRIBUTE` says why its message was dead-lettered."""
    try:
        reason = json.loads(value)
    except ValueError, RecursionError:
        return False
    return isinstance(reason, dict) and reason.keys() >= {"errorCode", "sourceQueue", "originalMessageId"}


def former_upload_key(idempotency_key: str) -> str:
    return idempotency_key.removeprefix("upload:")
