"""The numbers in the table of limits are the ones in the code."""

import re
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk.assertions import Match, Template

from claim_check.dynamodb import items
from claim_check.handler.loads import items as load_items
from claim_check.inbox.kept_messages import COPY_BYTES, KEPT_MESSAGE_BYTES
from claim_check.messages import event
from claim_check.outbox import items as outbox_items
from claim_check.publish import invocation, windows
from claim_check.rows import header
from claim_check.spec import limits, object_keys
from claim_check.spec.backoff import DEFAULT_BACKOFF, DEFAULT_OUTAGE_SECONDS, receive_count_for
from claim_check.spec.limits import DAY_SECONDS, GIB, KIB, MIB
from claim_check.webhooks import handler, https
from claim_check_cdk import ArchiveOptions, ClaimCheckPipeline, DlqMonitor, FifoOptions, InvalidSettingsError
from claim_check_cdk.consumers import queue_consumer
from claim_check_cdk.consumers.fargate_worker import MAX_GRACE_SECONDS
from claim_check_cdk.extensions import webhook_delivery
from claim_check_cdk.queues import message_queue
from claim_check_cdk.routes.key_filters import _MAX_COMPLEXITY
from claim_check_cdk.routes.notifications import EVENTS
from claim_check_cdk.rules import subscriptions
from claim_check_cdk.stores import postgres_store
from claim_check_ops.plan import limits as ceilings
from tests.support.pages import DOCS, EXAMPLES
from tests.support.templates import with_silent_alarms

ALLOWED_VALUES = (DOCS / "reference" / "messages.md").read_text(encoding="utf-8").partition("### Allowed values")[2]
TABLES = (DOCS / "limits.md").read_text(encoding="utf-8") + ALLOWED_VALUES.partition("###")[0]
ROWS = dict(re.findall(r"^\| (.+?) \| (.+) \|$", TABLES, re.MULTILINE))
RETRY_SECONDS = sum(map(DEFAULT_BACKOFF.ceiling, range(1, limits.DEFAULT_MAX_ATTEMPTS)))

CONSTANTS = {
    "Payload size": (limits.DEFAULT_MAX_PAYLOAD_BYTES / MIB, limits.S3_MAX_OBJECT_BYTES / GIB / 1024),
    "Message with an inline payload": (limits.DEFAULT_INLINE_LIMIT_BYTES / KIB, limits.SQS_MAX_MESSAGE_BYTES / MIB),
    "Size above which uploads use parts": (
        limits.DEFAULT_MULTIPART_THRESHOLD_BYTES / MIB,
        limits.S3_MIN_PART_BYTES / MIB,
        limits.S3_MAX_SINGLE_PUT_BYTES / GIB,
    ),
    "Events that `publish_batch` takes from a generator at a time": (windows.WINDOW_EVENTS, windows.WINDOW_BYTES / MIB),
    "Payload sent through a `ProducerFunction`": (invocation.MAX_PAYLOAD_BYTES / MIB,),
    "Message ID": (1, event.MESSAGE_ID_MAX_LENGTH),
    "Group ID": (1, event.MESSAGE_ID_MAX_LENGTH),
    "Idempotency key, correlation ID": (1, event.KEY_MAX_LENGTH),
    "Domain reference": (2, 53, 1, event.DOMAIN_REF_MAX_BYTES),  # integers go up to 2^53 - 1
    "Your own message attributes": (limits.USER_ATTRIBUTES_MAX,),
    "Timeout": (limits.DEFAULT_TIMEOUT_SECONDS / 60, 15, limits.LAMBDA_MAX_SECONDS / 60),  # 15 in the other Regions
    "Memory": (
        limits.DEFAULT_MEMORY_MIB,
        limits.FUNCTION_BASE_MEMORY_MIB,
        limits.LAMBDA_MAX_MEMORY_MIB,
        limits.LAMBDA_NEW_ACCOUNT_MEMORY_MIB,
    ),
    "Temporary storage": (limits.LAMBDA_MIN_TEMP_MIB, limits.LAMBDA_MAX_TEMP_MIB),
    "Payload read whole with `read()`": (limits.DEFAULT_MEMORY_MIB - limits.FUNCTION_BASE_MEMORY_MIB,),
    "Code and dependencies, unzipped": (limits.LAMBDA_MAX_CODE_BYTES / MIB,),
    "Policies of the function's role": (limits.IAM_MAX_ROLE_POLICY_CHARACTERS,),
    "Time for one message": (limits.SQS_MAX_VISIBILITY_SECONDS / 3600,),
    "Messages handled at once in a worker": (1, queue_consumer._MAX_RECORDS_OF_WORKER),
    "Time to finish after a stop on Fargate": (MAX_GRACE_SECONDS,),
    "Attempts": (limits.DEFAULT_MAX_ATTEMPTS, RETRY_SECONDS / 2, RETRY_SECONDS),
    "Minimum time to keep retrying": (limits.DEFAULT_RETRY_SECONDS / 60,),
    "Deliveries before SQS moves a message to the DLQ": (receive_count_for(DEFAULT_BACKOFF),),
    "Longest delay between attempts": (DEFAULT_BACKOFF.cap / 60, limits.MAX_RETRY_DELAY_SECONDS / 3600),
    "How long S3, SQS, or the inbox can be down before messages are dead-lettered": (DEFAULT_OUTAGE_SECONDS / 3600,),
    "Writes in a DynamoDB transaction": (limits.TRANSACTION_MAX_ITEMS - 1, limits.TRANSACTION_MAX_BYTES / 1e6),
    "DynamoDB item": (limits.DYNAMODB_MAX_ITEM_BYTES / KIB, items.MAX_DIGITS),
    "Rejects of one file": (limits.DEFAULT_MEMORY_MIB - limits.FUNCTION_BASE_MEMORY_MIB,),
    "Length of a row": (limits.MAX_ROW_CHARACTERS,),
    "Gzip file after decompression": (limits.GZIP_ROWS_BYTES / MIB, limits.GZIP_ROWS_RATIO),
    "Batch in a load": (load_items.MAX_ITEMS, load_items.MAX_BYTES / MIB, load_items.BATCH_SECONDS),
    "Messages in the queue": (
        limits.DEFAULT_RETENTION_SECONDS / DAY_SECONDS,
        limits.SQS_MAX_RETENTION_SECONDS / DAY_SECONDS,
    ),
    "Payloads and inbox rows": (limits.DEFAULT_PAYLOAD_DAYS,),
    "Message kept for `claim-check inbox rerun`": (KEPT_MESSAGE_BYTES / KIB,),
    "Upload size": (limits.S3_MAX_SINGLE_PUT_BYTES / GIB,),
    "Time to start an upload": (limits.UPLOAD_GRANT_SECONDS / 60, limits.UPLOAD_GRANT_MAX_SECONDS / 3600),
    "Unconfirmed uploads are kept for": (limits.UNCONFIRMED_SECONDS / DAY_SECONDS,),
    "Age of a row when it's sent": (limits.DEFAULT_OUTBOX_SECONDS / DAY_SECONDS,),
    "Rejections by the queue before a row fails": (limits.DEFAULT_OUTBOX_ATTEMPTS,),
    "Unsent messages per FIFO group, in DynamoDB": (outbox_items._MOST_BEFORE,),
    "Time for an endpoint to respond": (https.TIMEOUT_SECONDS,),
    "Delivery attempts": (
        len(limits.WEBHOOK_DELAYS) + 1,
        round(sum(limits.WEBHOOK_DELAYS) / 60),
        webhook_delivery._MAX_DELAYS / 3600,
    ),
    "Lifetime of a payload URL": (handler.LINK_SECONDS / 3600,),
    "Messages per invocation": (1, limits.LAMBDA_MAX_BATCH_SIZE),
    "Concurrent invocations": (limits.DEFAULT_MAX_CONCURRENCY, queue_consumer._MAX_CONCURRENCY_OF_STORE),
    "PostgreSQL connections that an app's constructs may open": (postgres_store._MAX_CONNECTIONS,),
    "Title rows above the header": (header._MAX_TITLE_ROWS,),
    "Duration of a load in Lambda": (limits.LOAD_SECONDS / 3600,),
    "Copy of a blocking or skipped message": (COPY_BYTES / KIB,),
    "SNS subscription filter": (subscriptions._MAX_ATTRIBUTES, subscriptions._MAX_COMBINATIONS),
    "Filters with both a prefix and a suffix in one EventBridge rule": (_MAX_COMPLEXITY, _MAX_COMPLEXITY // 2),
    "Filters on a bucket that notifies queues directly": (limits.S3_NOTIFICATIONS_PER_BUCKET / len(EVENTS),),
}
"""The first numbers of each row, in the units that the row uses."""


def numbers(limit: str) -> list[float]:
    """The numbers in a row, without its name."""
    return [float(found.replace(",", "")) for found in re.findall(r"\b\d+(?:[,.]\d+)*\b", ROWS[limit])]


@pytest.mark.parametrize("limit", CONSTANTS)
def test_each_row_of_the_limits_table_matches_its_constants(limit: str) -> None:
    expected = [round(value, 1) for value in CONSTANTS[limit]]
    assert numbers(limit)[: len(expected)] == expected


def pipeline(**settings: Any) -> ClaimCheckPipeline:
    stack = cdk.Stack(with_silent_alarms(cdk.App(context={"aws:cdk:bundling-stacks": []})), "Limits")
    package = EXAMPLES / "first_pipeline" / "invoices"
    return ClaimCheckPipeline(stack, "Pipeline", handler="invoices.handler:handle", handler_package=package, **settings)


def test_the_queue_which_people_copy_has_the_librarys_default_outage() -> None:
    assert message_queue._OUTAGE_SECONDS == DEFAULT_OUTAGE_SECONDS


def test_a_name_can_be_as_long_as_stated() -> None:
    longest = "a" * int(numbers("Tenant ID, event type")[1])
    assert object_keys.NAME_PATTERN.fullmatch(longest)
    assert not object_keys.NAME_PATTERN.fullmatch(longest + "a")


def test_retries_can_last_as_long_as_stated() -> None:
    _, days, fifo_hours = numbers("Minimum time to keep retrying")
    for hours, fifo in ((days * 24, None), (fifo_hours, FifoOptions(on_poison="dead-letter"))):
        pipeline(retry_for=cdk.Duration.hours(hours), fifo=fifo, retention=cdk.Duration.days(14))
        with pytest.raises(InvalidSettingsError, match="maxReceiveCount"):
            pipeline(retry_for=cdk.Duration.hours(round(hours * 1.1)), fifo=fifo, retention=cdk.Duration.days(14))


@pytest.mark.slow
def test_the_documented_limit_on_tenants_and_event_types_per_iam_role_is_accurate_to_10_percent() -> None:
    def synthesize(combinations: float) -> None:
        tenants = [f"tenant-{number}" for number in range(round(combinations))]
        Template.from_stack(cdk.Stack.of(pipeline(tenants=tenants, event_types={"OrderPlaced": [1]})))

    _, stated = numbers("Policies of the function's role")
    synthesize(stated * 0.9)
    with pytest.raises(RuntimeError, match="IAM allows"):
        synthesize(stated * 1.1)


def test_the_ceilings_that_follow_from_a_default_are_current() -> None:
    resources = Template.from_stack(cdk.Stack.of(pipeline())).to_json()["Resources"]
    assert 500 // len(resources) == ceilings._PIPELINES_IN_STACK, "CloudFormation allows 500 resources"
    assert f" {ceilings._PIPELINES_IN_STACK} pipelines" in TABLES
    assert f" {ceilings._FAILURE_INDEX_WRITES} write units" in TABLES
    assert f" {round(ceilings._INDEX_WRITE_UNITS / ceilings._FAILURE_INDEX_WRITES, -1):g} failing" in TABLES


def test_an_archive_keeps_messages_as_long_as_stated() -> None:
    archived = pipeline()
    stack = cdk.Stack.of(archived)
    DlqMonitor(stack, "Monitor", queue=archived.queue, consumer_name=archived.consumer_name, archive=ArchiveOptions())
    rule = {
        "Id": Match.string_like_regexp("^expire-messages"),
        "ExpirationInDays": numbers("Messages in the archive")[0],
    }
    rules = {"Rules": Match.array_with([Match.object_like(rule)])}
    Template.from_stack(stack).has_resource_properties("AWS::S3::Bucket", {"LifecycleConfiguration": rules})


def test_the_stated_defaults_match_a_default_pipeline() -> None:
    template = Template.from_stack(cdk.Stack.of(pipeline()))

    def properties(kind: str) -> list[dict[str, Any]]:
        return [resource["Properties"] for resource in template.find_resources(f"AWS::{kind}").values()]

    (function,), (mapping,) = properties("Lambda::Function"), properties("Lambda::EventSourceMapping")
    dlq, queue = sorted(properties("SQS::Queue"), key=lambda one: "RedrivePolicy" in one)
    variables = function["Environment"]["Variables"]
    defaults = {
        "Timeout": function["Timeout"] / 60,
        "Messages per invocation": mapping["BatchSize"],
        "Messages handled at once in an invocation": int(variables["CLAIM_CHECK_CONCURRENCY"]),
        "Concurrent invocations": mapping["ScalingConfig"]["MaximumConcurrency"],
        "Minimum time to keep retrying": int(variables["CLAIM_CHECK_RETRY_FOR_SECONDS"]) / 60,
        "Deliveries before SQS moves a message to the DLQ": queue["RedrivePolicy"]["maxReceiveCount"],
        "Messages in the queue": queue["MessageRetentionPeriod"] / DAY_SECONDS,
        "Messages in the DLQ": dlq["MessageRetentionPeriod"] / DAY_SECONDS,
        "Payloads and inbox rows": int(variables["CLAIM_CHECK_INBOX_TTL_SECONDS"]) / DAY_SECONDS,
        "Logs": properties("Logs::LogGroup")[0]["RetentionInDays"],
    }
    assert {limit: numbers(limit)[0] for limit in defaults} == defaults
