"""Keep one row for each object in the bucket."""

import os

from claim_check import Table, Transaction
from claim_check.ingest import ObjectChange
from claim_check.payloads.verified_stream import VerifiedStream


def catalogue() -> Table:
    """The table of the application."""
    return Table(os.environ["CATALOGUE_TABLE"], partition_key="key")


def add(change: ObjectChange, stream: VerifiedStream | None, tx: Transaction) -> None:
    """An object was created or overwritten."""
    assert stream is not None, "None only with payload_access='none'"
    lines = sum(1 for _ in stream.open_text(errors="replace"))
    tx.put(catalogue(), {"key": change.key.text, "lines": lines, "version": change.version_id or ""})


def remove(change: ObjectChange, tx: Transaction) -> None:
    """An object was removed."""
    tx.delete(catalogue(), {"key": change.key.text})
