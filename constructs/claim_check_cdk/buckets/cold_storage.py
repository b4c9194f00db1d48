"""Moves large payloads to Glacier Instant Retrieval once only a redrive or a rerun can still read them."""

from typing import Any

from claim_check.spec.limits import COLD_ABOVE_BYTES, LEAST_COLD_DAYS
from claim_check_cdk.base.durations import DAY
from claim_check_cdk.base.records import FinalStep, record
from claim_check_cdk.base.shared import shared_facts
from claim_check_cdk.base.templates import Resource
from claim_check_cdk.base.tokens import at_synth


def use_cold_storage(keeper: Any) -> None:
    """Have synthesis add the lifecycle rule to a `PayloadBucket`'s own bucket, if it saves money."""
    record(keeper, FinalStep(lambda templates: _add_rule(keeper, templates.resource_of(keeper.bucket))))
    if keeper.bucket.stack.nested:  # Its template is hashed before final steps, so a change wouldn't be deployed.
        keeper.bucket.node.default_child.add_metadata("ColdAfterDays", at_synth(lambda: _first_cold_day(keeper)))


def _first_cold_day(keeper: Any) -> int | None:
    """Return the age at which no queue can hold a payload's first delivery, or None if payloads shouldn't move."""
    readers = [*keeper.peers(), *shared_facts(keeper, "foreign readers").of(keeper.bucket)]
    plans = [plan for reader in readers for _, plan in reader.plans()]
    if not plans or any(plan.audit for plan in plans) or shared_facts(keeper, "no cold storage").of(keeper.bucket):
        return None
    return int(max(-(-(one.before_send + one.delivery + one.source + one.processing) // DAY) for one in plans))


def _add_rule(keeper: Any, bucket: Resource | None) -> None:
    """Append the rule, unless the app has changed the expiry or has its own transitions, even by an override."""
    day = _first_cold_day(keeper)
    plan = keeper.retention_plan()
    match day and plan and bucket and bucket.body["Properties"].get("LifecycleConfiguration"):
        case {"Rules": [{"ExpirationInDays": days}, *_] as rules} if days == plan.days:
            if days - day >= LEAST_COLD_DAYS and "StorageClass" not in str(rules):
                move = {"StorageClass": "GLACIER_IR", "TransitionInDays": day}
                large = {"Prefix": keeper.expiring_prefix, "ObjectSizeGreaterThan": str(COLD_ABOVE_BYTES)}
                rule = {"Id": "move-large-payloads", "Status": "Enabled", **large, "Transitions": [move]}
                keeper.bucket.node.default_child.add_property_override("LifecycleConfiguration.Rules", [*rules, rule])
