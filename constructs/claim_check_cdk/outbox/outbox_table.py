"""The table whose rows commit together with domain writes, and become messages."""

from __future__ import annotations

from aws_cdk import Duration
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from constructs import Construct

from claim_check.tables import OPEN_INDEX, PARTITION_KEY, TTL
from claim_check_cdk.pipeline.retained_table import RetainedTable
from claim_check_cdk.shared.acknowledgements import ALL_RESOURCES, acknowledge, default_policy
from claim_check_cdk.shared.arguments import checks_arguments
from claim_check_cdk.shared.postgres_store import PostgresStore
from claim_check_cdk.shared.tables import add_open_index, grant_actions, make_table


@checks_arguments()
class OutboxTable(RetainedTable):
    """A DynamoDB table of outbox rows, with a stream of the keys of what changed.

    Billed per request, with point-in-time recovery; it stays when it leaves the stack. The stream holds keys alone, so
    that no message passes through it. Rows that were sent expire by the same sum as the inbox rows of their consumers,
    so that an event staged again is known for as long; rows that were not sent never do. A sparse, sharded index holds
    the rows that are not sent.

    Attributes:
        table: The table, or the database.
        stream_arn: Its stream; None in PostgreSQL.
    """

    def __init__(
        self,
        scope: Construct,
        construct_id: str,
        *,
        store: PostgresStore | None = None,
        time_to_live: Duration | None = None,
        encryption_key: kms.IKey | None = None,
    ) -> None:
        """Create the table; pass the queues that it sends to, to `retain_for`.

        Args:
            scope: Parent construct.
            construct_id: Id within the parent.
            store: A PostgreSQL database that keeps the rows. By default a table is made.
            time_to_live: How long a row is kept once it was sent; never shorter than the plan of any queue (the
                synthesis fails and prints it). By default exactly that plan.
            encryption_key: Customer managed key. By default DynamoDB uses an AWS owned key.

        Raises:
            InvalidSettingsError: ``time_to_live`` is not known at synth.
        """
        super().__init__(scope, construct_id, argument="time_to_live", given=time_to_live)
        self.stream_arn: str | None = None
        if store is not None:
            self.table = store
            return
        self.table = table = make_table(
            self,
            partition_key=PARTITION_KEY,
            stream=dynamodb.StreamViewType.KEYS_ONLY,
            ttl_attribute=TTL,
            encryption_key=encryption_key,
        )
        add_open_index(table)
        self.stream_arn = table.table_stream_arn

    def grant_stage(self, grantee: iam.IGrantable) -> iam.Grant:
        """Allow adding rows within transactions, and reading whether an event is there already."""
        return self._grant(grantee, "BatchGetItem", "PutItem", "UpdateItem")

    def grant_relay(self, grantee: iam.IGrantable) -> iam.Grant:
        """Allow claiming rows and recording their outcome; no query, no deletion."""
        return self._grant(grantee, "BatchGetItem", "ConditionCheckItem", "PutItem", "UpdateItem")

    def grant_sweep(self, grantee: iam.IGrantable) -> iam.Grant:
        """Allow what a relay does, and reading the index of unsent rows."""
        return self.grant_relay(grantee).combine(self._grant(grantee, "Query", index=OPEN_INDEX))

    def grant_operator(self, grantee: iam.IGrantable) -> iam.Grant:
        """Allow listing unsent rows, and retrying or discarding failed ones."""
        return self.grant_relay(grantee).combine(self._grant(grantee, "Query", index=OPEN_INDEX))

    def grant_stream(self, grantee: iam.IGrantable) -> iam.Grant:
        """Allow an event source mapping to read the stream."""
        actions = ("DescribeStream", "GetRecords", "GetShardIterator")
        grant = grant_actions(grantee, self.table, *actions, arn=self.stream_arn)
        listing = iam.Grant.add_to_principal(grantee=grantee, actions=["dynamodb:ListStreams"], resource_arns=["*"])
        policy = default_policy(grantee)
        if policy is not None:
            reason = "ListStreams, which an event source mapping of a stream needs, supports no resources but *."
            acknowledge(policy, *ALL_RESOURCES, reason=reason)
        return grant.combine(listing)
