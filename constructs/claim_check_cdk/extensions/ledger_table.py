"""The ledger table, which records the last event that was applied to each object."""

from aws_cdk import Duration
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from constructs import Construct

from claim_check.spec.tables import PARTITION_KEY, SORT_KEY, TTL
from claim_check_cdk.base.arguments import checks_arguments
from claim_check_cdk.stores.tables import RetainedTable, make_table


@checks_arguments()
class LedgerTable(RetainedTable):
    """The DynamoDB table in which an ingest records the last event that it applied to each object.

    ::

        ledger = LedgerTable(stack, "Ledger")
        ledger.retain_for(queue)
        ledger.grant_ingester(role)

    There is one row for each bucket and key, kept for as long as the object exists. When the object is deleted, its row
    becomes a tombstone, which is kept until none of the object's events can be delivered or redriven. The tombstone's
    retention is computed from the queues that you pass to `retain_for`.

    The table uses on-demand billing and point-in-time recovery, and is retained when you remove it from the stack.

    Attributes:
        table: The underlying DynamoDB table.
    """

    table: dynamodb.Table

    def __init__(
        self,
        scope: Construct,
        construct_id: str,
        *,
        tombstone_retention: Duration | None = None,
        encryption_key: kms.IKey | None = None,
    ) -> None:
        """Create the table. Afterward, call `retain_for` with each queue whose events the ledger records.

        Args:
            scope: The parent construct, usually your stack.
            construct_id: An ID that is unique within ``scope``.
            tombstone_retention: How long to keep the row of a deleted object. If it's shorter than any queue's
                retention plan, synthesis fails and prints the plan. Defaults to the longest plan.
            encryption_key: A customer managed KMS key for the table. By default, DynamoDB uses an AWS owned key.

        Raises:
            InvalidSettingsError: ``tombstone_retention`` isn't known at synthesis.
        """
        super().__init__(scope, construct_id, argument="tombstone_retention", given=tombstone_retention)
        self.table = make_table(
            self, partition_key=PARTITION_KEY, sort_key=SORT_KEY, ttl_attribute=TTL, encryption_key=encryption_key
        )

    def grant_ingester(self, grantee: iam.IGrantable) -> iam.Grant:
        """Grant an ingester permission to read and write rows by key. It can't query, scan, or delete."""
        return self._grant(grantee, "GetItem", "PutItem", "UpdateItem")

    def grant_reconciler(self, grantee: iam.IGrantable) -> iam.Grant:
        """Allow the reconciliation function to get and query rows, and to save its checkpoint.

        The function can't scan the table or delete rows.
        """
        return self._grant(grantee, "GetItem", "Query", "UpdateItem")
