"""A lifecycle rule that would remove a payload too early fails synthesis, however it got onto the bucket."""

import aws_cdk as cdk
import pytest
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Template

from claim_check.spec.object_keys import object_key
from claim_check_cdk import ForeignMessages, MessageQueue, PayloadBucket
from tests.support.templates import errors_of, new_stack, only, pipeline, without_function

ONE_DAY = cdk.Duration.days(1)


def payloads(stack, **arguments):
    bucket = PayloadBucket(stack, "Payloads", **arguments)
    bucket.retain_for(MessageQueue(stack, "Queue"))
    return bucket.bucket


def rule_as_argument(stack):
    payloads(stack, lifecycle_rules=[s3.LifecycleRule(id="short", expiration=ONE_DAY)])


def rule_added_later(stack):
    payloads(stack).add_lifecycle_rule(prefix="payloads/acme/", expiration=ONE_DAY)


def rule_that_archives(stack):
    glacier = s3.Transition(storage_class=s3.StorageClass.GLACIER, transition_after=ONE_DAY)
    payloads(stack).add_lifecycle_rule(transitions=[glacier])


def rule_for_old_versions(stack):
    payloads(stack, versioned=True).add_lifecycle_rule(noncurrent_version_expiration=ONE_DAY)


def short_lived_bucket(stack):
    return s3.Bucket(stack, "Files", versioned=True, lifecycle_rules=[s3.LifecycleRule(expiration=ONE_DAY)])


def rule_of_a_given_bucket(stack):
    pipeline(stack, bucket=short_lived_bucket(stack))


def rule_of_a_sender(stack):
    foreign = ForeignMessages(tenant_id="acme", event_type="Sent", buckets=[short_lived_bucket(stack)])
    pipeline(stack, foreign=foreign)


def overridden_rule(stack):
    resource = payloads(stack).node.default_child
    resource.add_property_override("LifecycleConfiguration.Rules.0.ExpirationInDays", 1)


def overridden_queue_retention(stack):
    payloads(stack).add_lifecycle_rule(expiration=cdk.Duration.days(40))
    resource = stack.node.find_child("Queue").queue.node.default_child
    resource.add_property_override("MessageRetentionPeriod", cdk.Duration.days(14).to_seconds())


def replaced_own_rule(stack):
    own = s3.CfnBucket.RuleProperty(id="expire-payloads", status="Enabled", expiration_in_days=1)
    resource = payloads(stack).node.default_child
    resource.lifecycle_configuration = s3.CfnBucket.LifecycleConfigurationProperty(rules=[own])


def rule_that_archives_old_versions(stack):
    glacier = s3.NoncurrentVersionTransition(storage_class=s3.StorageClass.GLACIER, transition_after=ONE_DAY)
    payloads(stack, versioned=True).add_lifecycle_rule(noncurrent_version_transitions=[glacier])


def rule_for_dropped_files(stack):
    pipeline(stack).load_from(
        short_lived_bucket(stack), prefix="in/", tenant_id="acme", event_type="Dropped", once_per="name"
    )


@pytest.mark.medium(keep_every=4)
@pytest.mark.parametrize(
    "build",
    [
        rule_as_argument,
        rule_added_later,
        rule_that_archives,
        rule_for_old_versions,
        rule_of_a_given_bucket,
        rule_of_a_sender,
        overridden_rule,
        overridden_queue_retention,
        replaced_own_rule,
        rule_that_archives_old_versions,
        rule_for_dropped_files,
    ],
)
def test_a_rule_that_is_too_short_is_an_error(build):
    stack = new_stack()
    build(stack)
    with pytest.raises(RuntimeError, match=r"(?s)at least \d+ d.*claim-check:payload-retention"):
        Template.from_stack(stack)


@pytest.mark.parametrize("size, count", [(None, 0), (1_000_000, 1)])
def test_a_rule_with_a_size_filter_does_not_count_as_expiring_the_payloads(size, count):
    stack = new_stack()
    rule = s3.CfnBucket.RuleProperty(
        status="Enabled", prefix="payloads/tenants/", expiration_in_days=90, object_size_greater_than=size
    )
    bucket = s3.CfnBucket(stack, "Files", lifecycle_configuration={"rules": [rule]})
    without_function(stack, bucket=s3.Bucket.from_cfn_bucket(bucket))
    assert len(errors_of(stack, "payload-expiry")) == count


@pytest.mark.parametrize("is_wrapped, prefix", [(False, "payloads/tenants/"), (True, "payloads/")])
def test_a_plain_bucket_expires_only_the_keys_that_the_library_writes(is_wrapped, prefix):
    stack = new_stack()
    bucket = s3.Bucket(stack, "Files")
    without_function(stack, bucket=PayloadBucket(stack, "Payloads", bucket=bucket) if is_wrapped else bucket)
    (rule,) = only(Template.from_stack(stack), "AWS::S3::Bucket")["LifecycleConfiguration"]["Rules"]
    assert (rule["Prefix"], rule["ExpirationInDays"]) == (prefix, 39)
    assert object_key(tenant_id="acme", event_type="Sold", idempotency_key="1", sha256="0" * 64).startswith(prefix)
