"""Synthesis checks a function's settings with the library's own parser, and its resources against AWS's limits."""

import aws_cdk as cdk
import pytest
from aws_cdk import aws_iam as iam
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sqs as sqs
from aws_cdk.assertions import Annotations, Match, Template
from constructs import Construct

from claim_check import handlers
from claim_check.spec.limits import MIB
from claim_check_cdk import (
    PYTHON_RUNTIME,
    ClaimCheckPipeline,
    DlqMonitor,
    FifoOptions,
    InvalidSettingsError,
    MessageQueue,
    Outbox,
    PayloadBucket,
    RetentionTerms,
    S3Ingest,
)
from claim_check_cdk.base.durations import DAY, HOUR
from claim_check_cdk.functions import claim_check_function, function_asset
from tests.support.templates import PROJECT, errors_of, imported_queue, make_stack, resources

pytestmark = pytest.mark.slow

HANDLER = "claim_check.handlers:consumer"


def pipeline(stack, **options):
    return ClaimCheckPipeline(stack, "Pipeline", alarms=False, **options)


def names(prefix, count):
    return [f"{prefix}{number}" for number in range(count)]


def test_every_lambda_entry_point_has_a_settings_class_to_check():
    assert set(claim_check_function._SETTINGS_OF_ENTRY_POINTS) == {
        f"claim_check.handlers.{name}" for name in handlers._SETUPS
    }


@pytest.mark.parametrize(
    "make, variable",
    [
        (
            lambda stack: Outbox(stack, "O", destinations={"a": pipeline(stack)}, max_attempts=0),
            "CLAIM_CHECK_OUTBOX_MAX_ATTEMPTS = '0'",
        ),
        (
            lambda stack: S3Ingest(stack, "I", apply_put=HANDLER, apply_delete=HANDLER, reconcile_rate=0),
            "CLAIM_CHECK_INGEST_RATE = '0'",
        ),
        (
            lambda stack: pipeline(stack, handler=HANDLER, handler_environment={"CLAIM_CHECK_OUTBOX_NAME": "orders"}),
            "CLAIM_CHECK_OUTBOX_TABLE is not set",
        ),
    ],
    ids=["outbox", "ingest", "handler"],
)
def test_settings_that_the_runtime_would_reject_fail_synthesis(make, variable):
    stack = make_stack()
    make(stack)
    with pytest.raises(RuntimeError, match=f"would not start: {variable}"):
        Template.from_stack(stack)


def test_variables_added_after_add_consumer_are_validated_at_synthesis():
    stack = make_stack()
    function = lambda_.Function(
        stack,
        "Function",
        code=lambda_.Code.from_inline("handler = None"),
        handler="index.handler",
        runtime=PYTHON_RUNTIME,
        timeout=cdk.Duration.minutes(3),
        memory_size=512,
    )
    pipeline(stack).add_consumer(function)
    function.add_environment("CLAIM_CHECK_TRACEBACKS", "yes")
    with pytest.raises(RuntimeError, match="CLAIM_CHECK_TRACEBACKS = 'yes': must be true or false"):
        Template.from_stack(stack)


def test_an_environment_over_lambdas_size_limit_fails_synthesis():
    stack = make_stack()
    pipeline(stack, handler=HANDLER, payload_access="none", tenants=names("tenant-", 400))
    with pytest.raises(RuntimeError, match=r"Lambda allows 4096\. The largest is CLAIM_CHECK_TENANTS"):
        Template.from_stack(stack)


def pipeline_with(tenants, event_types):
    stack = make_stack()
    accepted = dict.fromkeys(names("Type", event_types), (1,))
    pipeline(stack, handler=HANDLER, tenants=names("tenant", tenants), event_types=accepted)
    return stack


def test_a_policy_over_iams_size_limit_fails_synthesis():
    assert resources(Template.from_stack(pipeline_with(10, 4)), "AWS::IAM::Policy")
    with pytest.raises(RuntimeError, match=r"IAM allows \d+.*tenants and event_types"):
        Template.from_stack(pipeline_with(20, 10))


def test_a_publisher_policy_over_iams_size_limit_fails_synthesis():
    stack = make_stack()
    role = iam.Role(stack, "Publisher", assumed_by=iam.AccountRootPrincipal())
    pipeline(stack).grant_publish(role, tenants=names("tenant", 200))
    with pytest.raises(RuntimeError, match=r"Stack/Publisher.*IAM allows"):
        Template.from_stack(stack)


@pytest.fixture
def small_limit(monkeypatch):
    """The library alone is then too large."""
    monkeypatch.setattr(function_asset, "LAMBDA_MAX_CODE_BYTES", MIB)
    return {"handler": HANDLER, "handler_package": PROJECT / "docs" / "examples" / "first_pipeline" / "invoices"}


def test_an_asset_over_lambdas_size_limit_is_rejected(small_limit):
    with pytest.raises(InvalidSettingsError, match=r"handler_package = \d+ MiB.*at most 1 MiB.*container image"):
        pipeline(make_stack(), **small_limit)


def test_an_oversized_asset_is_only_a_warning_for_the_emulator(small_limit):
    stack = make_stack(context={"claim-check:local": "true"})
    pipeline(stack, **small_limit)
    Annotations.from_stack(stack).has_warning("*", Match.string_like_regexp("Lambda rejects the function"))


@pytest.mark.parametrize("memory, warnings", [(3008, 0), (3009, 1)])
def test_memory_above_the_quota_for_new_accounts_is_a_warning(memory, warnings):
    stack = make_stack()
    pipeline(stack, handler=HANDLER, memory_size_mib=memory)
    found = Annotations.from_stack(stack).find_warning("*", Match.string_like_regexp("limited to 3008 MiB"))
    assert len(found) == warnings


@pytest.mark.parametrize(
    "arguments, argument",
    [
        ({"max_receive_count": 1001}, "max_receive_count"),
        ({"outage": cdk.Duration.days(13), "retention": cdk.Duration.days(14)}, "outage"),
    ],
)
def test_a_receive_count_above_the_sqs_limit_is_rejected(arguments, argument):
    assert MessageQueue(make_stack(), "Queue", max_receive_count=1000).max_receive_count == 1000
    with pytest.raises(InvalidSettingsError, match="1000") as raised:
        MessageQueue(make_stack(), "Queue", **arguments)
    assert [mistake.argument for mistake in raised.value.mistakes] == [argument]


def test_max_attempts_is_rejected_if_it_needs_a_receive_count_above_the_sqs_limit():
    stack = make_stack()
    pipeline(stack, fifo=FifoOptions(on_poison="block"), max_attempts=200)
    (error,) = errors_of(stack, "receive-count")
    assert "Fix: lower max_attempts" in error


@pytest.mark.parametrize(
    "selection", [{"tag_filters": {"a": "b"}}, {"object_size_greater_than": 5}, {"object_size_less_than": 5}], ids=str
)
def test_a_filtered_lifecycle_rule_that_aborts_multipart_uploads_is_rejected(selection):
    rule = s3.LifecycleRule(abort_incomplete_multipart_upload_after=cdk.Duration.days(1), **selection)
    stack = make_stack()
    PayloadBucket(stack, "Bucket", expiration=cdk.Duration.days(40), lifecycle_rules=[rule])
    (error,) = errors_of(stack, "settings")
    assert "S3 doesn't allow both" in error


def test_payload_retention_is_based_on_the_queue_retention_or_on_the_sqs_maximum_if_unknown():
    stack = make_stack()
    dead_letters = sqs.Queue(stack, "DeadLetters", retention_period=cdk.Duration.days(10))
    imported = imported_queue(stack)

    def redriven_to(target, name, **settings):
        redrive = sqs.DeadLetterQueue(queue=target, max_receive_count=3)
        return sqs.Queue(stack, name, dead_letter_queue=redrive, **settings)

    overridden = sqs.Queue(stack, "Overridden")
    overridden.node.default_child.redrive_policy = {"deadLetterTargetArn": dead_letters.queue_arn, "maxReceiveCount": 3}
    unknown = cdk.Duration.seconds(cdk.CfnParameter(stack, "Seconds", type="Number").value_as_number)
    for queue, source_days, dlq_days, processing_seconds in (
        (sqs.Queue(stack, "Alone"), 4, 0, 30),
        (redriven_to(dead_letters, "Both", visibility_timeout=cdk.Duration.hours(2)), 4, 10, 2 * HOUR),
        (redriven_to(imported, "ToImported"), 4, 14, 30),
        (overridden, 4, 14, 30),
        (sqs.Queue(stack, "Tokens", retention_period=unknown, visibility_timeout=unknown), 14, 0, 12 * HOUR),
        (imported, 14, 14, 12 * HOUR),
    ):
        bucket = PayloadBucket(stack, f"Bucket{queue.node.id}")
        bucket.retain_for(queue)
        plan = bucket.retention_plan()
        expected = (source_days * DAY, dlq_days * DAY, processing_seconds)
        assert (plan.source, plan.dlq, plan.processing) == expected, queue.node.id


def test_a_second_consumer_with_the_same_name_gets_a_distinct_service_name():
    stack = make_stack("Shop")
    orders, invoices = (ClaimCheckPipeline(Construct(stack, name), "Pipeline") for name in ("Orders", "Invoices"))
    monitor = DlqMonitor(stack, "Monitor", queue=invoices.queue, consumer_name=invoices.consumer_name)
    assert (orders.service, invoices.service) == ("Shop/Pipeline", "Shop/Invoices-Pipeline")
    assert monitor.service == invoices.service
    assert orders.consumer_name == invoices.consumer_name == "Pipeline"


def test_the_default_inline_limit_is_capped_at_the_queues_message_size():
    stack = make_stack()
    queue = MessageQueue(stack, "Q", function_timeout=cdk.Duration.minutes(3), max_message_size=cdk.Size.kibibytes(32))
    variables = pipeline(stack, queue=queue).producer_environment()
    assert variables["CLAIM_CHECK_INLINE_LIMIT_BYTES"] == str(32 * 1024)


def test_payload_retention_includes_eventbridge_delivery_time_when_redrive_rounds_are_set():
    handlers = {"apply_put": HANDLER, "apply_delete": HANDLER, "through": "eventbridge"}
    ingest = S3Ingest(make_stack(), "Ingest", retention_terms=RetentionTerms(redrive_rounds=2), **handlers)
    plan = ingest.ledger.retention_plan()
    assert (plan.delivery, plan.redrive_rounds) == (15 * DAY, 2)
