"""Builds an ingester, and the reconciliation of its ledger, from their settings and AWS clients."""

from collections.abc import Callable

from claim_check.aws.powertools import consumer_runtime, default_runtime
from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import Clients, shared
from claim_check.aws.sqs import queue_at
from claim_check.handler.loading import load
from claim_check.ingest import ApplyDelete, ApplyPut, S3Ingester
from claim_check.ingest.table import DynamoDbLedger
from claim_check.runtime import Runtime
from claim_check.settings import IngestSettings, ReconciliationSettings
from claim_check.spec.tables import ledger_checkpoint_key
lazy from claim_check.ingest.reconciliation import Difference, LedgerReconciliation
lazy from claim_check.reconciliation.checkpoints import DynamoDbCheckpoint


def ingester(
    settings: IngestSettings,
    *,
    apply_put: ApplyPut | None = None,
    apply_delete: ApplyDelete | None = None,
    clients: Clients | None = None,
    runtime: Runtime | None = None,
) -> S3Ingester:
    """Create an ingester.

    Args:
        settings: The ingester's settings.
        apply_put: The handler for created and overwritten objects. Default: the function that the settings name.
        apply_delete: The handler for deleted objects. Default: the function that the settings name.
        clients: The AWS clients to use. Default: the clients that the process shares.
        runtime: The clock and telemetry to use. Default: the real clock and Powertools.

    Raises:
        InvalidSetting: A handler can't be imported, or is a generator function.
    """
    clients = clients or shared()
    return S3Ingester(
        apply_put or load(settings.apply_put),
        apply_delete or load(settings.apply_delete),
        settings=settings,
        ledger=DynamoDbLedger(clients.dynamodb, settings.ledger_table),
        objects=S3ObjectStore(clients.s3),
        queue=queue_at(clients, settings.queue_url),
        runtime=consumer_runtime(runtime, settings, settings.name),
    )


def ledger_reconciliation(
    settings: ReconciliationSettings,
    *,
    clients: Clients | None = None,
    runtime: Runtime | None = None,
    dry_run: bool = False,
    on_difference: Callable[[Difference], object] = lambda _: None,
) -> LedgerReconciliation:
    """Create the job that compares a bucket with its ledger. A ``dry_run`` reports differences but queues no events."""
    clients = clients or shared()
    key = ledger_checkpoint_key(f"{settings.name}#{settings.bucket}")
    return LedgerReconciliation(
        settings,
        listing=S3ObjectStore(clients.s3),
        ledger=DynamoDbLedger(clients.dynamodb, settings.ledger_table),
        checkpoint=DynamoDbCheckpoint(clients.dynamodb, settings.ledger_table, key),
        objects=S3ObjectStore(clients.s3, _head_checksums=False),  # a checksum would need the bucket's KMS key
        queue=queue_at(clients, settings.queue_url),
        runtime=runtime or default_runtime(settings, settings.name),
        dry_run=dry_run,
        on_difference=on_difference,
    )
