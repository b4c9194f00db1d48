"""Constructs that wrap the same bucket, queue, or table agree about it, in any order of calls."""

import json
import random

import aws_cdk as cdk
import pytest
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_iam as iam
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Template

from claim_check.spec.limits import DAY_SECONDS
from claim_check_cdk import (
    ArchiveOptions,
    ClaimCheckPipeline,
    DlqMonitor,
    DomainTable,
    ExtendedClientBucket,
    FifoOptions,
    ForeignMessages,
    InboxTable,
    MessageQueue,
    PayloadBucket,
    Reconciler,
)
from tests.support.effort import effort
from tests.support.retention import RETENTION_DAYS
from tests.support.templates import (
    errors_of,
    make_stack,
    resources,
    statements,
    warnings_of,
    with_silent_alarms,
)

pytestmark = pytest.mark.slow

days = cdk.Duration.days


def make_pipeline(stack, name="Pipeline", **options):
    return ClaimCheckPipeline(stack, name, alarms=False, **options)


def make_role(stack, name):
    return iam.Role(stack, name, assumed_by=iam.AccountRootPrincipal())


def payload_days(template, wrapper):
    """S3 applies the shortest rule."""
    logical_id = cdk.Stack.of(wrapper).get_logical_id(wrapper.bucket.node.default_child)
    rules = resources(template, "AWS::S3::Bucket")[logical_id]["LifecycleConfiguration"]["Rules"]
    return min(rule["ExpirationInDays"] for rule in rules if "ExpirationInDays" in rule and "TagFilters" not in rule)


def row_days(pipeline):
    seconds = cdk.Stack.of(pipeline).resolve(pipeline.consumer_environment()["CLAIM_CHECK_INBOX_TTL_SECONDS"])
    return int(seconds) // DAY_SECONDS


def permissions(template, role):
    def listed(value):
        return value if isinstance(value, list) else [value]

    (policy,) = (policy for name, policy in resources(template, "AWS::IAM::Policy").items() if name.startswith(role))
    return {
        (action, json.dumps(resource))
        for statement in statements(policy)
        for action in listed(statement["Action"])
        for resource in listed(statement["Resource"])
    }


def add_archive(stack, queue, name="Pipeline"):
    DlqMonitor(stack, "Monitor", queue=queue, consumer_name=name, archive=ArchiveOptions(keep=days(90)))


def effective_settings(seed, *, unwraps):
    """Build the app that a seed describes. With ``unwraps``, pass most resources bare, and shuffle the calls."""
    app_choice = random.Random(seed)
    spelling = random.Random(f"spelling {seed}")
    stack = make_stack(bundling=False)
    payloads = PayloadBucket(stack, "Payloads", versioned=True, expiration=app_choice.choice([None, days(365)]))
    inbox = InboxTable(stack, "Inbox", time_to_live=app_choice.choice([None, days(400)]))
    results = DomainTable(stack, "Results").table
    queues = {
        name: MessageQueue(
            stack, f"Queue{name}", function_timeout=cdk.Duration.minutes(3), retention=days(app_choice.randint(2, 14))
        )
        for name in "AB"
    }
    pipelines = {}

    def passed(wrapper, attribute):
        return getattr(wrapper, attribute) if unwraps and spelling.random() < 0.7 else wrapper

    def pipeline(name):
        if name not in pipelines:
            parts = {"bucket": passed(payloads, "bucket"), "inbox": passed(inbox, "table")}
            pipelines[name] = make_pipeline(stack, name, queue=passed(queues[name], "queue"), **parts)
            pipelines[name].grant_worker(make_role(stack, f"Worker{name}"))
        return pipelines[name]

    optional_calls = [
        lambda: add_archive(stack, queues["B"], "B"),
        lambda: pipeline("B").subscribe(sns.Topic(stack, "Topic")),
        lambda: payloads.retain_for(passed(MessageQueue(stack, "Other", retention=days(14)), "queue")),
    ]
    calls = [
        lambda: pipeline("A").grant_worker(make_role(stack, "Second")),
        lambda: pipeline("A").grant_handler_table(results, ["delete"]),
        lambda: pipeline("B"),
        *app_choice.sample(optional_calls, app_choice.randint(0, 3)),
    ]
    if unwraps:
        spelling.shuffle(calls)
    for call in calls:
        call()
    template = Template.from_stack(stack)
    return {
        "payloads": payload_days(template, payloads),
        "rows": {name: row_days(made) for name, made in pipelines.items()},
        **{role: permissions(template, role) for role in ("WorkerA", "WorkerB", "Second")},
    }


@pytest.mark.parametrize("seed", range(effort(60, sample=6)))
def test_a_pipeline_gets_the_same_settings_from_library_constructs_as_from_their_cdk_resources(seed):
    expected = effective_settings(seed, unwraps=False)
    assert effective_settings(seed, unwraps=True) == expected
    assert expected["WorkerA"] == expected["Second"]
    assert "dynamodb:DeleteItem" in dict(expected["WorkerA"])
    assert "dynamodb:DeleteItem" not in dict(expected["WorkerB"])


def test_retention_is_preserved_when_a_pipeline_is_given_the_underlying_cdk_bucket_and_table():
    stack = make_stack(bundling=False)
    payloads = PayloadBucket(stack, "Payloads", expiration=days(365))
    inbox = InboxTable(stack, "Inbox", time_to_live=days(400))
    pipeline = make_pipeline(stack, bucket=payloads.bucket, inbox=inbox.table)
    assert (payload_days(Template.from_stack(stack), payloads), row_days(pipeline)) == (365, 400)


def test_retention_grows_when_a_dlq_archive_is_added_via_another_construct_for_the_same_queue():
    stack = make_stack(bundling=False)
    pipeline = make_pipeline(stack)
    add_archive(stack, MessageQueue(stack, "Wrapped", queue=pipeline.queue.queue))
    assert (payload_days(Template.from_stack(stack), pipeline.bucket), row_days(pipeline)) == (130, 130)


def subscribe_foreign(stack, bucket, **options):
    foreign = ForeignMessages(tenant_id="acme", event_type="Sent", buckets=[bucket], allow_unverified=True, **options)
    make_pipeline(stack, foreign=foreign).subscribe(sns.Topic(stack, "Topic"))


@pytest.mark.parametrize("unwraps", [False, True])
def test_a_subscription_extends_the_retention_of_an_extended_client_bucket(unwraps):
    stack = make_stack(bundling=False)
    bucket = ExtendedClientBucket(stack, "Extended")
    subscribe_foreign(stack, bucket.bucket if unwraps else bucket)
    assert payload_days(Template.from_stack(stack), bucket) == 113
    assert not warnings_of(stack, "payload-retention")


def test_a_pipeline_on_another_prefix_does_not_extend_the_retention_of_the_bucket():
    stack = make_stack(bundling=False)
    bucket = ExtendedClientBucket(stack, "Extended", prefix="offloaded/")
    bucket.retain_for(MessageQueue(stack, "Other"))
    subscribe_foreign(stack, bucket.bucket, prefix="exports/")
    assert payload_days(Template.from_stack(stack), bucket) == RETENTION_DAYS


def test_fifo_options_are_preserved_when_a_pipeline_is_given_the_underlying_cdk_queue():
    stack = make_stack(bundling=False)
    fifo = FifoOptions(on_poison="block")
    queue = MessageQueue(stack, "Queue", function_timeout=cdk.Duration.minutes(3), fifo=fifo)
    wrapped = make_pipeline(stack, queue=queue.queue)
    assert (wrapped.queue.fifo, wrapped.queue.dead_letter_queue) == (fifo, None)
    assert payload_days(Template.from_stack(stack), wrapped.bucket) == queue.retention_plan().days


def test_synthesis_fails_when_a_subscribed_bucket_expires_payloads_too_early():
    stack = make_stack(bundling=False)
    too_early = s3.LifecycleRule(expiration=days(RETENTION_DAYS - 1))
    subscribe_foreign(stack, s3.Bucket(stack, "Theirs", lifecycle_rules=[too_early]))
    with pytest.raises(RuntimeError, match=f"= {RETENTION_DAYS - 1} d: must be at least 113 d"):
        Template.from_stack(stack)


def test_extended_client_bucket_that_expires_too_soon_for_an_sns_subscriber_is_an_error():
    stack = make_stack(bundling=False)
    subscribe_foreign(stack, ExtendedClientBucket(stack, "Extended", expiration=days(60)))
    with pytest.raises(RuntimeError, match="expiration = 60 d: must be at least 113 d"):
        Template.from_stack(stack)


@pytest.mark.parametrize("kept", [RETENTION_DAYS, 112])
def test_lifecycle_rule_that_expires_payloads_too_soon_for_an_sns_subscriber_is_an_error(kept):
    stack = make_stack(bundling=False)
    subscribe_foreign(stack, s3.Bucket(stack, "Theirs", lifecycle_rules=[s3.LifecycleRule(expiration=days(kept))]))
    (error,) = errors_of(stack, "payload-retention")
    assert "at least 113 d" in error


def test_two_expirations_for_one_bucket_are_an_error():
    stack = make_stack(bundling=False)
    payloads = PayloadBucket(stack, "Payloads", expiration=days(365))
    PayloadBucket(stack, "Again", bucket=payloads.bucket, expiration=days(60))
    (error,) = errors_of(stack, "shared-retention")
    assert "365 d" in error


def test_pipelines_keep_their_own_retention_when_they_share_an_imported_inbox_table():
    stack = make_stack(bundling=False)
    table = dynamodb.Table.from_table_name(stack, "Table", "inbox")
    pipelines = [make_pipeline(stack, f"P{count}", inbox=table, retention=days(count)) for count in (4, 7)]
    assert list(map(row_days, pipelines)) == [RETENTION_DAYS, 45]


def test_stages_do_not_share_retention_for_tables_with_the_same_name():
    app = with_silent_alarms(cdk.App())
    first, second = (cdk.Stack(cdk.Stage(app, name), "Stack") for name in ("Production", "Development"))
    InboxTable(first, "Inbox", table=dynamodb.Table.from_table_name(first, "Kept", "inbox"), time_to_live=days(400))
    pipelines = [
        make_pipeline(stack, name, inbox=dynamodb.Table.from_table_name(stack, "Table", "inbox"))
        for stack, name in ((first, "A"), (second, "B"))
    ]
    assert list(map(row_days, pipelines)) == [400, RETENTION_DAYS]


def pipelines_on_an_imported_bucket(stack):
    """The reconciler knows only the first one."""
    pipelines = [
        make_pipeline(stack, name, bucket=s3.Bucket.from_bucket_name(stack, f"Bucket{name}", "payloads"))
        for name in ("Listed", "Forgotten")
    ]
    Reconciler(stack, "Reconciler", bucket=pipelines[0].bucket, consumers=pipelines[:1], keep_completed=days(7))
    return pipelines


def test_keep_completed_fails_synthesis_if_the_reconciler_omits_a_subscriber_of_the_same_topic():
    stack = make_stack(bundling=False)
    topic = sns.Topic(stack, "Topic")
    for pipeline in pipelines_on_an_imported_bucket(stack):
        pipeline.subscribe(topic)
    with pytest.raises(RuntimeError, match=r"keep_completed: .*Forgotten"):
        Template.from_stack(stack)


def test_synthesis_fails_when_a_reconciler_deletes_from_a_bucket_shared_with_an_unlisted_pipeline():
    stack = make_stack(bundling=False)
    pipelines_on_an_imported_bucket(stack)
    with pytest.raises(RuntimeError, match=r"keep_completed: .*Forgotten.* is not listed in consumers"):
        Template.from_stack(stack)


def test_a_pipeline_keeps_its_retention_when_another_uses_its_table():
    stack = make_stack(bundling=False)
    first = make_pipeline(stack)
    second = make_pipeline(stack, "Second", inbox=first.inbox.table, retention=days(7))
    assert (row_days(first), row_days(second)) == (RETENTION_DAYS, 45)


def test_a_table_grant_that_could_cause_a_stack_cycle_is_skipped_with_a_warning():
    stack = make_stack(bundling=False)
    workers = cdk.Stack(stack.node.root, "Workers")
    pipeline = make_pipeline(stack)
    for scope in (stack, workers):
        pipeline.grant_worker(make_role(scope, "Worker"))
    pipeline.grant_handler_table(DomainTable(workers, "Results").table, ["put"])
    (warning,) = warnings_of(stack, "handler-table")
    assert "Workers/Results" in warning


def test_the_bucket_construct_lists_the_queues_of_every_construct_that_wraps_its_bucket():
    stack = make_stack(bundling=False)
    first = make_pipeline(stack)
    second = make_pipeline(stack, "Second", bucket=first.bucket.bucket)
    assert first.bucket.queues == [first.queue, second.queue]
    plain = s3.Bucket(stack, "Plain")
    sharing = [make_pipeline(stack, name, bucket=plain) for name in "AB"]
    assert sharing[0].bucket.queues == [pipeline.queue for pipeline in sharing]


def test_a_table_imported_by_name_in_a_dependent_stack_warns_instead_of_causing_a_cycle():
    stack = make_stack(bundling=False)
    workers = cdk.Stack(stack.node.root, "Workers")
    pipeline = make_pipeline(stack)
    for scope in (stack, workers):
        pipeline.grant_worker(make_role(scope, "Worker"))
    name = DomainTable(workers, "Results").table.table_name
    pipeline.grant_handler_table(dynamodb.Table.from_table_name(workers, "Imported", name), ["put"])
    assert len(warnings_of(stack, "handler-table")) == 1


def test_a_subscriber_can_import_the_bucket_of_another():
    stack = make_stack(bundling=False)
    topic = sns.Topic(stack, "Topic")
    first = make_pipeline(stack, "First")
    first.subscribe(topic)
    imported = s3.Bucket.from_bucket_arn(stack, "Imported", first.bucket.bucket.bucket_arn)
    second = make_pipeline(stack, "Second", bucket=imported, retention=days(14))
    second.subscribe(topic)
    assert first.bucket.retention_plan().source == 14 * DAY_SECONDS
