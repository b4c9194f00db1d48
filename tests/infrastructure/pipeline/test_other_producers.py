"""A pipeline that reads another producer's bucket gets the right grants, and checks that bucket's retention."""

import aws_cdk as cdk
import pytest
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Annotations, Match, Template

from claim_check_cdk import ClaimCheckPipeline, ForeignMessages, InvalidSettingsError
from tests.support.pages import EXAMPLES
from tests.support.retention import RETENTION_DAYS
from tests.support.templates import make_stack, resources, statements

pytestmark = pytest.mark.partly_slow(keep_every=3)

HANDLER = {"handler": "exports.handler:handle", "handler_package": EXAMPLES / "other_producers" / "exports"}


def imported(stack):
    return s3.Bucket.from_bucket_name(stack, "Theirs", "theirs")


def test_with_isolated_tenants_only_the_payload_role_can_read_the_foreign_bucket():
    stack = make_stack()
    foreign = ForeignMessages(buckets=[imported(stack)], prefix="in/{tenant}/")
    ClaimCheckPipeline(stack, "Pipeline", **HANDLER, foreign=foreign, isolate_tenants=True)
    policies = resources(Template.from_stack(stack), "AWS::IAM::Policy")
    (reader,) = [name for name, policy in policies.items() if "theirs" in str(policy)]
    assert "PayloadRole" in reader
    (read,) = [statement for statement in statements(policies[reader]) if "theirs/in/*/*" in str(statement)]
    assert read["Action"] == ["s3:GetObject", "s3:GetObjectVersion"]
    Annotations.from_stack(stack).has_warning("*", Match.string_like_regexp(r"Theirs.*in/\*/\* for at least \d+ days"))


@pytest.mark.parametrize("prefix, days, refused", [("in/a/", 7, True), ("in/", 90, False), ("tmp/", 7, False)])
def test_synthesis_fails_when_the_bucket_of_an_external_producer_expires_payloads_too_early(prefix, days, refused):
    stack = make_stack()
    rule = s3.LifecycleRule(prefix=prefix, expiration=cdk.Duration.days(days))
    foreign = ForeignMessages(buckets=[s3.Bucket(stack, "Theirs", lifecycle_rules=[rule])], prefix="in/{tenant}/")
    ClaimCheckPipeline(stack, "Pipeline", foreign=foreign, alarms=False)
    if refused:
        with pytest.raises(RuntimeError, match=f"= 7 d: must be at least {RETENTION_DAYS} d"):
            Template.from_stack(stack)
    else:
        Annotations.from_stack(stack).has_no_warning("*", Match.string_like_regexp("lifecycle"))


@pytest.mark.parametrize(
    "foreign, pipeline, argument",
    [
        ({"prefix": "in/"}, {}, "foreign.tenant_id"),
        ({"prefix": "in/{tenant}"}, {}, "foreign.prefix"),
        ({"prefix": "in/", "buckets": []}, {}, "foreign.prefix"),
        ({"any_tenant": True, "decode": "exports.decoder:none"}, {}, "foreign.decode"),
        ({"any_tenant": True}, {"isolate_tenants": True}, "isolate_tenants"),
    ],
)
def test_invalid_settings_for_an_external_producer_are_rejected_with_the_argument_name(foreign, pipeline, argument):
    stack = make_stack()
    foreign = ForeignMessages(**{"buckets": [imported(stack)], **foreign})
    with pytest.raises(InvalidSettingsError) as raised:
        ClaimCheckPipeline(stack, "Pipeline", **HANDLER, foreign=foreign, **pipeline)
    assert [mistake.argument for mistake in raised.value.mistakes] == [argument]


def test_unused_options_for_an_external_producer_are_omitted_from_the_settings():
    assert ForeignMessages(tenant_id="t-1", event_type="A").settings().keys() == {
        *("tenant_id", "event_type", "event_version", "buckets", "allow_unverified", "plain_bodies")
    }


def test_the_id_field_reaches_the_consumers_settings():
    stack = make_stack()
    ClaimCheckPipeline(stack, "Pipeline", **HANDLER, foreign=ForeignMessages(id_field="orderId"))
    assert '"id_field":"orderId"' in str(resources(Template.from_stack(stack), "AWS::Lambda::Function"))
