"""`PayloadBucket` has the right policy, lifecycle rules, and grants, and rejects invalid settings."""

import datetime as dt
import re
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk import aws_cloudtrail as cloudtrail
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Annotations, Match, Template

from claim_check_cdk import (
    AccessLogBucket,
    InvalidSettingsError,
    MessageQueue,
    PayloadBucket,
    RetentionTerms,
)
from tests.support.retention import RETENTION_DAYS
from tests.support.templates import (
    acknowledged,
    broken_rules_of,
    findings,
    make_stack,
    resources,
    statements,
    synth_error,
)


class Sample:
    """A plain bucket, and one with every option."""

    def __init__(self) -> None:
        self.stack = make_stack()
        self.queue = MessageQueue(self.stack, "Queue")
        self.logs = AccessLogBucket(self.stack, "Logs")
        self.plain = PayloadBucket(self.stack, "Plain", access_logs_bucket=self.logs.bucket)
        self.plain.retain_for(self.queue)
        self.trail_bucket = s3.Bucket(self.stack, "TrailBucket")
        self.full = PayloadBucket(
            self.stack,
            "Full",
            encryption_key=kms.Key(self.stack, "Key", enable_key_rotation=True),
            versioned=True,
            expiration=cdk.Duration.days(365),
            unconfirmed_expiration=cdk.Duration.days(2),
            lifecycle_rules=[
                s3.LifecycleRule(
                    id="cooler",
                    transitions=[
                        s3.Transition(
                            storage_class=s3.StorageClass.INTELLIGENT_TIERING, transition_after=cdk.Duration.days(30)
                        )
                    ],
                )
            ],
            access_logs_bucket=self.logs.bucket,
            access_logs_prefix="full/",
            data_events_trail=cloudtrail.Trail(self.stack, "Trail", bucket=self.trail_bucket),
            object_lock=True,
            object_lock_retention=s3.ObjectLockRetention.governance(cdk.Duration.days(30)),
        )
        cdk.RemovalPolicies.of(self.full).destroy()
        self.full.retain_for(self.queue, terms=RetentionTerms(redrive_rounds=3))
        self.roles = {
            name: iam.Role(self.stack, name, assumed_by=iam.ServicePrincipal("ec2.amazonaws.com"))
            for name in ("Writer", "Reader", "FullWriter", "FullReader", "Scoped", "Tenant")
        }
        self.plain.grant_put(self.roles["Writer"])
        self.plain.grant_read(self.roles["Reader"])
        self.full.grant_put(self.roles["FullWriter"])
        self.full.grant_read(self.roles["FullReader"])
        self.plain.grant_read(self.roles["Scoped"], event_types=["B", "A"], tenants=["t-2", "t-1"])
        self.plain.grant_put(self.roles["Tenant"], event_types=["A"])
        self.findings = findings(self.stack)
        self.acknowledged = acknowledged(self.stack)
        self.template = Template.from_stack(self.stack)

    def logical_id(self, bucket: s3.IBucket) -> str:
        child = bucket.node.default_child
        assert isinstance(child, s3.CfnBucket)
        return str(self.stack.get_logical_id(child))

    def bucket(self, bucket: s3.IBucket) -> dict[str, Any]:
        return dict(resources(self.template, "AWS::S3::Bucket")[self.logical_id(bucket)])

    def rules(self, bucket: s3.IBucket) -> dict[str, Any]:
        return {rule["Id"]: rule for rule in self.bucket(bucket)["LifecycleConfiguration"]["Rules"]}

    def bucket_policy(self, bucket: s3.IBucket) -> list[Any]:
        wanted = {"Ref": self.logical_id(bucket)}
        (policy,) = [
            policy
            for policy in resources(self.template, "AWS::S3::BucketPolicy").values()
            if policy["Bucket"] == wanted
        ]
        return list(statements(policy))

    def policy(self, role: str) -> list[Any]:
        child = self.roles[role].node.find_child("DefaultPolicy").node.default_child
        assert isinstance(child, iam.CfnPolicy)
        return list(statements(resources(self.template, "AWS::IAM::Policy")[self.stack.get_logical_id(child)]))

    def objects(self, bucket: s3.IBucket, pattern: str) -> dict[str, Any]:
        """How the template names objects of a bucket."""
        return {"Fn::Join": ["", [{"Fn::GetAtt": [self.logical_id(bucket), "Arn"]}, f"/{pattern}"]]}


@pytest.fixture(scope="module")
def sample() -> Sample:
    return Sample()


# --- Bucket ---------------------------------------------------------------------------------------------------------


def test_the_bucket_is_private_encrypted_and_retained(sample: Sample) -> None:
    properties = sample.bucket(sample.plain.bucket)
    assert set(properties["PublicAccessBlockConfiguration"].values()) == {True}
    assert len(properties["PublicAccessBlockConfiguration"]) == 4
    assert properties["OwnershipControls"]["Rules"] == [{"ObjectOwnership": "BucketOwnerEnforced"}]
    (encryption,) = properties["BucketEncryption"]["ServerSideEncryptionConfiguration"]
    assert encryption["ServerSideEncryptionByDefault"] == {"SSEAlgorithm": "AES256"}
    assert "VersioningConfiguration" not in properties
    assert "BucketName" not in properties
    raw = sample.template.find_resources("AWS::S3::Bucket")[sample.logical_id(sample.plain.bucket)]
    assert (raw["DeletionPolicy"], raw["UpdateReplacePolicy"]) == ("RetainExceptOnCreate", "Retain")


def test_every_option_reaches_the_template(sample: Sample) -> None:
    properties = sample.bucket(sample.full.bucket)
    (encryption,) = properties["BucketEncryption"]["ServerSideEncryptionConfiguration"]
    assert encryption["ServerSideEncryptionByDefault"]["SSEAlgorithm"] == "aws:kms"
    assert encryption["BucketKeyEnabled"] is True
    assert properties["VersioningConfiguration"] == {"Status": "Enabled"}
    assert properties["ObjectLockEnabled"] is True
    assert properties["ObjectLockConfiguration"]["Rule"]["DefaultRetention"] == {"Days": 30, "Mode": "GOVERNANCE"}
    raw = sample.template.find_resources("AWS::S3::Bucket")[sample.logical_id(sample.full.bucket)]
    assert raw["DeletionPolicy"] == "Delete"
    sample.template.has_resource_properties(
        "AWS::CloudTrail::Trail",
        {
            "EventSelectors": Match.array_with(
                [
                    Match.object_like(
                        {
                            "DataResources": [
                                {
                                    "Type": "AWS::S3::Object",
                                    "Values": [sample.objects(sample.full.bucket, "payloads/")],
                                }
                            ]
                        }
                    )
                ]
            )
        },
    )


def test_the_policy_denies_unconditional_writes_only_under_the_payload_prefix(sample: Sample) -> None:
    (refusal,) = [
        statement
        for statement in sample.bucket_policy(sample.plain.bucket)
        if statement.get("Sid") == "RefuseUnconditionalWrites"
    ]
    assert refusal == {
        "Sid": "RefuseUnconditionalWrites",
        "Effect": "Deny",
        "Principal": {"AWS": "*"},
        "Action": "s3:PutObject",
        "Resource": sample.objects(sample.plain.bucket, "payloads/*"),
        "Condition": {"Null": {"s3:if-none-match": "true"}, "Bool": {"s3:ObjectCreationOperation": "true"}},
    }


def test_the_policy_denies_requests_without_tls(sample: Sample) -> None:
    for bucket in (sample.plain.bucket, sample.full.bucket, sample.logs.bucket):
        conditions = [
            statement["Condition"]
            for statement in sample.bucket_policy(bucket)
            if statement["Effect"] == "Deny" and statement["Action"] == "s3:*"
        ]
        assert {"Bool": {"aws:SecureTransport": "false"}} in conditions
        assert {"NumericLessThan": {"s3:TlsVersion": 1.2}} in conditions


def test_access_logs_are_allowed_by_a_policy_statement_instead_of_an_acl(sample: Sample) -> None:
    assert sample.bucket(sample.plain.bucket)["LoggingConfiguration"] == {
        "DestinationBucketName": {"Ref": sample.logical_id(sample.logs.bucket)},
        "LogFilePrefix": "payload-bucket/",
    }
    allowed = [found for found in sample.bucket_policy(sample.logs.bucket) if found["Effect"] == "Allow"]
    assert {
        "Effect": "Allow",
        "Principal": {"Service": "logging.s3.amazonaws.com"},
        "Action": "s3:PutObject",
        "Resource": sample.objects(sample.logs.bucket, "payload-bucket/*"),
        "Condition": {
            "StringEquals": {"aws:SourceAccount": {"Ref": "AWS::AccountId"}},
            "ArnLike": {"aws:SourceArn": {"Fn::GetAtt": [sample.logical_id(sample.plain.bucket), "Arn"]}},
        },
    } in allowed
    assert len(allowed) == 2
    assert "AccessControl" not in sample.bucket(sample.logs.bucket)


# --- Lifecycle ------------------------------------------------------------------------------------------------------


def test_lifecycle_rules_are_computed_from_the_queues_retention_plan(sample: Sample) -> None:
    plan = sample.queue.retention_plan()
    assert plan.days == RETENTION_DAYS
    assert sample.rules(sample.plain.bucket) == {
        "expire-payloads": {
            "Id": "expire-payloads",
            "Prefix": "payloads/",
            "ExpirationInDays": plan.days,
            "Status": "Enabled",
        },
        "expire-unconfirmed-uploads": {
            "Id": "expire-unconfirmed-uploads",
            "Prefix": "payloads/",
            "TagFilters": [{"Key": "state", "Value": "unconfirmed"}],
            "ExpirationInDays": 7,
            "Status": "Enabled",
        },
        "abort-incomplete-uploads": {
            "Id": "abort-incomplete-uploads",
            "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1},
            "Status": "Enabled",
        },
        "move-large-payloads": {
            "Id": "move-large-payloads",
            "Prefix": "payloads/",
            "ObjectSizeGreaterThan": "2097152",  # The CDK warns of a number here.
            "Transitions": [{"StorageClass": "GLACIER_IR", "TransitionInDays": 6}],
            "Status": "Enabled",
        },
    }


def test_a_versioned_bucket_expires_noncurrent_versions_and_delete_markers(sample: Sample) -> None:
    rules = sample.rules(sample.full.bucket)
    assert rules["expire-payloads"]["ExpirationInDays"] == 365
    assert rules["expire-payloads"]["NoncurrentVersionExpiration"] == {"NoncurrentDays": 365}
    assert rules["remove-expired-delete-markers"] == {
        "Id": "remove-expired-delete-markers",
        "ExpiredObjectDeleteMarker": True,
        "Status": "Enabled",
    }
    assert rules["expire-unconfirmed-uploads"]["ExpirationInDays"] == 2
    assert rules["cooler"]["Transitions"] == [{"StorageClass": "INTELLIGENT_TIERING", "TransitionInDays": 30}]


def test_the_longest_retention_plan_sets_the_expiration_even_if_added_last() -> None:
    stack = make_stack()
    bucket = PayloadBucket(stack, "Payloads")
    bucket.retain_for(MessageQueue(stack, "Short", retention=cdk.Duration.days(1)))
    long = MessageQueue(stack, "Long", retention=cdk.Duration.days(14))
    bucket.retain_for(long, terms=RetentionTerms(triage=cdk.Duration.days(30)))
    (rule, *_) = next(iter(resources(Template.from_stack(stack), "AWS::S3::Bucket").values()))[
        "LifecycleConfiguration"
    ]["Rules"]
    assert rule["ExpirationInDays"] == 1 + 2 * 28 + 30 + 1


# --- Refused --------------------------------------------------------------------------------------------------------


def test_too_short_an_expiration_fails_synthesis_and_prints_how_the_minimum_is_calculated() -> None:
    stack = make_stack()
    queue = MessageQueue(stack, "Queue")
    PayloadBucket(stack, "Payloads", expiration=cdk.Duration.days(3)).retain_for(queue)
    error = synth_error(stack)
    assert f"[Stack/Payloads] expiration = 3 d: must be at least {RETENTION_DAYS} d" in error
    for line in queue.retention_plan().table().splitlines():
        assert line in error


def test_the_minimum_expiration_of_39_days_is_accepted_and_38_days_fails_synthesis() -> None:
    for days, refused in ((RETENTION_DAYS, False), (RETENTION_DAYS - 1, True)):
        stack = make_stack()
        PayloadBucket(stack, "Payloads", expiration=cdk.Duration.days(days)).retain_for(MessageQueue(stack, "Queue"))
        if refused:
            assert f"must be at least {RETENTION_DAYS} d" in synth_error(stack)
        else:
            Template.from_stack(stack)


def test_synthesis_fails_for_a_bucket_with_neither_a_queue_nor_an_expiration() -> None:
    stack = make_stack()
    PayloadBucket(stack, "Payloads")
    assert "expiration = None: there is no queue to compute it from" in synth_error(stack)


def test_synthesis_fails_if_a_custom_lifecycle_rule_expires_or_archives_payloads_too_early() -> None:
    stack = make_stack()
    archived = s3.Transition(
        storage_class=s3.StorageClass.GLACIER, transition_after=cdk.Duration.days(RETENTION_DAYS - 1)
    )
    rules = [
        s3.LifecycleRule(id="short", prefix="payloads/tenants/t-1/", expiration=cdk.Duration.days(5)),
        s3.LifecycleRule(id="date", expiration_date=dt.datetime(2030, 1, 1, tzinfo=dt.UTC)),
        s3.LifecycleRule(id="archive", transitions=[archived]),
        s3.LifecycleRule(id="elsewhere", prefix="reports/", expiration=cdk.Duration.days(1)),
        s3.LifecycleRule(id="off", enabled=False, expiration=cdk.Duration.days(1)),
    ]
    bucket = PayloadBucket(stack, "Payloads", lifecycle_rules=rules)
    bucket.retain_for(MessageQueue(stack, "Queue"))
    assert isinstance(bucket.bucket, s3.Bucket)
    bucket.bucket.add_lifecycle_rule(id="late", expiration=cdk.Duration.days(RETENTION_DAYS - 1))
    found = re.findall(rf"lifecycle rule '(\w+)' = (.*): must be at least {RETENTION_DAYS} d", synth_error(stack))
    archive = ("archive", f"{RETENTION_DAYS - 1} d until it archives objects")
    assert found == [("short", "5 d"), ("date", "0 d"), archive, ("late", f"{RETENTION_DAYS - 1} d")]


TOKEN = cdk.Duration.days(cdk.Token.as_number({"Ref": "Days"}))


@pytest.mark.parametrize(
    "settings, argument, says",
    [
        ({"expiration": TOKEN}, "expiration", "must be known at synth"),
        ({"object_lock": True}, "object_lock", "requires versioned"),
    ],
)
def test_invalid_settings_are_rejected(settings: dict[str, Any], argument: str, says: str) -> None:
    with pytest.raises(InvalidSettingsError) as raised:
        PayloadBucket(make_stack(), "Payloads", **settings)
    (mistake,) = raised.value.mistakes
    assert mistake.argument == argument
    assert says in mistake.limit
    assert "PayloadBucket 'Stack/Payloads'" in str(raised.value)


# --- Grants ---------------------------------------------------------------------------------------------------------


def test_grant_put_allows_multipart_uploads_and_reading_payloads(sample: Sample) -> None:
    assert sample.policy("Writer") == [
        {
            "Action": ["s3:AbortMultipartUpload", "s3:GetObject", "s3:PutObject"],
            "Effect": "Allow",
            "Resource": sample.objects(sample.plain.bucket, "payloads/*"),
        },
        {
            "Action": "s3:GetEncryptionConfiguration",
            "Effect": "Allow",
            "Resource": {"Fn::GetAtt": [sample.logical_id(sample.plain.bucket), "Arn"]},
        },
    ]


def test_grant_read_allows_reading_and_listing_payloads(sample: Sample) -> None:
    assert sample.policy("Reader") == [
        {
            "Action": "s3:GetObject",
            "Effect": "Allow",
            "Resource": sample.objects(sample.plain.bucket, "payloads/*"),
        },
        {
            "Action": "s3:ListBucket",
            "Effect": "Allow",
            "Resource": {"Fn::GetAtt": [sample.logical_id(sample.plain.bucket), "Arn"]},
            "Condition": {"StringLike": {"s3:prefix": ["payloads/*"]}},
        },
    ]


def test_grants_include_object_versions_and_the_customer_managed_key(sample: Sample) -> None:
    key = {"Fn::GetAtt": [next(iter(resources(sample.template, "AWS::KMS::Key"))), "Arn"]}
    objects, listing, decrypt = sample.policy("FullReader")
    assert objects["Action"] == ["s3:GetObject", "s3:GetObjectVersion"]
    assert listing["Action"] == "s3:ListBucket"
    assert decrypt == {"Action": "kms:Decrypt", "Effect": "Allow", "Resource": key}
    _, encrypt, _ = sample.policy("FullWriter")
    assert encrypt == {"Action": ["kms:Decrypt", "kms:GenerateDataKey"], "Effect": "Allow", "Resource": key}


def test_grants_can_be_scoped_to_tenants_and_types(sample: Sample) -> None:
    patterns = [f"payloads/tenants/{tenant}/{kind}/*" for tenant in ("t-1", "t-2") for kind in ("A", "B")]
    objects, listing = sample.policy("Scoped")
    assert objects["Resource"] == [sample.objects(sample.plain.bucket, pattern) for pattern in patterns]
    assert listing["Condition"] == {"StringLike": {"s3:prefix": patterns}}
    objects, _ = sample.policy("Tenant")
    assert objects["Resource"] == sample.objects(sample.plain.bucket, "payloads/tenants/*/A/*")


@pytest.mark.parametrize("name", ["*", "a/b", "..", "", "ü", "a" * 129])
def test_grants_reject_invalid_tenants_and_event_types(name: str) -> None:
    bucket = PayloadBucket(stack := make_stack(), "Payloads")
    role = iam.Role(stack, "Role", assumed_by=iam.ServicePrincipal("ec2.amazonaws.com"))
    with pytest.raises(InvalidSettingsError) as raised:
        bucket.grant_read(role, tenants=[name], event_types=[])
    assert [mistake.argument for mistake in raised.value.mistakes] == ["event_types", "tenants"]
    with pytest.raises(InvalidSettingsError, match="must be a collection"):
        bucket.grant_put(role, tenants="t-1")


def test_grant_read_works_for_an_imported_role() -> None:
    stack = make_stack()
    bucket = PayloadBucket(stack, "Payloads", expiration=cdk.Duration.days(30))
    role = iam.Role.from_role_name(stack, "Role", "reader")
    assert bucket.grant_read(role).success
    Template.from_stack(stack).resource_count_is("AWS::IAM::Policy", 1)


# --- Imported, across stacks ----------------------------------------------------------------------------------------


def test_too_short_an_expiration_fails_synthesis_for_an_imported_bucket_too() -> None:
    for days, refused in ((RETENTION_DAYS, False), (30, True)):
        stack = make_stack()
        bucket = PayloadBucket(
            stack,
            "Payloads",
            bucket=s3.Bucket.from_bucket_name(stack, "Bucket", "payloads"),
            expiration=cdk.Duration.days(days),
        )
        bucket.retain_for(MessageQueue(stack, "Queue"))
        role = iam.Role(stack, "Role", assumed_by=iam.ServicePrincipal("ec2.amazonaws.com"))
        assert bucket.grant_read(role).success
        if refused:
            assert f"[Stack/Payloads] expiration = 30 d: must be at least {RETENTION_DAYS} d" in synth_error(stack)
        else:
            policy = next(iter(resources(Template.from_stack(stack), "AWS::IAM::Policy").values()))
            assert statements(policy)[0]["Action"] == ["s3:GetObject", "s3:GetObjectVersion"]


def test_the_rule_for_your_own_bucket_keeps_noncurrent_versions_as_long_as_payloads() -> None:
    stack = make_stack(bare=True)
    bucket = s3.Bucket(stack, "Own", versioned=True)
    PayloadBucket(stack, "Payloads", bucket=bucket, expiration=cdk.Duration.days(90))
    (properties,) = resources(Template.from_stack(stack), "AWS::S3::Bucket").values()
    (rule,) = properties["LifecycleConfiguration"]["Rules"]
    assert re.fullmatch(r"expire-payloads-[0-9a-f]{8}", rule.pop("Id"))
    assert rule == {
        "Prefix": "payloads/",
        "ExpirationInDays": 90,
        "NoncurrentVersionExpiration": {"NoncurrentDays": 90},
        "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1},
        "Status": "Enabled",
    }


def test_bucket_settings_are_rejected_with_an_existing_bucket() -> None:
    found = s3.Bucket.from_bucket_name(stack := make_stack(), "Found", "payloads")
    with pytest.raises(InvalidSettingsError, match="versioned = True: has no effect when you pass bucket"):
        PayloadBucket(stack, "Payloads", bucket=found, versioned=True)


@pytest.mark.parametrize("with_flags", [True, False])
def test_log_bucket_payload_bucket_and_reader_can_be_in_separate_stacks(with_flags: bool) -> None:
    logs_stack = make_stack("Logs", flags=with_flags)
    app = logs_stack.node.root
    assert isinstance(app, cdk.App)
    payloads_stack, reader_stack = make_stack("Payloads", app=app), make_stack("Reader", app=app)
    logs = AccessLogBucket(logs_stack, "Logs")
    key = kms.Key(payloads_stack, "Key", enable_key_rotation=True)
    bucket = PayloadBucket(payloads_stack, "Payloads", access_logs_bucket=logs.bucket, encryption_key=key)
    bucket.retain_for(MessageQueue(reader_stack, "Queue", encryption_key=key))
    bucket.grant_read(iam.Role(reader_stack, "Role", assumed_by=iam.ServicePrincipal("ec2.amazonaws.com")))
    assert findings(logs_stack, payloads_stack, reader_stack) == []
    templates = [Template.from_stack(stack) for stack in (logs_stack, payloads_stack, reader_stack)]
    assert findings(logs_stack, payloads_stack, reader_stack) == [], "ids of findings change once exports are made"
    delivery = [
        statement
        for policy in resources(templates[0], "AWS::S3::BucketPolicy").values()
        for statement in statements(policy)
        if statement["Effect"] == "Allow"
    ]
    assert [statement["Condition"] for statement in delivery] == [
        {"StringEquals": {"aws:SourceAccount": {"Ref": "AWS::AccountId"}}}
    ]


def test_an_imported_log_bucket_causes_a_warning_about_its_policy() -> None:
    stack = make_stack()
    logs = s3.Bucket.from_bucket_name(stack, "Logs", "logs")
    PayloadBucket(stack, "Payloads", expiration=cdk.Duration.days(30), access_logs_bucket=logs)
    Annotations.from_stack(stack).has_warning(
        "/Stack/Payloads", Match.string_like_regexp("must allow logging.s3.amazonaws.com")
    )


# --- Nag ------------------------------------------------------------------------------------------------------------


def test_cdk_nag_finds_nothing_that_is_not_acknowledged(sample: Sample) -> None:
    own = [found for found in sample.findings if "/Trail" not in found[1]]
    assert own == []


def test_cdk_nag_still_reports_a_bucket_without_access_logs() -> None:
    stack = make_stack()
    PayloadBucket(stack, "Payloads", expiration=cdk.Duration.days(30))
    assert findings(stack) == [("AwsSolutions-S1", "Stack/Payloads/Bucket/Resource")]


def test_cdk_nag_reports_the_access_log_bucket_when_suppressions_are_disabled(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cdk.Validations, "acknowledge", lambda *_: None)
    stack = make_stack()
    AccessLogBucket(stack, "Logs")
    assert findings(stack) == [("AwsSolutions-S1", "Stack/Logs/Bucket/Resource")]


def test_each_cdk_nag_acknowledgement_is_scoped_to_one_construct(sample: Sample) -> None:
    rules = {path: sorted(rules) for path, rules in sample.acknowledged.items() if "/Queue/" not in path}
    plain = sample.logical_id(sample.plain.bucket)
    full = sample.logical_id(sample.full.bucket)
    iam5 = "AwsSolutions-IAM5[Resource::<{}.Arn>/{}]"
    assert rules == {
        "Stack/Logs/Bucket": ["AwsSolutions-S1"],
        "Stack/Writer": [iam5.format(plain, "payloads/*")],
        "Stack/Reader": [iam5.format(plain, "payloads/*")],
        "Stack/FullWriter": [iam5.format(full, "payloads/*")],
        "Stack/FullReader": [iam5.format(full, "payloads/*")],
        "Stack/Scoped": sorted(
            iam5.format(plain, f"payloads/tenants/{tenant}/{kind}/*")
            for tenant in ("t-1", "t-2")
            for kind in ("A", "B")
        ),
        "Stack/Tenant": [iam5.format(plain, "payloads/tenants/*/A/*")],
    }


# --- Request metrics ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "arguments, filter_id",
    [
        ({}, None),
        ({"request_metrics": False}, None),
        ({"request_metrics": True}, "payloads"),
        ({"request_metrics_id": "all"}, "all"),
    ],
)
def test_request_metrics_are_off_unless_they_are_asked_for(arguments, filter_id) -> None:
    stack = make_stack()
    bucket = PayloadBucket(stack, "Bucket", **arguments)
    bucket.retain_for(MessageQueue(stack, "Queue"))
    (properties,) = resources(Template.from_stack(stack), "AWS::S3::Bucket").values()
    assert properties.get("MetricsConfigurations") == (filter_id and [{"Id": filter_id, "Prefix": "payloads/"}])
    assert bucket.request_metrics_id == filter_id


def test_an_imported_bucket_can_be_given_its_request_metrics_id() -> None:
    stack = make_stack()
    found = s3.Bucket.from_bucket_name(stack, "Found", "payloads-of-others")
    life = cdk.Duration.days(90)
    told = PayloadBucket(stack, "Told", bucket=found, expiration=life, request_metrics_id="all")
    assert told.request_metrics_id == "all"
    assert PayloadBucket(stack, "Untold", bucket=found, expiration=life).request_metrics_id is None


@pytest.mark.parametrize("versioned, rules", [(False, {"versioning"}), (True, set())])
def test_a_lock_retention_is_reported_until_the_bucket_is_versioned(versioned: bool, rules: set[str]) -> None:
    stack = make_stack(bare=True)
    days = cdk.Duration.days(40)
    lock = s3.ObjectLockRetention.governance(days)
    PayloadBucket(stack, "Payloads", expiration=days, object_lock_retention=lock, versioned=versioned)
    assert broken_rules_of(stack) == rules
