"""A ``dead_letter_retention`` of more than 14 days creates an archive."""

import pytest
from aws_cdk import Duration
from aws_cdk import aws_kms as kms
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sqs as sqs
from aws_cdk.assertions import Template

from claim_check.settings import DeadLetterSettings
from claim_check_cdk import (
    AccessLogBucket,
    AlarmTopic,
    ArchiveOptions,
    ClaimCheckPipeline,
    DlqMonitor,
    FifoOptions,
    InvalidSettingsError,
    MessageQueue,
    RetentionTerms,
    S3Ingest,
)
from tests.support.retention import RETENTION_DAYS
from tests.support.templates import (
    HANDLER,
    PACKAGE,
    findings,
    imported_queue,
    make_stack,
    resources,
    without_function,
)

MONTH = Duration.days(30)


def settings_of(monitor, template):
    logical_id = monitor.function.stack.get_logical_id(monitor.function.node.default_child)
    variables = resources(template, "AWS::Lambda::Function")[logical_id]["Environment"]["Variables"]
    return lambda field: variables[DeadLetterSettings.variable(field)]


def hardened(stack):
    return {
        "dead_letter_retention": MONTH,
        "encryption_key": kms.Key(stack, "Key", enable_key_rotation=True),
        "access_logs_bucket": AccessLogBucket(stack, "Logs").bucket,
        "alarm_topic": AlarmTopic(stack, "Alarms").topic,
    }


def test_the_archive_has_the_key_topic_and_names_of_its_pipeline_and_passes_cdk_nag():
    stack = make_stack(bundling=False)
    options = hardened(stack)
    first = ClaimCheckPipeline(stack, "Orders", consumer_name="orders", **options)
    ClaimCheckPipeline(stack, "Audit", bucket=first.bucket, **options)  # Its access logs are for the archive.
    template = Template.from_stack(stack)

    setting = settings_of(first.dlq_monitor, template)
    assert (setting("consumer"), setting("service")) == ("orders", first.service)
    assert int(setting("archive_keep_seconds")) == MONTH.to_seconds()
    assert int(setting("dlq_retention_seconds")) == Duration.days(14).to_seconds()
    assert first.dlq_monitor.archive_bucket.encryption_key.key_arn == options["encryption_key"].key_arn
    alarms = [one for name, one in resources(template, "AWS::CloudWatch::Alarm").items() if "DlqMonitor" in name]
    assert {str(one["AlarmActions"]) for one in alarms} == {str([stack.resolve(options["alarm_topic"].topic_arn)])}
    assert findings(stack) == []


def test_an_ingest_creates_the_archive_too():
    stack = make_stack(bundling=False)
    options = hardened(stack)
    bucket = s3.Bucket.from_bucket_name(stack, "Files", "files")
    code = {"apply_put": HANDLER, "apply_delete": HANDLER, "handler_package": PACKAGE}
    ingest = S3Ingest(stack, "Ingest", bucket=bucket, manage_notifications=False, **code, **options)
    assert settings_of(ingest.dlq_monitor, Template.from_stack(stack))("service") == ingest.service
    assert ingest.queue.retention_plan().archive >= MONTH.to_seconds()
    assert findings(stack) == []


@pytest.mark.parametrize("hours, days", [(14 * 24, RETENTION_DAYS), (14 * 24 + 1, 55), (30 * 24, 70)])
def test_payloads_and_inbox_rows_outlast_the_archive(hours, days):
    stack = make_stack(bare=True)
    made = without_function(stack, dead_letter_retention=Duration.hours(hours))
    template = Template.from_stack(stack)
    assert (made.dlq_monitor is None) == (days == RETENTION_DAYS)
    assert made.bucket.retention_plan().days == days
    assert int(stack.resolve(made.inbox.ttl_text)) == Duration.days(days).to_seconds()
    assert resources(template, "AWS::CloudWatch::Alarm") == {}  # The pipeline has alarms=False.


def test_the_archive_is_retained_if_the_period_is_lowered_later():
    stack = make_stack(bare=True)
    without_function(stack, dead_letter_retention=MONTH)
    buckets = Template.from_stack(stack).find_resources("AWS::S3::Bucket")
    assert [one["DeletionPolicy"] for name, one in buckets.items() if "DlqMonitor" in name] == ["RetainExceptOnCreate"]


def test_a_queue_without_a_dlq_of_this_app_is_rejected():
    stack = make_stack(bare=True)
    with pytest.raises(InvalidSettingsError, match=r"dead_letter_retention = 30 d: .*imported DLQ.*add a DlqMonitor"):
        without_function(stack, dead_letter_retention=MONTH, dead_letter_queue=imported_queue(stack))
    with pytest.raises(InvalidSettingsError, match="dead_letter_retention = 30 d: needs a DLQ"):
        without_function(make_stack(bare=True), dead_letter_retention=MONTH, fifo=FifoOptions(on_poison="block"))


def test_an_archive_that_would_outlast_its_payloads_is_rejected():
    with pytest.raises(InvalidSettingsError, match="redrive_rounds = 0: must be at least 1"):
        without_function(
            make_stack(bare=True),
            dead_letter_retention=MONTH,
            retention_terms=RetentionTerms(redrive_rounds=0),
        )


def test_pipelines_that_share_a_dlq_share_one_archive():
    stack = make_stack(bare=True)
    dlq = sqs.Queue(stack, "Shared", retention_period=Duration.days(14))
    without_function(stack, "First", dead_letter_queue=dlq, dead_letter_retention=MONTH)
    assert without_function(stack, "Second", dead_letter_queue=dlq).bucket.retention_plan().days == 70
    with pytest.raises(InvalidSettingsError, match="pass dead_letter_retention to only one"):
        without_function(stack, "Third", dead_letter_queue=dlq, dead_letter_retention=MONTH)


@pytest.mark.parametrize("order", [1, -1])
def test_beside_a_monitor_the_error_says_to_keep_that_monitor(order):
    stack = make_stack(bare=True)
    queue = MessageQueue(stack, "Queue", function_timeout=Duration.minutes(3))
    first, second = [
        lambda: without_function(stack, queue=queue, dead_letter_retention=MONTH),
        lambda: DlqMonitor(stack, "Monitor", queue=queue, consumer_name="Tested", archive=ArchiveOptions()),
    ][::order]
    first()
    with pytest.raises(InvalidSettingsError, match="keep that monitor, because removing it orphans its archive"):
        second()
