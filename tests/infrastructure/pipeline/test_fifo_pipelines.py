"""FIFO and fair pipelines get the queues, settings, and alarms that their handling of poison messages needs."""

from typing import Any, Final

import aws_cdk as cdk
import pytest
from aws_cdk.assertions import Template

from claim_check.spec.backoff import receives_for_retries
from claim_check.spec.limits import DEFAULT_RETRY_SECONDS
from claim_check_cdk import (
    AccessLogBucket,
    ClaimCheckPipeline,
    FifoOptions,
    InboxTable,
    MessageQueue,
    Outbox,
    ProducerFunction,
    UploadApi,
)
from claim_check_cdk.packaging.bundling import package_folder
from tests.support.templates import acknowledged, errors_of, findings, make_stack, resources

pytestmark = pytest.mark.slow

PACKAGE: Final = package_folder("claim_check_examples")
HANDLER: Final = "claim_check_examples.wallet:handle"
BLOCKING_ALARMS: Final = {"GroupBlocked", "HalfOfRetention"}


class Sample:
    """Three pipelines: one that blocks, one that dead-letters, and a fair one on a standard queue."""

    def __init__(self) -> None:
        self.stack = make_stack()
        inbox = InboxTable(self.stack, "Inbox")
        common: dict[str, Any] = {"handler": HANDLER, "handler_package": PACKAGE, "inbox": inbox}
        self.block = ClaimCheckPipeline(
            self.stack,
            "Block",
            fifo=FifoOptions(on_poison="block"),
            retention=cdk.Duration.days(6),
            access_logs_bucket=AccessLogBucket(self.stack, "AccessLogs").bucket,
            **common,
        )
        self.dead_letter = ClaimCheckPipeline(
            self.stack,
            "DeadLetter",
            fifo=FifoOptions(on_poison="dead-letter"),
            bucket=self.block.bucket,
            max_attempts=8,
            **common,
        )
        self.fair = ClaimCheckPipeline(self.stack, "Fair", bucket=self.block.bucket, fair_queues=True, **common)
        self.given = ClaimCheckPipeline(
            self.stack,
            "Given",
            bucket=self.block.bucket,
            queue=MessageQueue(
                self.stack,
                "Queue",
                function_timeout=cdk.Duration.minutes(3),
                fifo=FifoOptions(on_poison="block"),
                retention=cdk.Duration.days(2),
            ),
            **common,
        )
        self.findings = findings(self.stack)
        self.acknowledged = acknowledged(self.stack)
        self.template = Template.from_stack(self.stack)

    def properties(self, construct: Any) -> dict[str, Any]:
        resource = self.template.to_json()["Resources"][self.stack.get_logical_id(construct.node.default_child)]
        return dict(resource["Properties"])

    def variables(self, pipeline: ClaimCheckPipeline) -> dict[str, Any]:
        return dict(self.properties(pipeline.function)["Environment"]["Variables"])


@pytest.fixture(scope="module")
def sample() -> Sample:
    return Sample()


def test_a_fifo_pipeline_has_no_dlq_when_poison_messages_block_their_group(sample: Sample) -> None:
    queue = sample.properties(sample.block.queue.queue)
    assert queue["FifoQueue"] is True
    assert "RedrivePolicy" not in queue
    assert sample.block.queue.dead_letter_queue is None
    assert "CLAIM_CHECK_DLQ_URL" not in sample.variables(sample.block)
    assert "CLAIM_CHECK_DLQ_URL" in sample.variables(sample.dead_letter)


def test_fifo_queues_use_high_throughput_mode_without_content_based_deduplication(sample: Sample) -> None:
    for pipeline in (sample.block, sample.dead_letter, sample.given):
        queue = sample.properties(pipeline.queue.queue)
        assert (queue["DeduplicationScope"], queue["FifoThroughputLimit"]) == ("messageGroup", "perMessageGroupId")
        assert queue["ContentBasedDeduplication"] is False
        assert queue["QueueName"].endswith(".fifo")
        assert len(queue["QueueName"]) <= 80
        assert "DelaySeconds" not in queue


def test_only_a_blocking_pipeline_has_alarms_for_blocked_groups_and_expiry(sample: Sample) -> None:
    assert sample.block.alarms.alarms.keys() >= BLOCKING_ALARMS
    assert sample.given.alarms.alarms.keys() >= BLOCKING_ALARMS, "a queue that was handed over is looked at, too"
    for pipeline in (sample.dead_letter, sample.fair):
        assert not BLOCKING_ALARMS & pipeline.alarms.alarms.keys()
        assert "DeadLetters" in pipeline.alarms.alarms
    assert "DeadLetters" not in sample.block.alarms.alarms


def test_expiry_alarms_fire_at_half_of_the_queues_retention(sample: Sample) -> None:
    for pipeline, days in ((sample.block, 6), (sample.given, 2)):
        expression = sample.properties(pipeline.alarms.alarms["HalfOfRetention"])["Metrics"][0]["Expression"]
        assert expression == f"(age >= {days * 43_200}) + (oldest >= {days * 43_200})"


def test_the_consumer_environment_includes_the_visibility_timeout(sample: Sample) -> None:
    assert sample.variables(sample.block)["CLAIM_CHECK_VISIBILITY_SECONDS"] == "1080"


def test_max_receive_count_grows_with_max_attempts(sample: Sample) -> None:
    policy = sample.properties(sample.dead_letter.queue.queue)["RedrivePolicy"]
    assert policy["maxReceiveCount"] == receives_for_retries(DEFAULT_RETRY_SECONDS, max_attempts=8, fifo=True) == 190


def test_max_attempts_too_high_for_a_supplied_fifo_queue_is_rejected() -> None:
    stack = make_stack()
    queue = MessageQueue(
        stack, "Queue", function_timeout=cdk.Duration.minutes(3), fifo=FifoOptions(on_poison="dead-letter")
    )
    ClaimCheckPipeline(stack, "Orders", queue=queue, max_attempts=23, retry_for=cdk.Duration.seconds(0))
    (error,) = errors_of(stack, "receive-count")
    assert "max_attempts = 23, because it also counts attempts on up to nine earlier messages" in error


def test_mappings_read_one_message_with_no_window_and_report_item_failures(sample: Sample) -> None:
    mappings = resources(sample.template, "AWS::Lambda::EventSourceMapping").values()
    assert len(mappings) == 4
    for mapping in mappings:
        assert mapping["BatchSize"] == 1
        assert "MaximumBatchingWindowInSeconds" not in mapping
        assert mapping["FunctionResponseTypes"] == ["ReportBatchItemFailures"]


def test_a_fair_queue_pipeline_uses_a_standard_queue_and_enables_fair_queues_for_producers(sample: Sample) -> None:
    queue = sample.properties(sample.fair.queue.queue)
    assert "FifoQueue" not in queue
    assert sample.fair.producer_environment()["CLAIM_CHECK_FAIR_QUEUES"] == "true"
    assert sample.dead_letter.producer_environment()["CLAIM_CHECK_FAIR_QUEUES"] == "false"


def test_cdk_nag_finds_nothing_and_the_missing_dlq_is_acknowledged(sample: Sample) -> None:
    assert sample.findings == []
    reasons = sample.acknowledged[sample.block.queue.queue.node.path]
    assert "blocks its group" in reasons["AwsSolutions-SQS3"]


@pytest.mark.parametrize("tenant_groups, value", [(True, None), (False, "false")])
def test_every_producer_learns_that_tenant_groups_are_off(tenant_groups, value) -> None:
    stack = make_stack(bare=True)
    fifo = FifoOptions(on_poison="block", tenant_groups=tenant_groups)
    pipeline = ClaimCheckPipeline(stack, "Pipeline", handler=HANDLER, handler_package=PACKAGE, fifo=fifo, alarms=False)
    ProducerFunction(stack, "Producer", pipeline=pipeline)
    UploadApi(stack, "Uploads", pipeline=pipeline)
    outbox = Outbox(stack, "Outbox", destinations={"orders": pipeline})
    functions = resources(Template.from_stack(stack), "AWS::Lambda::Function").values()
    environments = [function["Environment"]["Variables"] for function in functions]
    publishing = [variables for variables in environments if "CLAIM_CHECK_QUEUE_URL" in variables]
    assert [variables.get("CLAIM_CHECK_TENANT_GROUPS") for variables in publishing] == [value] * 3
    assert ("tenant_groups" in str(stack.resolve(dict(outbox.stage_environment()))).lower()) is not tenant_groups
