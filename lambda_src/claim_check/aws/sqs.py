"""Sends, receives, and deletes SQS messages, and changes their visibility."""

import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from itertools import batched
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.aws.batch_answers import results_by_id, send_once
from claim_check.aws.failures import code_of, credentials_fix, key_fix, kind_of
from claim_check.aws.regions import region_of
from claim_check.aws.session import Clients
from claim_check.errors import PublishError, ReceiveRefused, Unavailable
from claim_check.messages.delivery import Delivery, OutgoingMessage, SendResult, VisibilityChange, from_api, queue_name
from claim_check.spec.limits import SQS_MAX_BATCH_ENTRIES
from claim_check.spec.wire_format import ATTRIBUTE_TRACEPARENT
lazy from claim_check.stub_types import SQSClient


class SqsQueue:
    """Implements `claim_check.messages.delivery.MessageQueue` on SQS."""

    def __init__(self, client: SQSClient, *, polling: SQSClient | None = None) -> None:
        """Wrap a client from `claim_check.aws.session`. ``polling`` has the read timeout that long polling needs."""
        self._client = client
        self._polling = polling or client

    def send_batch(self, queue_url: str, messages: Sequence[OutgoingMessage]) -> list[SendResult]:
        self._check_region(queue_url, PublishError)
        entries: list[Any] = [{"Id": str(index), **_entry(message)} for index, message in enumerate(messages)]
        with trace_context_kept(messages):
            return send_once(
                lambda: self._client.send_message_batch(QueueUrl=queue_url, Entries=entries),
                results_by_id,
                count=len(messages),
                service="SQS",
                to_check="the queue's URL, sqs:SendMessage and the KMS key",
            )

    def change_visibility(self, queue_url: str, changes: Sequence[VisibilityChange]) -> list[VisibilityChange]:
        return _in_tens(
            changes,
            lambda change: {"ReceiptHandle": change.receipt_handle, "VisibilityTimeout": change.seconds},
            lambda entries: self._client.change_message_visibility_batch(QueueUrl=queue_url, Entries=entries),
        )

    def receive_batch(
        self, queue_url: str, *, count: int, wait_seconds: int, visibility_seconds: int, attempt_id: str | None
    ) -> list[Delivery]:
        self._check_region(queue_url, ReceiveRefused)
        attempt: dict[str, Any] = {}
        if attempt_id is not None:
            attempt["ReceiveRequestAttemptId"] = attempt_id
        try:
            answer = self._polling.receive_message(
                QueueUrl=queue_url,
                MaxNumberOfMessages=count,
                WaitTimeSeconds=wait_seconds,
                VisibilityTimeout=visibility_seconds,
                MessageAttributeNames=["All"],
                MessageSystemAttributeNames=["All"],
                **attempt,
            )
        except (ClientError, BotoCoreError) as error:
            if kind_of(error) in {"transient", "conflict"}:
                raise Unavailable(f"SQS did not respond to the receive request ({code_of(error)})") from error
            to_check = "the queue's URL, sqs:ReceiveMessage and the KMS key"
            fix = key_fix(error) or credentials_fix(error) or f"check {to_check}"
            raise ReceiveRefused(f"SQS rejected the receive request: {code_of(error)}. Fix: {fix}") from error
        name = queue_name(queue_url)
        return [from_api(message, queue=name) for message in answer.get("Messages", [])]

    def delete_batch(self, queue_url: str, receipt_handles: Sequence[str]) -> list[str]:
        return _in_tens(
            receipt_handles,
            lambda handle: {"ReceiptHandle": handle},
            lambda entries: self._client.delete_message_batch(QueueUrl=queue_url, Entries=entries),
        )

    def _check_region(self, queue_url: str, refusal: type[Exception]) -> None:
        """Raise ``refusal`` if the queue isn't in the client's Region. Emulators are exempt.

        SQS would silently use a queue with the same name in the client's Region.
        """
        of_queue = region_of(queue_url)
        meta = getattr(self._client, "meta", None)  # a fake client may not have this attribute
        of_client = region_of(str(getattr(meta, "endpoint_url", "")))
        if of_queue and of_client and of_queue != of_client:
            raise refusal(
                f"the queue is in {of_queue}, but the SQS client is for {of_client}. "
                f"Fix: use a client or an endpoint for {of_queue}"
            )


def trace_context_kept(messages: Sequence[OutgoingMessage]) -> AbstractContextManager[None]:
    """Keep OpenTelemetry's boto3 instrumentation from replacing the trace context that a message already has."""
    instrumentation: Any = sys.modules.get("opentelemetry.instrumentation.utils")
    if instrumentation is None or not any(ATTRIBUTE_TRACEPARENT in message.attributes for message in messages):
        return nullcontext()
    suppressed: AbstractContextManager[None] = instrumentation.suppress_instrumentation()
    return suppressed


def _in_tens[Item](
    items: Sequence[Item], entry_of: Callable[[Item], dict[str, Any]], call: Callable[[list[Any]], Mapping[str, Any]]
) -> list[Item]:
    """Make batch calls of up to ten entries, retrying failed entries once. Return the items that still failed."""
    left = list(items)
    for _ in range(2):
        refused = []
        for ten in batched(left, SQS_MAX_BATCH_ENTRIES):
            try:
                answer = call([{"Id": str(index), **entry_of(item)} for index, item in enumerate(ten)])
            except ClientError, BotoCoreError:
                answer = {}
            done = {entry["Id"] for entry in answer.get("Successful", [])}
            refused += [item for index, item in enumerate(ten) if str(index) not in done]
        left = refused
    return left


def _entry(message: OutgoingMessage) -> dict[str, Any]:
    entry: dict[str, Any] = {"MessageBody": message.body}
    if message.attributes:
        entry["MessageAttributes"] = attributes_of(message)
    if message.group_id is not None:
        entry["MessageGroupId"] = message.group_id
    if message.deduplication_id is not None:
        entry["MessageDeduplicationId"] = message.deduplication_id
    if message.trace_header is not None:
        entry["MessageSystemAttributes"] = {
            "AWSTraceHeader": {"DataType": "String", "StringValue": message.trace_header}
        }
    return entry


def attributes_of(message: OutgoingMessage) -> dict[str, Any]:
    attributes = {}
    for name, attribute in message.attributes.items():
        field = "BinaryValue" if isinstance(attribute.value, bytes) else "StringValue"
        attributes[name] = {"DataType": attribute.data_type, field: attribute.value}
    return attributes


def queue_at(clients: Clients, url: str | None, *, polling: bool = False) -> SqsQueue:
    """Return an adapter for the Region of a queue's URL. Pass ``polling`` to receive from it."""
    region = region_of(url or "")
    if region is None:
        return SqsQueue(clients.sqs, polling=clients.sqs_polling if polling else None)
    sqs = partial(clients.client, "sqs", region=region)
    return SqsQueue(sqs(), polling=sqs(polling=True) if polling else None)
