"""Tracks a bucket's objects through S3 notifications, which can be duplicated, reordered, or lost.

::

    def apply_put(change: ObjectChange, stream: VerifiedStream | None, tx: Transaction) -> None: ...
    def apply_delete(change: ObjectChange, tx: Transaction) -> None: ...

    ingester = claim_check.aws.wiring.ingester(settings, apply_put=apply_put, apply_delete=apply_delete)

The *ledger* has one row for each bucket and key, which records the last change that was applied. The row is written in
the same transaction as the handler's writes, on the condition that the row hasn't changed since it was read.
`claim_check.ingest.reconciliation` finds changes whose notifications never arrived.
"""

from claim_check.ingest.applying import ApplyDelete, ApplyPut
from claim_check.ingest.events import ObjectChange, ObjectKey
from claim_check.ingest.ingester import S3Ingester

__all__ = ["ApplyDelete", "ApplyPut", "ObjectChange", "ObjectKey", "S3Ingester"]
