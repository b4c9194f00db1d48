"""Publishes to SNS topics and EventBridge event buses, which fan one message out to many queues."""

from collections.abc import Sequence
from typing import Any, Final

from claim_check.aws.batch_answers import results_by_id, results_in_order, send_once
from claim_check.aws.regions import region_of
from claim_check.aws.session import Clients
from claim_check.aws.sqs import SqsQueue, attributes_of, trace_context_kept
from claim_check.messages.delivery import OutgoingMessage, SendResult
from claim_check.spec.wire_format import ATTRIBUTE_EVENT_TYPE, ATTRIBUTE_TRACEPARENT, EVENT_SOURCE
from claim_check.telemetry import trace_context

_MAX_TRACE_HEADER: Final = 500  # EventBridge rejects the whole call for a longer one


def _service_of(destination: str) -> str:
    return destination.split(":")[2] if destination.startswith("arn:") else "sqs"


def _is_from_another_trace(message: OutgoingMessage) -> bool:
    """Return whether instrumentation would change the message's trace. If not, it can add its span and baggage."""
    own, current = message.attributes.get(ATTRIBUTE_TRACEPARENT), trace_context().get(ATTRIBUTE_TRACEPARENT, "")
    return own is not None and str(own.value).split("-")[:2] != current.split("-")[:2]  # the version and trace ID


class Destinations:
    """A `MessageSender` that accepts a queue URL, or the ARN of a topic or event bus, as the destination."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    def send_batch(self, destination: str, messages: Sequence[OutgoingMessage]) -> list[SendResult]:
        service = _service_of(destination)
        if service == "sqs":
            return SqsQueue(self._client_for(destination)).send_batch(destination, messages)
        if service == "sns":
            with trace_context_kept([message for message in messages if _is_from_another_trace(message)]):
                return self._publish(destination, messages)
        return self._put(destination, messages)

    def _client_for(self, destination: str) -> Any:
        """Return a client in the destination's Region, which can differ from this process's Region."""
        return self._clients.client(_service_of(destination), region_of(destination))

    def _publish(self, topic: str, messages: Sequence[OutgoingMessage]) -> list[SendResult]:
        """Send the messages in one SNS ``PublishBatch`` call, whose response has the same shape as SQS's."""
        entries = []
        for index, message in enumerate(messages):
            optional = {"MessageGroupId": message.group_id, "MessageDeduplicationId": message.deduplication_id}
            entries.append(
                {
                    "Id": str(index),
                    "Message": message.body,
                    "MessageAttributes": attributes_of(message),
                    **{name: value for name, value in optional.items() if value is not None},
                }
            )
        return send_once(
            lambda: self._client_for(topic).publish_batch(TopicArn=topic, PublishBatchRequestEntries=entries),
            results_by_id,
            count=len(messages),
            service="SNS",
            to_check="the topic's ARN, sns:Publish and the KMS key",
        )

    def _put(self, bus: str, messages: Sequence[OutgoingMessage]) -> list[SendResult]:
        """Send the messages in one ``PutEvents`` call. Events have no attributes, so rules match on the envelope."""
        entries: list[dict[str, Any]] = [
            {
                "EventBusName": bus,
                "Source": EVENT_SOURCE,
                "DetailType": str(message.attributes[ATTRIBUTE_EVENT_TYPE].value),
                "Detail": message.body,
            }
            for message in messages
        ]
        for entry, message in zip(entries, messages, strict=True):
            if message.trace_header and len(message.trace_header) <= _MAX_TRACE_HEADER:
                entry["TraceHeader"] = message.trace_header
        return send_once(
            lambda: self._client_for(bus).put_events(Entries=entries),
            results_in_order,
            count=len(messages),
            service="EventBridge",
            to_check="the ARN of the event bus, events:PutEvents and the KMS key",
        )
