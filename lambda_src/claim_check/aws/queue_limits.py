"""Reads a queue's limits, for a handler's waits and to check a worker's ``retry_for`` period.

The constructs check ``retry_for`` at synthesis too.
"""

import json
import math

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.aws.failures import code_of
from claim_check.errors import InvalidSetting
from claim_check.messages.delivery import QueueLimits, is_fifo
from claim_check.settings import ConsumerSettings
from claim_check.spec.backoff import receives_for_retries, retention_for_retries
from claim_check.spec.limits import SQS_MAX_RECEIVE_COUNT
from claim_check.telemetry import Telemetry
lazy from claim_check.stub_types import SQSClient


def read_limits(client: SQSClient, queue_url: str, telemetry: Telemetry, *, to_check: str) -> QueueLimits | None:
    """Return a queue's limits. If SQS doesn't provide them, log that ``to_check`` wasn't checked, and return None."""
    try:
        attributes = client.get_queue_attributes(
            QueueUrl=queue_url, AttributeNames=["RedrivePolicy", "MessageRetentionPeriod"]
        ).get("Attributes", {})
    except (ClientError, BotoCoreError) as error:
        telemetry.log("warning", f"the queue was not checked against {to_check}: GetQueueAttributes: {code_of(error)}")
        return None
    retention = attributes.get("MessageRetentionPeriod", 0)  # an emulator may not have it
    count = json.loads(attributes.get("RedrivePolicy") or "{}").get("maxReceiveCount", 0)
    return QueueLimits(retention_seconds=int(retention) or math.inf, receives=int(count) or math.inf)


def check_retry_for(client: SQSClient, settings: ConsumerSettings, telemetry: Telemetry) -> None:
    """Raise `InvalidSetting` if SQS would move or delete a message that is still being retried."""
    limits = read_limits(client, settings.queue_url, telemetry, to_check="retry_for")
    if limits is None:  # a worker must be able to start during an outage
        return
    retention, count = limits
    seconds = settings.retry_for_seconds
    setting = f"{settings.variable('retry_for_seconds')} = {seconds}"
    fifo = is_fifo(settings.queue_url)
    receives = receives_for_retries(seconds, max_attempts=settings.max_attempts, fifo=fifo)
    if count < receives:
        raise InvalidSetting(
            f"{setting}: needs a maxReceiveCount of at least {receives}, and the queue has {count}. Fix: retry for a "
            f"shorter time, or raise the count in the queue's redrive policy, up to {SQS_MAX_RECEIVE_COUNT}"
        )
    least = retention_for_retries(seconds, fifo=fifo)
    if retention < least:
        raise InvalidSetting(
            f"{setting}: needs a MessageRetentionPeriod of at least {least} s, and the queue has {retention} s. "
            "Fix: retry for a shorter time, or keep messages longer"
        )
