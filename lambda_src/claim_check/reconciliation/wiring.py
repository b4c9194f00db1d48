"""Builds the reconciliation of payloads from its settings and AWS clients."""

from collections.abc import Callable
from functools import partial

from claim_check.aws.powertools import default_runtime
from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import Clients, shared
from claim_check.errors import InvalidSetting
from claim_check.inbox_stores import inbox_table
from claim_check.outbox.wiring import outbox_table
from claim_check.reconciliation import Finding, PayloadReconciliation
from claim_check.reconciliation.checkpoints import DynamoDbCheckpoint
from claim_check.reconciliation.runs import Checkpoint
from claim_check.runtime import Runtime
from claim_check.settings import ReconcilerSettings
from claim_check.spec.tables import PARTITION_KEY


def payload_reconciliation(
    settings: ReconcilerSettings,
    *,
    clients: Clients | None = None,
    runtime: Runtime | None = None,
    checkpoint: Checkpoint | None = None,
    dry_run: bool = False,
    on_finding: Callable[[Finding], object] = lambda _: None,
) -> PayloadReconciliation:
    """Create the job that compares payloads with inbox and outbox rows.

    By default, its checkpoint is stored in ``settings.table``. A ``dry_run`` only counts the payloads it would delete.
    """
    clients = clients or shared()
    runtime = runtime or default_runtime(settings, settings.name)
    if checkpoint is None:
        if settings.table is None:
            raise InvalidSetting("no checkpoint table is set. Fix: set one, or use the Reconciler construct")
        checkpoint = DynamoDbCheckpoint(clients.dynamodb, settings.table, {PARTITION_KEY: settings.name})
    # S3 returns a checksum only to those who can use the bucket's KMS key, and the reconciler can't.
    store = S3ObjectStore(clients.s3, _head_checksums=False)
    return PayloadReconciliation(
        settings,
        listing=store,
        objects=store,
        inboxes={name: inbox_table(table, clients, runtime) for name, table in settings.inboxes.items()},
        outboxes={name: outbox_table(table, clients, runtime) for name, table in settings.outboxes.items()},
        checkpoint=checkpoint,
        runtime=runtime,
        on_finding=on_finding,
        delete=(lambda _: {}) if dry_run else partial(store.remove, settings.bucket),
    )
