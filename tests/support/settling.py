"""Waits until the consumers on the emulator have finished their work.

A message's results appear one by one: the handler's writes, a copy in the DLQ, the inbox row's final state. Waiting for
one of them says nothing about the next. But a message is deleted last, so an empty queue means that they're all there.
"""

import json

from claim_check_ops.local import EmbeddedAws
from claim_check_ops.local.embedded_aws import ACCOUNT_ID, REGION
from claim_check_ops.shell.aws import event_source_mappings
from tests.support.waiting import wait_until


def settle(aws: EmbeddedAws, *queue_urls: str) -> None:
    """Wait until the queues are all empty at the same moment, counting delayed messages and those in flight.

    This can't see an event that S3, SNS, EventBridge, or an outbox has yet to deliver, so first wait for a sign of its
    arrival. Logs and metrics can appear after the deletion, so poll for them.

    Args:
        aws: The emulator.
        queue_urls: The queues. By default, all that trigger a function. Name a worker's queue yourself.
    """
    names = [url.rpartition("/")[2] for url in queue_urls] or _polled_queues(aws)
    assert names, "No queue triggers a function. Fix: pass the queue's URL."

    def are_empty() -> bool:
        messages = _queued_messages(aws)
        return not any(messages[name] for name in names)

    wait_until(are_empty, what=f"the messages in {', '.join(names)}", interval=0.1)


def _queued_messages(aws: EmbeddedAws) -> dict[str, list[dict]]:
    """Return every queue's messages, by the queue's name, without receiving them."""
    queues = json.loads(aws.request("/_ministack/sqs/messages"))["messages"][ACCOUNT_ID][REGION]
    return {url.rpartition("/")[2]: messages for url, messages in queues.items()}


def _polled_queues(aws: EmbeddedAws) -> list[str]:
    sources = [one["EventSourceArn"] for one in event_source_mappings(aws.lambda_) if one["State"] == "Enabled"]
    return [arn.rpartition(":")[2] for arn in sources if ":sqs:" in arn]
