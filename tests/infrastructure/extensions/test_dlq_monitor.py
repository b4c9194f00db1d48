"""`DlqMonitor` has the right permissions, schedule, retention, and alarms, with and without an archive."""

from collections.abc import Mapping
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sqs as sqs
from aws_cdk.assertions import Annotations, Match, Template

from claim_check_cdk import (
    AccessLogBucket,
    ArchiveOptions,
    ClaimCheckPipeline,
    DlqMonitor,
    FifoOptions,
    InboxTable,
    InvalidSettingsError,
    MessageQueue,
    PayloadBucket,
    RetentionTerms,
    UploadApi,
)
from tests.support.retention import RETENTION_DAYS
from tests.support.templates import (
    errors_of,
    findings,
    imported_queue,
    make_stack,
    only,
    policy_of,
    resources,
    statements,
    without_function,
)

HOUR, DAY = 3600, 86_400
ARCHIVED = "/messages/*"


class Parts:
    """A monitor with an archive, and its queue, bucket, and inbox."""

    def __init__(
        self,
        stack: cdk.Stack | None = None,
        *,
        queue: Mapping[str, Any] | None = None,
        archive: ArchiveOptions | None = None,
        **options: Any,
    ) -> None:
        self.stack = stack or make_stack()
        self.queue = MessageQueue(self.stack, "Queue", **(queue or {}))
        self.payloads = PayloadBucket(self.stack, "Payloads")
        self.inbox = InboxTable(self.stack, "Inbox")
        for keeper in (self.payloads, self.inbox):
            keeper.retain_for(self.queue)
        known = {"queue": self.queue, "inbox": self.inbox, "consumer_name": "documents"}
        archive = archive or ArchiveOptions()
        self.monitor = DlqMonitor(self.stack, "Archive", **{**known, "archive": archive, **options})


class Sample(Parts):
    """A monitor with default settings, and an operator's role."""

    def __init__(self) -> None:
        stack = make_stack()
        super().__init__(stack, archive=ArchiveOptions(access_logs_bucket=AccessLogBucket(stack, "Logs").bucket))
        self.operator = iam.Role(self.stack, "Operator", assumed_by=iam.ServicePrincipal("ec2.amazonaws.com"))
        self.monitor.grant_operator(self.operator)
        self.findings = [one for one in findings(self.stack) if one[1].startswith("Stack/Archive")]
        self.template = Template.from_stack(self.stack)


@pytest.fixture(scope="module")
def sample() -> Sample:
    return Sample()


def function_of(template: Template) -> Mapping[str, Any]:
    (found,) = (
        one
        for one in resources(template, "AWS::Lambda::Function").values()
        if one["Handler"] == "claim_check.handlers.dead_letters"
    )
    return found


def variables_of(template: Template) -> Mapping[str, Any]:
    found: Mapping[str, Any] = function_of(template)["Environment"]["Variables"]
    return found


def bucket_of(template: Template, name: str = "Archive") -> Mapping[str, Any]:
    """The bucket whose logical id begins so."""
    (found,) = (
        one for logical_id, one in resources(template, "AWS::S3::Bucket").items() if logical_id.startswith(name)
    )
    return found


def rules_of(bucket: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    found: list[Mapping[str, Any]] = bucket["LifecycleConfiguration"]["Rules"]
    return found


# --- What is made ---------------------------------------------------------------------------------------------------


def test_the_archive_bucket_is_private_encrypted_write_once_and_tls_only(sample: Sample) -> None:
    bucket = bucket_of(sample.template)
    assert set(bucket["PublicAccessBlockConfiguration"].values()) == {True}
    assert bucket["BucketEncryption"]
    assert bucket["OwnershipControls"]["Rules"] == [{"ObjectOwnership": "BucketOwnerEnforced"}]
    (policy,) = (
        one
        for one in resources(sample.template, "AWS::S3::BucketPolicy").values()
        if str(one["Bucket"]).startswith("{'Ref': 'Archive")
    )
    denied = {str(one.get("Sid", one["Condition"])): one["Effect"] for one in statements(policy)}
    assert set(denied.values()) == {"Deny"}
    assert "RefuseUnconditionalWrites" in denied
    assert any("SecureTransport" in name for name in denied)


def test_archived_messages_expire_after_30_days_by_default(sample: Sample) -> None:
    rules = [rule for rule in rules_of(bucket_of(sample.template)) if "ExpirationInDays" in rule]
    assert [rule["ExpirationInDays"] for rule in rules] == [30, 30]
    assert [rule["Prefix"]["Fn::Join"][1][::2] for rule in rules] == [["messages/", "/"], ["letters/", "/"]]


def test_the_function_environment_has_the_monitors_settings(sample: Sample) -> None:
    variables = variables_of(sample.template)
    assert variables["CLAIM_CHECK_CONSUMER"] == "documents"
    assert variables["CLAIM_CHECK_ARCHIVE_AFTER_SECONDS"] == str(12 * DAY)
    assert variables["CLAIM_CHECK_STUCK_AFTER_SECONDS"] == str(HOUR)
    assert {
        "CLAIM_CHECK_DLQ_URL",
        "CLAIM_CHECK_ARCHIVE_BUCKET",
        "CLAIM_CHECK_INBOX_TABLE",
        "CLAIM_CHECK_INBOX_TTL_SECONDS",
    } <= variables.keys()
    # By those two a function is known as one of the pipeline's own.
    assert not {"CLAIM_CHECK_BUCKET", "CLAIM_CHECK_QUEUE_URL"} & variables.keys()


def test_the_function_role_has_exactly_the_expected_permissions(sample: Sample) -> None:
    found = policy_of(sample.template, "ArchiveSamplerFunctionRole")
    actions = [one["Action"] for one in found]
    assert actions == [
        "sqs:SendMessage",
        ["sqs:ChangeMessageVisibility", "sqs:DeleteMessage", "sqs:ReceiveMessage"],
        "dynamodb:Query",
        ["s3:GetObject", "s3:PutObject"],
        "s3:ListBucket",
        "s3:GetEncryptionConfiguration",
    ]
    assert str(found[2]["Resource"]).endswith("'/index/open']]}")
    assert found[3]["Resource"]["Fn::Join"][1][1] == ARCHIVED
    assert found[4]["Condition"] == {"StringLike": {"s3:prefix": ["messages/*"]}}
    assert "Undelivered" in str(found[0]["Resource"])
    assert "DeadLetterQueue" in str(found[1]["Resource"])


def test_grant_operator_allows_only_listing_reading_and_deleting_archived_messages(sample: Sample) -> None:
    letters, listing = policy_of(sample.template, "OperatorDefaultPolicy")
    assert listing["Action"] == "s3:ListBucket"
    assert listing["Condition"] == {"StringLike": {"s3:prefix": ["messages/*", "letters/*"]}}
    assert letters["Action"] == ["s3:DeleteObject", "s3:GetObject"]
    assert {resource["Fn::Join"][1][1] for resource in letters["Resource"]} == {ARCHIVED, "/letters/*"}


def test_the_schedule_runs_hourly_and_sends_failed_runs_to_the_undelivered_queue(sample: Sample) -> None:
    rule = only(sample.template, "AWS::Events::Rule")
    assert rule["ScheduleExpression"] == "rate(1 hour)"
    (target,) = rule["Targets"]
    assert "Undelivered" in str(target["DeadLetterConfig"])
    assert "Undelivered" in str(function_of(sample.template)["DeadLetterConfig"])


def test_cdk_nag_finds_nothing(sample: Sample) -> None:
    assert sample.findings == []


def test_the_bucket_queue_and_log_group_are_retained_on_removal(sample: Sample) -> None:
    kinds = ("AWS::S3::Bucket", "AWS::SQS::Queue", "AWS::Logs::LogGroup")
    for kind in kinds:
        for logical_id, one in sample.template.find_resources(kind).items():
            if logical_id.startswith("Archive"):
                assert one["DeletionPolicy"] == "RetainExceptOnCreate", logical_id


def test_the_function_can_use_the_archive_and_dlq_customer_managed_keys() -> None:
    stack = make_stack()
    Parts(stack, encryption_key=kms.Key(stack, "Key"), queue={"encryption_key": kms.Key(stack, "QueueKey")})
    template = Template.from_stack(stack)
    encryption = bucket_of(template)["BucketEncryption"]["ServerSideEncryptionConfiguration"][0]
    assert encryption["ServerSideEncryptionByDefault"]["SSEAlgorithm"] == "aws:kms"
    found = policy_of(template, "ArchiveSamplerFunctionRole")
    keys = {str(one["Resource"]["Fn::GetAtt"][0])[:8]: one["Action"] for one in found if "kms:" in str(one["Action"])}
    assert keys.pop("QueueKey") == "kms:Decrypt"
    (letters,) = keys.values()
    assert {"kms:Decrypt", "kms:GenerateDataKey"} <= set(letters)
    conditions = [
        statement["Condition"]
        for key in resources(template, "AWS::KMS::Key").values()
        for statement in key["KeyPolicy"]["Statement"]
        if statement["Principal"] == {"Service": "events.amazonaws.com"}
    ]
    assert conditions == [{"StringEquals": {"aws:SourceAccount": {"Ref": "AWS::AccountId"}}}]  # all that it passes


def test_the_archive_bucket_writes_access_logs_under_the_default_prefix(sample: Sample) -> None:
    assert bucket_of(sample.template)["LoggingConfiguration"]["LogFilePrefix"] == "dlq-archive/"


@pytest.mark.slow
def test_two_archives_share_a_bucket_each_with_its_own_rule() -> None:
    stack = make_stack()
    shared = s3.Bucket(stack, "Shared")
    for name, keep in (("A", 10), ("B", 60)):
        queue = MessageQueue(stack, f"{name}Queue")
        archive = ArchiveOptions(bucket=shared, keep=cdk.Duration.days(keep))
        DlqMonitor(stack, f"{name}Archive", queue=queue, consumer_name=name, archive=archive)
    rules = rules_of(bucket_of(Template.from_stack(stack), "Shared"))
    assert [rule["ExpirationInDays"] for rule in rules] == [10, 10, 60, 60]
    assert len({str(rule["Prefix"]) for rule in rules}) == len({rule["Id"] for rule in rules}) == 4


@pytest.mark.parametrize("has_advised_rule", [False, True])
def test_an_archive_bucket_in_a_shared_stack_needs_a_rule_from_its_owner(has_advised_rule):
    shared = make_stack(bundling=False)
    bucket = s3.Bucket(shared, "Shared", encryption_key=kms.Key(shared, "Key"))
    if has_advised_rule:
        bucket.add_lifecycle_rule(prefix="messages/", expiration=cdk.Duration.days(30))
    Parts(cdk.Stack(shared.node.root, "Service"), archive=ArchiveOptions(bucket=bucket))
    assert len(errors_of(shared, "archive-retention")) == (0 if has_advised_rule else 1)


def test_an_archive_bucket_in_a_shared_stack_gets_rules_for_a_named_dlq():
    shared = make_stack(bundling=False)
    stack = cdk.Stack(shared.node.root, "Service")
    dlq = sqs.Queue(stack, "Dlq", queue_name="failed")
    Parts(stack, queue={"dead_letter_queue": dlq}, archive=ArchiveOptions(bucket=s3.Bucket(shared, "Shared")))
    rules = rules_of(bucket_of(Template.from_stack(shared), "Shared"))
    assert [rule["Prefix"] for rule in rules] == ["messages/failed/", "letters/failed/"]


@pytest.mark.slow
def test_an_archive_bucket_in_another_stack_gets_rules_if_they_cause_no_cycle():
    stack = make_stack(bundling=False)
    nested = cdk.NestedStack(stack, "Nested")
    Parts(stack, archive=ArchiveOptions(bucket=s3.Bucket(nested, "Shared")))
    archive = ArchiveOptions(bucket=s3.Bucket(stack, "Shared"))
    monitoring = cdk.Stack(stack.node.root, "Monitoring")
    DlqMonitor(monitoring, "Monitor", queue=MessageQueue(stack, "Other"), consumer_name="other", archive=archive)
    assert [len(rules_of(bucket_of(Template.from_stack(one), "Shared"))) for one in (stack, nested)] == [2, 2]


@pytest.mark.slow
def test_an_imported_archive_bucket_gets_a_warning_about_its_lifecycle_rules() -> None:
    stack = make_stack()
    Parts(stack, archive=ArchiveOptions(bucket=s3.Bucket.from_bucket_name(stack, "Theirs", "their-letters")))
    Annotations.from_stack(stack).has_warning(
        "*", Match.string_like_regexp(".*must expire messages/ and letters/ after 30 d.* messages/NAME/.*")
    )


# --- Retention ------------------------------------------------------------------------------------------------------


def test_archiving_dead_letters_extends_the_retention_of_payloads_and_inbox_rows(sample: Sample) -> None:
    plan = sample.queue.retention_plan()
    assert (plan.archive, plan.triage) == (31 * DAY, DAY)
    without = make_stack()
    assert plan.seconds - MessageQueue(without, "Queue").retention_plan().seconds == 31 * DAY
    (payloads,) = (rule for rule in rules_of(bucket_of(sample.template, "Payloads")) if rule["Id"] == "expire-payloads")
    assert payloads["ExpirationInDays"] == plan.days
    assert variables_of(sample.template)["CLAIM_CHECK_INBOX_TTL_SECONDS"] == str(plan.days * DAY)


def test_allowing_a_second_redrive_adds_another_archive_period_to_the_payload_retention() -> None:
    parts = Parts()
    one = parts.queue.retention_plan()
    two = parts.queue.retention_plan(RetentionTerms(redrive_rounds=2))
    assert two.seconds - one.seconds == one.pass_seconds + 31 * DAY


@pytest.mark.slow
def test_adding_an_archive_extends_payload_retention_that_an_upload_api_already_extended() -> None:
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Pipeline", handler="claim_check.handlers:consumer")
    UploadApi(stack, "Uploads", pipeline=pipeline)
    assert isinstance(pipeline.bucket, PayloadBucket)
    before = pipeline.bucket.retention_plan()
    DlqMonitor(
        stack,
        "Archive",
        queue=pipeline.queue,
        inbox=pipeline.inbox,
        consumer_name="documents",
        archive=ArchiveOptions(keep=cdk.Duration.days(60)),
    )
    after = pipeline.bucket.retention_plan()
    assert before is not None
    assert after is not None
    assert after.before_send == before.before_send > DAY
    assert after.seconds - before.seconds == 61 * DAY


@pytest.mark.parametrize("kind, argument", [(PayloadBucket, "expiration"), (InboxTable, "time_to_live")])
def test_a_retention_too_short_for_the_archive_fails_synthesis_and_shows_the_calculation(
    kind: Any, argument: str
) -> None:
    stack = make_stack()
    queue = MessageQueue(stack, "Queue")
    keeper = kind(stack, "Keeper", **{argument: cdk.Duration.days(40)})
    keeper.retain_for(queue)
    assert keeper.node.validate() == []
    DlqMonitor(stack, "Archive", queue=queue, consumer_name="documents", archive=ArchiveOptions())
    (refusal,) = keeper.node.validate()
    assert f"{argument} = 40 d: must be at least 70 d" in refusal
    assert "archive               31 d" in refusal


# --- Alarms ---------------------------------------------------------------------------------------------------------


def test_the_alarm_for_unarchived_dead_letters_fires_a_day_before_sqs_would_delete_them(sample: Sample) -> None:
    alarms = resources(sample.template, "AWS::CloudWatch::Alarm")
    (behind,) = (alarm for name, alarm in alarms.items() if "ArchiveFailed" in name)
    assert (
        behind["Metrics"][0]["Expression"] == f"(failed > 0) * (oldest >= {12 * DAY + 3600}) + (oldest >= {13 * DAY})"
    )
    assert sorted(sample.monitor.alarms) == [
        "ArchiveFailed",
        "ArchiveNotRunning",
        "DeadLetterRetention",
        "JobFailing",
        "StuckWork",
    ]


def test_the_retention_alarm_fires_three_days_before_a_redrive_becomes_impossible(sample: Sample) -> None:
    """A redrive needs the retention of queue and dead-letter queue."""
    alarms = {one.get("MetricName"): one for one in resources(sample.template, "AWS::CloudWatch::Alarm").values()}
    assert alarms["DeadLetterRetentionLeftDays"]["Threshold"] == 4 + 14 + 3


def test_an_alarm_fires_if_the_archiver_has_not_finished_polling_the_dlq_for_three_hours(sample: Sample) -> None:
    """Each run ends with an empty receive. A queue that was just made has no data for the periods before."""
    alarms = resources(sample.template, "AWS::CloudWatch::Alarm").values()
    (silent,) = [one for one in alarms if one.get("MetricName") == "NumberOfEmptyReceives"]
    assert (silent["ComparisonOperator"], silent["Threshold"]) == ("LessThanOrEqualToThreshold", 0)
    assert (silent["DatapointsToAlarm"], silent["EvaluationPeriods"], silent["Period"]) == (3, 3, 3600)
    assert silent["TreatMissingData"] == "notBreaching"
    (queue,) = [one["Value"]["Fn::GetAtt"][0] for one in silent["Dimensions"]]
    assert "DeadLetterQueue" in queue


# --- The sampler alone ----------------------------------------------------------------------------------------------


def test_a_monitor_without_an_archive_cannot_delete_messages_or_write_to_s3() -> None:
    stack = make_stack()
    DlqMonitor(stack, "Sampler", queue=MessageQueue(stack, "Queue"), consumer_name="documents")
    assert [one for one in findings(stack) if one[1].startswith("Stack/Sampler")] == []
    template = Template.from_stack(stack)
    assert [one["Action"] for one in policy_of(template, "SamplerFunctionRole")] == [
        "sqs:SendMessage",
        ["sqs:ChangeMessageVisibility", "sqs:ReceiveMessage"],
    ]
    assert "CLAIM_CHECK_ARCHIVE_BUCKET" not in variables_of(template)


def test_a_dlq_monitor_without_an_archive_is_granted_use_of_its_encryption_key() -> None:
    """Lambda sends a run that failed to the end under the function's own role: without the key it would be dropped."""
    stack = make_stack()
    queue, key = MessageQueue(stack, "Queue"), kms.Key(stack, "Key")
    DlqMonitor(stack, "Sampler", queue=queue, consumer_name="documents", encryption_key=key)
    (found,) = [
        one
        for one in policy_of(Template.from_stack(stack), "SamplerFunctionRole")
        if one["Resource"] == stack.resolve(key.key_arn)
    ]
    assert found["Action"] == ["kms:Decrypt", "kms:GenerateDataKey"]


def test_the_monitor_reads_the_inbox_instead_of_a_dlq_when_poison_messages_block_a_fifo_queue() -> None:
    stack = make_stack()
    queue = MessageQueue(stack, "Queue", fifo=FifoOptions(on_poison="block"))
    inbox = InboxTable(stack, "Inbox")
    inbox.retain_for(queue)
    made = DlqMonitor(stack, "Sampler", queue=queue, inbox=inbox, consumer_name="wallet")
    template = Template.from_stack(stack)
    assert [one["Action"] for one in policy_of(template, "SamplerFunctionRole")] == [
        "sqs:SendMessage",
        "dynamodb:Query",
    ]
    assert "CLAIM_CHECK_DLQ_URL" not in variables_of(template)
    assert {"StuckWork"} == {"StuckWork", "DeadLetterRetention"} & made.alarms.keys()


@pytest.mark.slow
def test_a_monitor_fails_only_if_its_inbox_is_certainly_not_its_consumers():
    stack = make_stack(bundling=False)
    right, wrong, unknown = (without_function(stack, name) for name in ("Right", "Wrong", "Unknown"))
    table = dynamodb.Table.from_table_name(stack, "Table", cdk.Fn.import_value("inbox"))
    imported = InboxTable(stack, "Imported", table=table, time_to_live=cdk.Duration.days(RETENTION_DAYS))
    for pipeline, inbox in ((right, right.inbox), (wrong, right.inbox), (unknown, imported)):
        DlqMonitor(pipeline, "Monitor", queue=pipeline.queue, inbox=inbox, consumer_name=pipeline.consumer_name)
    (error,) = errors_of(stack, "monitored-consumer")
    assert "'Stack/Wrong'" in error


# --- Refusals -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "options, words",
    [
        (
            {"archive": ArchiveOptions(margin=cdk.Duration.days(14))},
            "archive.margin = 14 d: must be long enough for 4 runs, one every 1 h, and shorter than the DLQ's",
        ),
        ({"archive": ArchiveOptions(margin=cdk.Duration.hours(3))}, "archive.margin = 3 h: must be long enough"),
        ({"every": cdk.Duration.minutes(1)}, "every = 60 s: must be from 900 to 43200 s"),
    ],
    ids=["no time at all", "few runs", "too often"],
)
def test_invalid_settings_are_rejected(options: dict[str, Any], words: str) -> None:
    with pytest.raises(InvalidSettingsError) as refused:
        Parts(**options)
    assert words in str(refused.value)


def test_a_dlq_archive_is_rejected_when_the_fifo_queue_has_no_dlq() -> None:
    with pytest.raises(InvalidSettingsError, match="archive = given: needs a dead-letter queue"):
        Parts(queue={"fifo": FifoOptions(on_poison="block")})


def test_a_monitor_with_neither_a_dlq_nor_an_inbox_is_rejected() -> None:
    stack = make_stack()
    queue = MessageQueue(stack, "Queue", fifo=FifoOptions(on_poison="block"))
    with pytest.raises(InvalidSettingsError, match="the queue has no DLQ to sample"):
        DlqMonitor(stack, "Sampler", queue=queue, consumer_name="wallet")


def test_messages_in_an_imported_dlq_are_archived_a_day_before_the_declared_retention_ends() -> None:
    stack = make_stack(env=cdk.Environment(account="111122223333", region="eu-west-1"))
    queue = {"dead_letter_queue": imported_queue(stack), "dead_letter_retention": cdk.Duration.days(7)}
    parts = Parts(stack, queue=queue)
    assert parts.monitor.archive_after is not None
    assert parts.monitor.archive_after.to_days() == 6


@pytest.mark.slow
@pytest.mark.parametrize(
    "days, margin, count",
    [({}, 2, 1), ({"dead_letter_retention": 14}, 2, 0), ({"retention": 14}, 2, 0), ({}, 11, 0)],
    ids=str,
)
def test_an_archive_fails_if_an_imported_dlq_may_delete_messages_first(days, margin, count):
    stack = make_stack(bundling=False)
    queue = {name: cdk.Duration.days(number) for name, number in days.items()}
    archive = ArchiveOptions(margin=cdk.Duration.days(margin))
    Parts(stack, queue={"dead_letter_queue": imported_queue(stack), **queue}, archive=archive)
    assert len(errors_of(stack, "archive-imported-dlq")) == count


@pytest.mark.parametrize("days, count", [(4, 1), (14, 0)])
def test_an_archive_recognizes_an_import_of_the_apps_own_dlq(days, count):
    stack = make_stack(bundling=False)
    dlq = sqs.Queue(stack, "Dlq", retention_period=cdk.Duration.days(days))
    Parts(stack, queue={"dead_letter_queue": sqs.Queue.from_queue_arn(stack, "Imported", dlq.queue_arn)})
    assert len(errors_of(stack, "archive-imported-dlq")) == count


@pytest.mark.slow
def test_an_archive_accepts_the_dlq_retention_that_the_wrapped_queue_states():
    stack = make_stack(bundling=False)
    stated = cdk.Duration.days(14)
    wrapped = MessageQueue(stack, "Wrapped", dead_letter_queue=imported_queue(stack), dead_letter_retention=stated)
    Parts(stack, queue={"queue": wrapped.queue})
    assert errors_of(stack, "archive-imported-dlq") == []


@pytest.mark.slow
def test_the_archive_of_a_shared_dlq_counts_for_all_of_its_queues():
    stack = make_stack(bundling=False)
    dlq = sqs.Queue(stack, "Dlq", retention_period=cdk.Duration.days(14))
    Parts(stack, queue={"dead_letter_queue": dlq})
    other = MessageQueue(stack, "Other", dead_letter_queue=dlq)
    plain = sqs.Queue(stack, "Plain", dead_letter_queue=sqs.DeadLetterQueue(queue=dlq, max_receive_count=5))
    for queue, days in ((other, 70), (plain, 70), (MessageQueue(stack, "Unrelated"), RETENTION_DAYS)):
        bucket = PayloadBucket(stack, f"{queue.node.id}Payloads")
        bucket.retain_for(queue)
        assert bucket.retention_plan().days == days
    PayloadBucket(stack, "Stated", expiration=cdk.Duration.days(40)).retain_for(other)
    with pytest.raises(RuntimeError, match="expiration = 40 d: must be at least 70 d"):
        stack.node.root.synth()


def test_monitors_of_namesakes_in_other_stacks_have_their_own_metrics():
    stack = make_stack(bare=True)
    services = [
        DlqMonitor(
            stack, name, queue=without_function(make_stack(name, app=stack.node.root)).queue, consumer_name="Tested"
        ).service
        for name in ("Orders", "Invoices")
    ]
    assert services == ["Stack/Tested", "Stack/Invoices"]
