"""`ExtendedClientBucket` and `ForeignMessages` control access to Extended Client payloads, and their retention."""

import json
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Match, Template

from claim_check_cdk import (
    AccessLogBucket,
    ClaimCheckPipeline,
    ExtendedClientBucket,
    ForeignMessages,
    InvalidSettingsError,
    MessageQueue,
)
from tests.support.templates import PROJECT, Properties, acknowledged, findings, make_stack, resources, statements

pytestmark = pytest.mark.slow

HANDLERS = PROJECT / "docs" / "examples" / "first_pipeline" / "invoices"
NAMES: dict[str, Any] = {"tenant_id": "t-1", "event_type": "OrderPlaced"}


class Sample:
    """A pipeline that accepts messages from Extended Clients."""

    def __init__(self) -> None:
        self.stack = make_stack()
        self.logs = AccessLogBucket(self.stack, "Logs")
        self.theirs = ExtendedClientBucket(self.stack, "Theirs", prefix="in/", access_logs_bucket=self.logs.bucket)
        self.pipeline = ClaimCheckPipeline(
            self.stack,
            "Pipeline",
            handler="invoices.handler:handle",
            handler_package=HANDLERS,
            access_logs_bucket=self.logs.bucket,
            foreign=ForeignMessages(**NAMES, buckets=[self.theirs], allow_unverified=True),
        )
        self.sender = iam.Role(self.stack, "Sender", assumed_by=iam.ServicePrincipal("ec2.amazonaws.com"))
        self.theirs.grant_put(self.sender)
        self.findings = findings(self.stack)
        self.acknowledged = acknowledged(self.stack)
        self.template = Template.from_stack(self.stack)
        bucket = self.theirs.bucket.node.default_child
        assert isinstance(bucket, s3.CfnBucket)
        self.logical_id = self.stack.get_logical_id(bucket)

    def statements_of(self, role: str) -> list[Properties]:
        """What a role may do with the bucket."""
        policies = resources(self.template, "AWS::IAM::Policy")
        found = [policy for name, policy in policies.items() if role in name]
        return [one for policy in found for one in statements(policy) if self.logical_id in str(one)]


@pytest.fixture(scope="module")
def sample() -> Sample:
    return Sample()


def test_extended_clients_can_write_unconditionally(sample: Sample) -> None:
    """They put unconditionally: nothing may refuse that here, and all else is as closed as ever."""
    policies = resources(sample.template, "AWS::S3::BucketPolicy").values()
    (own,) = [one for one in policies if one["Bucket"] == {"Ref": sample.logical_id}]
    assert "if-none-match" not in str(own)
    assert "aws:SecureTransport" in str(own)
    bucket = resources(sample.template, "AWS::S3::Bucket")[sample.logical_id]
    assert set(bucket["PublicAccessBlockConfiguration"].values()) == {True}
    assert sample.statements_of("Sender") == [
        {
            "Action": "s3:PutObject",
            "Effect": "Allow",
            "Resource": {"Fn::Join": ["", [{"Fn::GetAtt": [sample.logical_id, "Arn"]}, "/in/*"]]},
        }
    ]


def test_the_consumer_has_read_access_only_to_the_configured_prefix_of_the_bucket(sample: Sample) -> None:
    arn = {"Fn::GetAtt": [sample.logical_id, "Arn"]}
    objects, listing = sample.statements_of("PipelineConsumer")
    assert (objects["Action"], len(objects["Resource"])) == ("s3:GetObject", 2), "its own bucket's and theirs"
    assert {"Fn::Join": ["", [arn, "/in/*"]]} in objects["Resource"]
    assert listing == {
        "Action": "s3:ListBucket",
        "Condition": {"StringLike": {"s3:prefix": ["in/*"]}},
        "Effect": "Allow",
        "Resource": arn,
    }


def test_the_consumer_environment_includes_the_settings_for_extended_client_messages(sample: Sample) -> None:
    functions = resources(sample.template, "AWS::Lambda::Function").values()
    (variables,) = [one["Environment"]["Variables"] for one in functions]
    _, parts = variables["CLAIM_CHECK_FOREIGN"]["Fn::Join"]
    foreign = json.loads("".join(part if isinstance(part, str) else part["Ref"] for part in parts))
    assert (foreign["tenant_id"], foreign["event_type"], foreign["event_version"]) == ("t-1", "OrderPlaced", 1)
    assert foreign["allow_unverified"] is True
    assert foreign["buckets"] == [f"{sample.logical_id}/in/"]


def test_extended_client_payloads_are_kept_as_long_as_the_pipelines_payloads(sample: Sample) -> None:
    """The longest plan of the queues that may hold a pointer decides."""
    own = resources(sample.template, "AWS::S3::Bucket")
    days = {
        rule["ExpirationInDays"]
        for bucket in own.values()
        for rule in bucket["LifecycleConfiguration"]["Rules"]
        if rule.get("Id") == "expire-payloads"
    }
    assert len(days) == 1
    rules = own[sample.logical_id]["LifecycleConfiguration"]["Rules"]
    assert [rule.get("Prefix") for rule in rules if rule["Id"] == "expire-payloads"] == ["in/"]


def test_cdk_nag_finds_nothing_that_is_not_acknowledged(sample: Sample) -> None:
    assert sample.findings == []
    reasons = [reason for rules in sample.acknowledged.values() for reason in rules.values()]
    assert any("Extended Clients" in reason for reason in reasons)


def test_payload_access_none_grants_no_access_to_the_extended_client_bucket() -> None:
    stack = make_stack()
    theirs = ExtendedClientBucket(stack, "Theirs")
    ClaimCheckPipeline(
        stack,
        "Pipeline",
        handler="invoices.handler:handle",
        handler_package=HANDLERS,
        payload_access="none",
        foreign=ForeignMessages(**NAMES, buckets=[theirs], allow_unverified=True),
    )
    policies = resources(Template.from_stack(stack), "AWS::IAM::Policy").values()
    assert "s3:GetObject" not in str(list(policies))


def test_granting_read_access_to_an_imported_bucket_also_grants_kms_decrypt() -> None:
    stack = make_stack()
    key = kms.Key(stack, "Key", enable_key_rotation=True)
    there = s3.Bucket.from_bucket_attributes(stack, "There", bucket_name="old-clients", encryption_key=key)
    theirs = ExtendedClientBucket(stack, "Theirs", bucket=there, expiration=cdk.Duration.days(60))
    theirs.retain_for(MessageQueue(stack, "Queue"))
    reader = iam.Role(stack, "Reader", assumed_by=iam.ServicePrincipal("ec2.amazonaws.com"))
    theirs.grant_read(reader)
    template = Template.from_stack(stack)
    template.resource_count_is("AWS::S3::Bucket", 0)
    template.has_resource_properties(
        "AWS::IAM::Policy",
        {"PolicyDocument": {"Statement": Match.array_with([Match.object_like({"Action": "kms:Decrypt"})])}},
    )


def test_synthesis_fails_if_the_bucket_expires_payloads_that_messages_may_still_need() -> None:
    stack = make_stack()
    theirs = ExtendedClientBucket(stack, "Theirs", expiration=cdk.Duration.days(3))
    theirs.retain_for(MessageQueue(stack, "Queue"))
    with pytest.raises(RuntimeError, match="expiration"):
        Template.from_stack(stack)


def test_a_bucket_without_a_queue_fails_at_synth() -> None:
    stack = make_stack()
    ExtendedClientBucket(stack, "Theirs")
    with pytest.raises(RuntimeError, match="retain_for"):
        Template.from_stack(stack)


@pytest.mark.parametrize(
    "wrong",
    [
        {"prefix": "in/*"},
        {"prefix": "a,b"},
        {"bucket": "exists"},
    ],
)
def test_invalid_bucket_settings_are_rejected(wrong: dict[str, object]) -> None:
    stack = make_stack()
    there = s3.Bucket.from_bucket_name(stack, "There", "there")
    settings = {name: there if value == "exists" else value for name, value in wrong.items()}
    with pytest.raises(InvalidSettingsError):
        ExtendedClientBucket(stack, "Theirs", **settings)  # type: ignore[arg-type]  # each of another type


@pytest.mark.parametrize("wrong", [{"tenant_id": "a b"}, {"event_type": ""}, {"event_version": 0}])
def test_invalid_foreign_message_settings_are_rejected(wrong: dict[str, object]) -> None:
    stack = make_stack()
    settings = {**NAMES, **wrong}
    with pytest.raises(InvalidSettingsError, match="foreign"):
        ClaimCheckPipeline(
            stack,
            "Pipeline",
            handler="invoices.handler:handle",
            handler_package=HANDLERS,
            foreign=ForeignMessages(**settings),
        )


@pytest.mark.parametrize(
    "accepted, told",
    [({"event_types": {"OrderPlaced": [2]}}, "OrderPlaced:1"), ({"tenants": ["t-2"]}, "tenant_id = t-1")],
)
def test_the_tenant_and_event_type_for_extended_client_messages_must_be_allowed_by_the_pipeline(
    accepted: dict[str, Any], told: str
) -> None:
    with pytest.raises(InvalidSettingsError, match=told):
        ClaimCheckPipeline(
            make_stack(),
            "Pipeline",
            handler="invoices.handler:handle",
            handler_package=HANDLERS,
            foreign=ForeignMessages(**NAMES),
            **accepted,
        )


def test_the_producer_environment_includes_the_wire_format() -> None:
    stack = make_stack()
    pipeline = ClaimCheckPipeline(
        stack,
        "Pipeline",
        handler="invoices.handler:handle",
        handler_package=HANDLERS,
        foreign=ForeignMessages(**NAMES),
    )
    assert pipeline.producer_environment()["CLAIM_CHECK_WIRE_FORMAT"] == "claim-check"
    assert pipeline.producer_environment(wire_format="extended-client")["CLAIM_CHECK_WIRE_FORMAT"] == "extended-client"


@pytest.mark.parametrize("versioned", [True, False])
@pytest.mark.parametrize("option", ["versioned", "object_lock_enabled"])
def test_a_reader_of_a_versioned_bucket_can_read_the_version_that_a_claim_names(option: str, versioned: bool) -> None:
    stack = make_stack()
    bucket = s3.Bucket(stack, "Own", **{option: versioned})
    theirs = ExtendedClientBucket(stack, "Theirs", bucket=bucket, expiration=cdk.Duration.days(60))
    theirs.grant_read(iam.Role(stack, "Reader", assumed_by=iam.AccountRootPrincipal()))
    assert ("s3:GetObjectVersion" in str(resources(Template.from_stack(stack), "AWS::IAM::Policy"))) == versioned


@pytest.mark.parametrize("argument", NAMES)
def test_a_token_is_not_compared_with_the_accepted_names(argument: str) -> None:
    stack = make_stack()
    foreign = ForeignMessages(**NAMES | {argument: cdk.CfnParameter(stack, "Name").value_as_string})
    ClaimCheckPipeline(stack, "Sales", alarms=False, foreign=foreign, tenants=["t-1"], event_types={"OrderPlaced": [1]})
    assert '{"Ref": "Name"}' in json.dumps(Template.from_stack(stack).to_json())


def test_a_reader_can_use_the_key_that_is_stated_for_an_imported_bucket() -> None:
    stack = make_stack()
    there = s3.Bucket.from_bucket_name(stack, "There", "old-clients")
    key = kms.Key(stack, "Key")
    role = iam.Role(stack, "Role", assumed_by=iam.AccountRootPrincipal())
    ExtendedClientBucket(stack, "Old", bucket=there, expiration=cdk.Duration.days(90), encryption_key=key).grant_read(
        role
    )
    assert "kms:Decrypt" in str(stack.resolve(role.node.find_child("DefaultPolicy").document))
