"""The *inventory* example keeps one row per object in a bucket, written in the same transaction as the ledger."""

import os
from functools import cache
from typing import Final

from claim_check import InvalidPayload, PermanentError, Table, Transaction
from claim_check.ingest import ObjectChange
from claim_check.payloads.verified_stream import VerifiedStream
from claim_check_examples.file_facts import examine

INVENTORY_TABLE: Final = "INVENTORY_TABLE"
"""The environment variable that holds the name of the inventory table."""


class UnreadableObject(InvalidPayload):
    """The object doesn't match its content type, so retrying won't help."""

    code = "UnreadableObject"


def add(change: ObjectChange, stream: VerifiedStream | None, tx: Transaction) -> None:
    """Write a row with the object's size, its detected type, and, for a CSV file, its row count."""
    if stream is None:
        raise PermanentError("the inventory reads every object, so payload_access must not be 'none'")
    try:
        facts = examine(stream, content_type=change.content_type or "")
    except InvalidPayload as error:
        raise UnreadableObject(str(error)) from error
    tx.put(
        _inventory(),
        {
            "pk": change.key.text,
            "kind": change.kind,
            "size": change.size,
            "etag": change.etag,
            "versionId": change.version_id or "",
            "detectedType": facts.detected_type,
            **({} if facts.rows is None else {"rows": facts.rows}),
        },
    )


def remove(change: ObjectChange, tx: Transaction) -> None:
    """Delete the row for a deleted object, if there is one."""
    tx.delete(_inventory(), {"pk": change.key.text})


@cache
def _inventory() -> Table:
    return Table(os.environ[INVENTORY_TABLE], partition_key="pk")
