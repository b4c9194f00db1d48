"""Routes a bucket's "Object Created" events to a pipeline's queue.

The events go through an EventBridge rule, which works for every bucket. A direct notification would be a circular
dependency whenever the bucket has no fixed name, and S3 rejects filters that overlap with another destination's. A
custom resource turns EventBridge on, because CloudFormation's own property would delete the notifications that others
have added.

A filter can move from one rule to another. To lose no event, CloudFormation must update the queue policy before the
rules, so the policy matches their generated names instead of referring to them. An execution role would avoid that, but
AWS has advised against one for SQS targets.
"""

from typing import Final

from aws_cdk import Aws, Stack, Stage
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sqs as sqs
from constructs import Construct

from claim_check_cdk.base.records import Record, record
from claim_check_cdk.base.shared import top_level_stack
from claim_check_cdk.base.validation import refuse_at_synth, run_at_synth
from claim_check_cdk.routes.event_bridge_setting import turn_on_event_bridge
from claim_check_cdk.routes.event_rule import undelivered_queue
from claim_check_cdk.routes.key_filters import KeyFilter
from claim_check_cdk.routes.notifications import BusWatcher, check_access_logs, in_other_account, source_bucket
from claim_check_cdk.routes.object_rules import ObjectRules

_CREATED: Final = ("Object Created",)


class BucketEvents(Construct, Record):
    """The EventBridge rules for selected keys in a bucket, and a queue for the events that they can't deliver.

    Attributes:
        seen: The bucket to take the name and ARN from. See `_refer_by_name`.
        undelivered: The queue that keeps undelivered events for 14 days.
    """

    def __init__(self, scope: Construct, construct_id: str, *, bucket: s3.IBucket, queue: sqs.IQueue) -> None:
        """Create a rule without an event pattern. Call `select` afterward."""
        super().__init__(scope, construct_id)
        self.bucket = bucket
        self.filters: list[KeyFilter] = []
        self._fair_tenants: dict[KeyFilter, str] = {}
        self.undelivered = undelivered_queue(self, "Undelivered", encryption_key=queue.encryption_master_key)
        self._source = source_bucket(self, bucket)
        self.seen = _refer_by_name(self, bucket)
        self._rules = ObjectRules(
            self,
            "Events",
            bucket_name=self.seen.bucket_name,
            target=queue,
            dead_letter_queue=self.undelivered,
            detail_types=_CREATED,
        )
        record(self, BusWatcher(self, bucket, _CREATED, until="files are loaded only by `claim-check catch-up`"))
        if not in_other_account(self, bucket):
            turn_on_event_bridge(bucket)
            record(bucket, self)
        refuse_at_synth(self, lambda: check_access_logs(self._source, self.filters))

    def select(self, keys: KeyFilter, *, fair_tenant: str | None = None) -> None:
        """Route the events for these keys to the queue. On a fair queue, ``fair_tenant`` is their message group."""
        self.filters.append(keys)
        if fair_tenant is not None:
            self._fair_tenants[keys] = fair_tenant
        self._rules.select(self.filters, self._fair_tenants)


def _refer_by_name(scope: Construct, bucket: s3.IBucket) -> s3.IBucket:
    """Import a bucket by name instead of using a cross-stack reference, where possible.

    The bucket must have an explicit name, and be in another stack with the same stage, account, and Region as
    ``scope``. Any other bucket is returned unchanged. A reference could cause a circular dependency, because
    the bucket's stack may use the pipeline.
    """
    cfn = bucket.node.default_child
    stack = top_level_stack(scope)
    home = top_level_stack(bucket)
    is_neighbor = home is not stack and home.environment == stack.environment and Stage.of(home) is Stage.of(stack)
    if not isinstance(cfn, s3.CfnBucket) or not is_neighbor:
        return bucket
    name = _portable(cfn.stack.resolve(cfn.bucket_name))
    if name is None:
        return bucket

    def keep_order() -> None:
        if not _depends_on(home, stack):
            stack.add_stack_dependency(home, "It loads files from a bucket of that stack.")

    run_at_synth(scope, keep_order)  # The CDK turns references into dependencies only at synthesis.
    return s3.Bucket.from_bucket_attributes(scope, "Named", bucket_name=name, encryption_key=bucket.encryption_key)


def _portable(resolved: object) -> str | None:
    """Convert a resolved bucket name to a string that any stack in this account and Region can use.

    Return None if the name contains anything other than literal text, the account ID, and the Region.
    """
    match resolved:
        case str():
            return resolved
        case {"Ref": "AWS::AccountId"}:
            return Aws.ACCOUNT_ID
        case {"Ref": "AWS::Region"}:
            return Aws.REGION
        case {"Fn::Join": [str(separator), list(parts)]}:
            names = [_portable(part) for part in parts]
            return None if None in names else separator.join(map(str, names))
    return None


def _depends_on(stack: Stack, other: Stack) -> bool:
    return any(needed is other or _depends_on(needed, other) for needed in stack.dependencies)
