"""Checks that a worker's queue keeps a message long enough to retry it for the whole ``retry_for`` period.

The constructs make the same check at synthesis.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.aws.failures import code_of
from claim_check.backoff import receives_for_retries, retention_for_retries
from claim_check.errors import InvalidSetting
from claim_check.limits import SQS_MAX_RECEIVE_COUNT
from claim_check.messages.delivery import is_fifo

if TYPE_CHECKING:
    from mypy_boto3_sqs import SQSClient

    from claim_check.settings import ConsumerSettings
    from claim_check.telemetry import Telemetry


def check_retry_for(client: SQSClient, settings: ConsumerSettings, telemetry: Telemetry) -> None:
    """Raise `InvalidSetting` if SQS would move or delete a message that is still being retried."""
    try:
        attributes = client.get_queue_attributes(
            QueueUrl=settings.queue_url, AttributeNames=["RedrivePolicy", "MessageRetentionPeriod"]
        )["Attributes"]
    except (ClientError, BotoCoreError) as error:  # a worker must be able to start during an outage
        telemetry.log("warning", f"the queue was not checked against retry_for: GetQueueAttributes: {code_of(error)}")
        return
    seconds = settings.retry_for_seconds
    setting = f"{settings.variable('retry_for_seconds')} = {seconds}"
    fifo = is_fifo(settings.queue_url)
    count = json.loads(attributes.get("RedrivePolicy") or "{}").get("maxReceiveCount")
    receives = receives_for_retries(seconds, max_attempts=settings.max_attempts, fifo=fifo)
    if count is not None and int(count) < receives:
        raise InvalidSetting(
            f"{setting}: needs a maxReceiveCount of at least {receives}, and the queue has {count}. Fix: retry for a "
            f"shorter time, or raise the count in the queue's redrive policy, up to {SQS_MAX_RECEIVE_COUNT}"
        )
    retention = int(attributes["MessageRetentionPeriod"])
    least = retention_for_retries(seconds, fifo=fifo)
    if retention < least:
        raise InvalidSetting(
            f"{setting}: needs a MessageRetentionPeriod of at least {least} s, and the queue has {retention} s. "
            "Fix: retry for a shorter time, or keep messages longer"
        )
