"""A queue's maxReceiveCount has a minimum for this library's consumer, and must fit the retention for any other."""

import inspect
import runpy

import aws_cdk as cdk
import pytest
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sqs as sqs
from aws_cdk.assertions import Template
from aws_cdk.aws_lambda_event_sources import SqsEventSource

from claim_check_cdk import FifoOptions, InboxTable, MessageQueue, S3Ingest
from tests.support.templates import (
    HANDLER,
    PACKAGE,
    broken_rules_of,
    cfn_at,
    errors_of,
    imported_queue,
    make_function,
    make_stack,
    rules_of,
    without_function,
)

pytestmark = pytest.mark.slow

FIFO = FifoOptions(on_poison="dead-letter")
TIMEOUT = cdk.Duration.minutes(10)


@pytest.fixture
def stack():
    return make_stack(bare=True)


@pytest.fixture(scope="module", params=["original", "copy"])
def queue_class(request):
    if request.param == "original":
        return MessageQueue
    return runpy.run_path(inspect.getfile(MessageQueue))["MessageQueue"]


def ingest(stack, **arguments):
    bucket = s3.Bucket(stack, "Files")
    return S3Ingest(
        stack, "Ingest", bucket=bucket, apply_put=HANDLER, apply_delete=HANDLER, handler_package=PACKAGE, **arguments
    )


@pytest.mark.parametrize("fifo", [None, FIFO])
def test_five_receives_are_accepted_without_a_warning(stack, fifo):
    MessageQueue(stack, "Orders", fifo=fifo, function_timeout=TIMEOUT, max_receive_count=5)
    without_function(stack)  # a pipeline that reads another queue
    Template.from_stack(stack).has_resource_properties("AWS::SQS::Queue", {"RedrivePolicy": {"maxReceiveCount": 5}})
    assert not rules_of(stack) & {"message-retention", "receive-count"}


def test_a_message_that_would_expire_first_is_an_error(stack):
    MessageQueue(stack, "Orders", fifo=FIFO, function_timeout=TIMEOUT, retention=cdk.Duration.hours(4))
    (error,) = errors_of(stack, "message-retention")
    assert "5 x 3600 s" in error


@pytest.mark.parametrize("count, delay, fails", [(959, 0, False), (960, 0, True), (959, 360, True)])
def test_the_error_begins_where_the_delay_and_the_receives_fill_the_retention(stack, count, delay, fails):
    queue = MessageQueue(stack, "Orders", max_receive_count=count)
    cfn_at(queue, "Queue").add_property_override("DelaySeconds", delay)
    assert broken_rules_of(stack) == ({"message-retention"} if fails else set())


def test_a_queue_that_blocks_has_no_dlq_to_warn_about(stack):
    MessageQueue(stack, "Orders", fifo=FifoOptions(on_poison="block"), visibility_timeout=cdk.Duration.hours(12))
    assert rules_of(stack) == set()


@pytest.mark.parametrize("reader", [without_function, ingest])
@pytest.mark.parametrize("unwrapped", [False, True])
def test_this_librarys_consumers_reject_five_receives(stack, queue_class, reader, unwrapped):
    queue = queue_class(stack, "Orders", function_timeout=TIMEOUT, max_receive_count=5)
    reader(stack, queue=queue.queue if unwrapped else queue)
    (error,) = errors_of(stack, "receive-count")
    assert "max_receive_count=57" in error


@pytest.mark.parametrize(
    "declared, options, rule, fix",
    [
        ({"max_receive_count": 5}, {}, "receive-count", "max_receive_count=57"),
        ({}, {"max_attempts": 29}, "receive-count", "lower max_attempts"),
        ({}, {"retry_for": cdk.Duration.hours(12)}, "receive-count", "shorten retry_for"),
        ({"retention": cdk.Duration.minutes(29)}, {}, "retry-retention", "raise retention"),
    ],
)
def test_an_imported_queue_is_checked_by_what_its_construct_declares(stack, declared, options, rule, fix):
    queue = MessageQueue(stack, "Orders", queue=imported_queue(stack), function_timeout=TIMEOUT, **declared)
    without_function(stack, queue=queue, **options)
    (error,) = errors_of(stack, rule)
    assert fix in error


def test_a_fifo_pipeline_keeps_its_higher_minimum(stack):
    queue = MessageQueue(stack, "Orders", fifo=FIFO, function_timeout=TIMEOUT, max_receive_count=101)
    without_function(stack, queue=queue, retry_for=cdk.Duration.seconds(0))
    (error,) = errors_of(stack, "receive-count")
    assert "at least 102" in error


def test_an_override_cannot_lower_a_pipelines_count(stack, queue_class):
    queue = queue_class(stack, "Orders", function_timeout=TIMEOUT)
    without_function(stack, queue=queue)
    cfn_at(queue, "Queue").add_property_override("RedrivePolicy.maxReceiveCount", 20)
    with pytest.raises(RuntimeError, match="maxReceiveCount = 20: must be at least 57"):
        Template.from_stack(stack)


@pytest.mark.parametrize("given", ["construct", "queue", "import"])
def test_a_queue_that_a_pipeline_reads_gets_no_warning(stack, queue_class, given):
    queue = queue_class(stack, "Orders", function_timeout=TIMEOUT, max_receive_count=200)
    imported = sqs.Queue.from_queue_arn(stack, "Imported", queue.queue.queue_arn)
    without_function(stack, queue={"construct": queue, "queue": queue.queue, "import": imported}[given])
    assert "message-retention" not in rules_of(stack)


def test_a_fifo_pipelines_own_queue_gets_no_warning(stack):
    without_function(stack, fifo=FIFO, timeout=TIMEOUT)
    assert "message-retention" not in rules_of(stack)


def with_own_function(stack, minutes=1, **options):
    queue = MessageQueue(stack, "Orders", **options)
    make_function(stack, timeout=cdk.Duration.minutes(minutes)).add_event_source(SqsEventSource(queue.queue))
    return queue


@pytest.mark.parametrize("options, count", [({}, 5), ({"fifo": FIFO}, 5), ({"max_receive_count": 9}, 9)])
def test_a_function_of_the_app_gets_an_ordinary_count(stack, options, count):
    with_own_function(stack, **options)
    Template.from_stack(stack).has_resource_properties("AWS::SQS::Queue", {"RedrivePolicy": {"maxReceiveCount": count}})


def test_a_function_with_an_inbox_keeps_the_high_count(stack):
    InboxTable(stack, "Inbox").retain_for(with_own_function(stack))
    Template.from_stack(stack).has_resource_properties("AWS::SQS::Queue", {"RedrivePolicy": {"maxReceiveCount": 57}})


def test_a_function_that_is_configured_by_hand_as_a_consumer_keeps_the_high_count(stack):
    queue = MessageQueue(stack, "Orders")
    variables = {"CLAIM_CHECK_QUEUE_URL": queue.queue.queue_url, "CLAIM_CHECK_INBOX_TABLE": "inbox"}
    make_function(stack, timeout=cdk.Duration.minutes(1), environment=variables).add_event_source(
        SqsEventSource(queue.queue)
    )
    Template.from_stack(stack).has_resource_properties("AWS::SQS::Queue", {"RedrivePolicy": {"maxReceiveCount": 57}})


def test_the_visibility_timeout_must_suit_a_function_of_the_app(stack):
    with_own_function(stack, minutes=5)
    assert "6 x 300 s" in errors_of(stack, "visibility-too-short")[0]
    corrected = make_stack(bare=True)
    with_own_function(corrected, minutes=5, function_timeout=cdk.Duration.minutes(5))
    assert rules_of(corrected) == set()
