"""A deployed stack keeps its data when its owner makes the edit that an error, a warning, or a guide advises."""

import json
import re

import pytest
from aws_cdk import Duration, Stack
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Template
from constructs import Construct

from claim_check.settings import ConsumerSettings
from claim_check_cdk import (
    ClaimCheckPipeline,
    FifoOptions,
    InboxTable,
    InvalidSettingsError,
    MessageQueue,
    PayloadBucket,
    RetentionTerms,
    S3Ingest,
    UploadApi,
)
from tests.support.fargate import add_worker, make_service
from tests.support.templates import (
    HANDLER,
    PACKAGE,
    accept,
    cfn_at,
    errors_of,
    imported_vpc,
    make_stack,
    new_app,
    only,
    pipeline,
    resources,
    rules_of,
    statements,
    without_function,
)

pytestmark = pytest.mark.slow

DAY = 86_400
BUCKET = "AWS::S3::Bucket"
TIMEOUT = Duration.minutes(3)
KEEP_THE_ID = "fork.md#copy-one-construct"


def stateful(stack):
    """Return the properties of each queue, bucket, and table, by logical ID."""
    template = Template.from_stack(stack)
    types = ("AWS::SQS::Queue", BUCKET, "AWS::DynamoDB::Table")
    return {name: properties for kind in types for name, properties in resources(template, kind).items()}


def changes(before, after):
    """Return the names of the properties that differ. Fail if a queue, bucket, or table has lost its logical ID."""
    old = stateful(before)
    new = stateful(after)
    assert old.keys() <= new.keys()
    return {key for name in old for key in old[name] | new[name] if old[name].get(key) != new[name].get(key)}


def stand_in(stack):
    return Construct(Construct(stack, "Default"), "Tested")


def days_kept(stack):
    """Return how many days payloads and inbox rows are kept."""
    template = Template.from_stack(stack)
    rules = {rule["Id"]: rule for rule in only(template, BUCKET)["LifecycleConfiguration"]["Rules"]}
    variables = only(template, "AWS::Lambda::Function")["Environment"]["Variables"]
    row_seconds = int(variables[ConsumerSettings.variable("inbox_ttl_seconds")])
    return rules["expire-payloads"]["ExpirationInDays"], row_seconds // DAY


@pytest.fixture(scope="module")
def deployed():
    return Stack.of(pipeline(make_stack(bare=True)))


def test_a_second_subscriber_reads_the_deployed_bucket_with_its_key():
    def first_subscriber():
        stack = make_stack(bare=True)
        topic = sns.Topic(stack, "Events")
        first = without_function(stack, "First", encryption_key=kms.Key(stack, "Key"))
        first.subscribe(topic)
        return stack, first, topic

    before, _, _ = first_subscriber()
    mistaken, _, topic = first_subscriber()
    pipeline(mistaken).subscribe(topic)
    (error,) = errors_of(mistaken, "topic-bucket")
    assert "Fix: pass bucket=first_pipeline.bucket" in error

    after, first, topic = first_subscriber()
    pipeline(after, bucket=first.bucket).subscribe(topic)

    assert changes(before, after) == set()
    assert rules_of(after) == set()
    granted = statements(only(Template.from_stack(after), "AWS::IAM::Policy"))
    key_arn = after.resolve(first.bucket.bucket.encryption_key.key_arn)
    assert any("kms:Decrypt" in one["Action"] and one["Resource"] == key_arn for one in granted)


def test_an_audit_term_keeps_data_longer_in_the_deployed_bucket_and_inbox(deployed):
    advice = "retention_terms=RetentionTerms(audit="
    mistaken = make_stack(bare=True)
    tested = pipeline(mistaken)
    tested.inbox.table.node.default_child.add_property_override("TimeToLiveSpecification.Enabled", "false")
    tested.bucket.bucket.node.default_child.add_property_deletion_override("LifecycleConfiguration")
    assert [advice in text for text in errors_of(mistaken, "(row-retention|payload-expiry)")] == [True, True]
    with pytest.raises(TypeError, match=re.escape(f"Fix: pass {advice}")):
        pipeline(make_stack(bare=True), expiration=Duration.days(129))

    after = make_stack(bare=True)
    pipeline(after, retention_terms=RetentionTerms(audit=Duration.days(90)))

    assert changes(deployed, after) == {"LifecycleConfiguration"}
    assert days_kept(after) == tuple(days + 90 for days in days_kept(deployed))


def test_the_bucket_and_inbox_keep_their_period_when_their_last_pipeline_is_removed():
    def stateful_stack(period=None):
        stack = make_stack(bare=True)
        bucket = PayloadBucket(stack, "Payloads", expiration=period)
        inbox = InboxTable(stack, "Inbox", time_to_live=period)
        return stack, {
            "queue": MessageQueue(stack, "Queue", function_timeout=TIMEOUT),
            "bucket": bucket,
            "inbox": inbox,
        }

    before, parts = stateful_stack()
    audit = RetentionTerms(audit=Duration.days(365))
    pipeline(Stack(before.node.root, "Stateless"), retention_terms=audit, **parts)
    rules = only(Template.from_stack(before), BUCKET)["LifecycleConfiguration"]["Rules"]
    (days,) = {rule["ExpirationInDays"] for rule in rules if rule["Id"] == "expire-payloads"}
    assert days == 404

    with pytest.raises(RuntimeError) as error:
        Template.from_stack(stateful_stack()[0])
    first_advice = re.findall(r"Fix: [^.]*setting (\w+) to [^.]*ExpirationInDays", str(error.value))
    assert sorted(first_advice) == ["expiration", "time_to_live"]

    after, parts = stateful_stack(Duration.days(days))
    assert changes(before, after) == set()
    assert after.resolve(parts["inbox"].ttl_seconds) == days * DAY


def test_constructs_with_exact_times_can_take_over_the_deployed_bucket_and_inbox(deployed):
    after = make_stack(bare=True)
    parts = stand_in(after)
    year = Duration.days(365)
    pipeline(
        after,
        bucket=PayloadBucket(parts, "Bucket", expiration=year),
        inbox=InboxTable(parts, "Inbox", time_to_live=year),
    )

    assert changes(deployed, after) == {"LifecycleConfiguration"}
    assert days_kept(after) == (365, 365)


def test_versioning_and_a_receive_count_can_be_set_on_the_deployed_resources(deployed):
    mistaken = make_stack(bare=True)
    tested = pipeline(mistaken)
    cfn_at(tested, "Bucket/Bucket").add_property_override("VersioningConfiguration.Status", "Enabled")
    cfn_at(tested, "Queue/Queue").add_property_override("RedrivePolicy.maxReceiveCount", 200)
    assert [KEEP_THE_ID in text for text in errors_of(mistaken, "(versioning|receive-count)")] == [True, True]

    after = make_stack(bare=True)
    parts = stand_in(after)
    queue = MessageQueue(parts, "Queue", function_timeout=TIMEOUT, max_receive_count=200)
    pipeline(after, queue=queue, bucket=PayloadBucket(parts, "Bucket", versioned=True))

    assert changes(deployed, after) == {"LifecycleConfiguration", "RedrivePolicy", "VersioningConfiguration"}
    assert days_kept(after) == days_kept(deployed)


def test_uploads_get_longer_to_confirm_in_the_deployed_bucket(deployed):
    mistaken = make_stack(bare=True)
    with pytest.raises(InvalidSettingsError, match=KEEP_THE_ID):
        UploadApi(mistaken, "Uploads", pipeline=pipeline(mistaken), confirm_within=Duration.days(10))

    after = make_stack(bare=True)
    bucket = PayloadBucket(stand_in(after), "Bucket", unconfirmed_expiration=Duration.days(11))
    UploadApi(after, "Uploads", pipeline=pipeline(after, bucket=bucket), confirm_within=Duration.days(10))

    assert changes(deployed, after) == {"LifecycleConfiguration"}


def test_an_ingest_watches_another_stacks_unnamed_bucket_without_replacing_it():
    def data_bucket():
        return s3.Bucket(Stack(new_app(), "Data"), "Files")

    def watch(bucket, *, stack=None, **options):
        stack = stack or Stack(bucket.node.root, "Mirror")
        S3Ingest(
            stack,
            "Ingest",
            bucket=bucket,
            apply_put=HANDLER,
            apply_delete=HANDLER,
            handler_package=PACKAGE,
            reconcile=False,
            **options,
        )
        return bucket.stack

    before = data_bucket().stack
    with pytest.raises(InvalidSettingsError, match=r"Fix: set through='eventbridge'.* in the bucket's stack"):
        watch(data_bucket())

    assert changes(before, watch(data_bucket(), through="eventbridge")) == {"NotificationConfiguration"}
    bucket = data_bucket()
    assert changes(before, watch(bucket, stack=bucket.stack)) == {"NotificationConfiguration"}


def forked(retry_for, *, scope=stand_in, **queue_options):
    stack = make_stack(bare=True)
    queue = MessageQueue(scope(stack), "Queue", function_timeout=TIMEOUT, **queue_options)
    pipeline(stack, queue=queue, retry_for=retry_for)
    return stack


@pytest.mark.parametrize(
    "hours, moved",
    [
        (24, {}),
        (24, {"dead_letter_retention": Duration.days(7)}),
        (1, {"fifo": FifoOptions(on_poison="dead-letter")}),
        (1, {"fifo": FifoOptions(on_poison="block")}),
    ],
    ids=["standard", "short DLQ", "FIFO", "blocking"],
)
def test_a_forked_queue_keeps_the_deployed_retention_with_the_deployed_values(hours, moved):
    retry_for = Duration.hours(hours)
    retention = moved.get("dead_letter_retention", Duration.days(10))
    before = make_stack(bare=True)
    count = pipeline(before, retry_for=retry_for, retention=retention, **moved).queue.max_receive_count

    after = forked(retry_for, max_receive_count=count, retention=retention, **moved)

    assert changes(before, after) == set()
    assert days_kept(after) == days_kept(before)
    assert rules_of(after) == set()


def test_a_worker_takes_over_from_a_function_with_the_deployed_retention():
    options = {"retry_for": Duration.hours(1), "timeout": Duration.minutes(15)}

    def with_worker(make_pipeline, **more):
        stack = make_stack(bare=True)
        add_worker(make_pipeline(stack, **options, **more), make_service(stack, vpc=imported_vpc(stack)))
        return stack

    before = make_stack(bare=True)
    retention = Duration.days(6)
    pipeline(before, retention=retention, **options)
    with pytest.raises(InvalidSettingsError, match="handler"):
        with_worker(pipeline, retention=retention)
    assert "MessageRetentionPeriod" in changes(before, with_worker(without_function))

    assert changes(before, with_worker(without_function, retention=retention)) == {"RedrivePolicy"}


def test_alarms_and_a_partner_share_the_topics_deployed_policy():
    def with_policy(*principals):
        stack = make_stack(bare=True)
        topic = sns.Topic(stack, "Pages")
        statement = iam.PolicyStatement(
            actions=["sns:Publish"], resources=[topic.topic_arn], principals=list(principals)
        )
        sns.TopicPolicy(stack, "Senders", topics=[topic]).document.add_statements(statement)
        ClaimCheckPipeline(stack, "Tested", alarm_topic=topic)
        return stack

    partner = iam.AccountPrincipal("111122223333")
    before = with_policy(partner)
    (error,) = errors_of(before, "permissions")
    (service,) = re.findall(r"Fix: allow (\S+) to call sns:Publish in that policy\.", error)
    accept(before, "permissions")

    after = with_policy(partner, iam.ServicePrincipal(service))

    policies = resources(Template.from_stack(after), "AWS::SNS::TopicPolicy")
    assert policies.keys() == resources(Template.from_stack(before), "AWS::SNS::TopicPolicy").keys()
    assert all(sender in json.dumps(policies) for sender in ("111122223333", "cloudwatch.amazonaws.com"))
    assert rules_of(after) == set()


def test_a_retention_beyond_the_sqs_limit_leads_to_an_audit_term_that_replaces_nothing():
    with pytest.raises(InvalidSettingsError, match=r"retention = 365 d.*RetentionTerms\(audit="):
        pipeline(make_stack(bare=True), retention=Duration.days(365))
    before, after = make_stack(bare=True), make_stack(bare=True)
    pipeline(before)
    pipeline(after, retention_terms=RetentionTerms(audit=Duration.days(365)))
    assert changes(before, after) == {"LifecycleConfiguration"}
