"""The numbers in the table of limits are the ones in the code."""

import re
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk.assertions import Template

from claim_check import limits
from claim_check.backoff import DEFAULT_BACKOFF, DEFAULT_OUTAGE_SECONDS
from claim_check.consume import load_items, load_size, races
from claim_check.consume.inbox.kept_messages import KEPT_MESSAGE_BYTES
from claim_check.dynamodb import items, reads
from claim_check.limits import DAY_SECONDS, GIB, KIB, MIB
from claim_check.messages import event
from claim_check.publish import invocation, windows
from claim_check.webhooks import handler, https
from claim_check.worker.loop import DEFAULT_CONCURRENCY
from claim_check_cdk import ClaimCheckPipeline
from claim_check_cdk.pipeline.fargate_worker import MAX_GRACE_SECONDS
from tests.support.pages import DOCS, EXAMPLES

ROWS = dict(re.findall(r"^\| (.+?) \| (.+) \|$", (DOCS / "limits.md").read_text(encoding="utf-8"), re.MULTILINE))
RETRY_SECONDS = sum(map(DEFAULT_BACKOFF.ceiling, range(1, limits.DEFAULT_MAX_ATTEMPTS)))

CONSTANTS = {
    "Payload size": (limits.DEFAULT_MAX_PAYLOAD_BYTES / MIB, limits.S3_MAX_OBJECT_BYTES / GIB / 1024),
    "Message with an inline payload": (limits.DEFAULT_INLINE_LIMIT_BYTES / KIB, limits.SQS_MAX_MESSAGE_BYTES / MIB),
    "Size above which uploads use parts": (
        limits.DEFAULT_MULTIPART_THRESHOLD_BYTES / MIB,
        limits.S3_MAX_SINGLE_PUT_BYTES / GIB,
    ),
    "Events that `publish_batch` takes from a generator at a time": (windows.WINDOW_EVENTS, windows.WINDOW_BYTES / MIB),
    "Payload sent through a `ProducerFunction`": (invocation.MAX_PAYLOAD_BYTES / MIB,),
    "Event ID and group ID": (event.MESSAGE_ID_MAX_LENGTH,),
    "Idempotency key and correlation ID": (event.KEY_MAX_LENGTH,),
    "`domain_ref`": (event.DOMAIN_REF_MAX_BYTES / KIB,),
    "Your own message attributes": (limits.USER_ATTRIBUTES_MAX,),
    "Memory": (
        limits.DEFAULT_MEMORY_MIB,
        limits.FUNCTION_BASE_MEMORY_MIB,
        limits.LAMBDA_MAX_MEMORY_MIB,
        limits.LAMBDA_NEW_ACCOUNT_MEMORY_MIB,
    ),
    "Temporary storage": (limits.LAMBDA_MIN_TEMP_MIB, limits.LAMBDA_MAX_TEMP_MIB),
    "Payload read whole with `read()`": (limits.DEFAULT_MEMORY_MIB - limits.FUNCTION_BASE_MEMORY_MIB,),
    "Code and dependencies, unzipped": (limits.LAMBDA_MAX_CODE_BYTES / MIB,),
    "Environment variables, including the library's": (limits.LAMBDA_MAX_ENV_BYTES / KIB,),
    "Policies of the function's role": (limits.IAM_MAX_ROLE_POLICY_CHARACTERS,),
    "Time for one message": (limits.SQS_MAX_VISIBILITY_SECONDS / 3600,),
    "Messages handled at once in a worker": (DEFAULT_CONCURRENCY,),
    "Time to finish after a stop on Fargate": (MAX_GRACE_SECONDS,),
    "Attempts": (limits.DEFAULT_MAX_ATTEMPTS, RETRY_SECONDS / 2, RETRY_SECONDS),
    "Longest delay between attempts": (DEFAULT_BACKOFF.cap / 60,),
    "Outage of S3, SQS, or the inbox that dead-letters nothing": (DEFAULT_OUTAGE_SECONDS / 3600,),
    "Writes in a DynamoDB transaction": (limits.TRANSACTION_MAX_ITEMS - 1, limits.TRANSACTION_MAX_BYTES / 1e6),
    "DynamoDB item": (limits.DYNAMODB_MAX_ITEM_BYTES / KIB, items.MAX_DIGITS),
    "Attributes of an item that `tx.get` compares": (reads.MAX_ATTRIBUTES,),
    "Handler calls per attempt when an item from `tx.get` keeps changing": (races.MAX_CALLS,),
    "Length of a row": (limits.MAX_ROW_CHARACTERS,),
    "Gzip file after decompression": (limits.GZIP_ROWS_BYTES / MIB, limits.GZIP_ROWS_RATIO),
    "Batch in a load": (load_size.MAX_ITEMS, load_items.MAX_BYTES / MIB, load_size.BATCH_SECONDS),
    "Message kept for `claim-check inbox rerun`": (KEPT_MESSAGE_BYTES / KIB,),
    "Age at which reconciliation checks a payload": (limits.RECONCILE_GRACE_SECONDS / DAY_SECONDS,),
    "Upload size": (limits.S3_MAX_SINGLE_PUT_BYTES / GIB,),
    "Time to start an upload": (limits.UPLOAD_GRANT_SECONDS / 60, limits.UPLOAD_GRANT_MAX_SECONDS / 3600),
    "Unconfirmed uploads are kept for": (limits.UNCONFIRMED_SECONDS / DAY_SECONDS,),
    "Age of a row when it's sent": (limits.DEFAULT_OUTBOX_SECONDS / DAY_SECONDS,),
    "Rejections by the queue before a row fails": (limits.DEFAULT_OUTBOX_ATTEMPTS,),
    "Unsent messages per FIFO group, in DynamoDB": (limits.OUTBOX_GROUP_MAX_PENDING - limits.TRANSACTION_MAX_ITEMS,),
    "Time for an endpoint to respond": (https.TIMEOUT_SECONDS,),
    "Delivery attempts": (len(limits.WEBHOOK_DELAYS) + 1, round(sum(limits.WEBHOOK_DELAYS) / 60)),
    "Lifetime of a payload URL": (handler.LINK_SECONDS / 3600,),
    "Events queued by a reconciliation": (limits.INGEST_RECONCILE_RATE,),
}
"""The first numbers of each row, in the units that the row uses."""


def numbers(limit: str) -> list[float]:
    """The numbers in a row, without its name."""
    return [float(found.replace(",", "")) for found in re.findall(r"\b\d+(?:[,.]\d+)*\b", ROWS[limit])]


@pytest.mark.parametrize("limit", CONSTANTS)
def test_a_row_has_the_numbers_of_its_constants(limit: str) -> None:
    expected = [round(value, 1) for value in CONSTANTS[limit]]
    assert numbers(limit)[: len(expected)] == expected


def test_the_defaults_are_those_of_a_pipeline_without_settings() -> None:
    stack = cdk.Stack(cdk.App(context={"aws:cdk:bundling-stacks": []}), "Defaults")
    package = EXAMPLES / "first_pipeline" / "invoices"
    ClaimCheckPipeline(stack, "Pipeline", handler="invoices.handler:handle", handler_package=package)
    template = Template.from_stack(stack)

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
        "Messages in the queue": queue["MessageRetentionPeriod"] / DAY_SECONDS,
        "Messages in the DLQ": dlq["MessageRetentionPeriod"] / DAY_SECONDS,
        "Payloads and inbox rows": int(variables["CLAIM_CHECK_INBOX_TTL_SECONDS"]) / DAY_SECONDS,
        "Logs": properties("Logs::LogGroup")[0]["RetentionInDays"],
    }
    assert {limit: numbers(limit)[0] for limit in defaults} == defaults
