"""A worker's ``retry_for``, and a handler's wait, are compared with the attributes of the queue."""

import json
import uuid

import pytest

from claim_check import RetryLater
from claim_check.aws import wiring
from claim_check.aws.session import Clients
from claim_check.errors import InvalidSetting
from claim_check.runtime import Runtime
from tests.support.compressed_pipeline import CompressedPipeline
from tests.support.fakes.telemetry import RecordedTelemetry
from tests.support.harness import documents, settings

pytestmark = pytest.mark.integration


def make_queue(clients: Clients, *, receives: int | None, retention: int = 86_400) -> str:
    name = uuid.uuid4().hex
    attributes = {"MessageRetentionPeriod": str(retention)}
    if receives is not None:
        dlq = clients.sqs.create_queue(QueueName=f"{name}-dlq")["QueueUrl"]
        arn = clients.sqs.get_queue_attributes(QueueUrl=dlq, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
        attributes["RedrivePolicy"] = json.dumps({"deadLetterTargetArn": arn, "maxReceiveCount": receives})
    return clients.sqs.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]  # type: ignore[arg-type]


def warnings_of_worker(clients: Clients, url: str) -> str:
    telemetry = RecordedTelemetry()
    chosen = settings(queue_url=url, retry_for_seconds=600)
    wiring.worker(chosen, handler=documents, clients=clients, runtime=Runtime(telemetry=telemetry))
    return "".join(map(str, telemetry.lines))


@pytest.mark.parametrize("receives", [16, None])
def test_worker_logs_no_warning_if_max_receive_count_is_unset_or_covers_the_retry_period(
    clients: Clients, receives: int | None
) -> None:
    assert warnings_of_worker(clients, make_queue(clients, receives=receives)) == ""


def test_too_low_a_max_receive_count_is_rejected(clients: Clients) -> None:
    with pytest.raises(InvalidSetting, match="maxReceiveCount of at least 16, and the queue has 15"):
        warnings_of_worker(clients, make_queue(clients, receives=15))


def test_too_short_a_retention_is_rejected(clients: Clients) -> None:
    with pytest.raises(InvalidSetting, match="MessageRetentionPeriod of at least 1200 s, and the queue has 600 s"):
        warnings_of_worker(clients, make_queue(clients, receives=None, retention=600))


def test_unreadable_queue_attributes_cause_only_a_warning(clients: Clients) -> None:
    url = make_queue(clients, receives=None)
    clients.sqs.delete_queue(QueueUrl=url)
    assert "was not checked against retry_for" in warnings_of_worker(clients, url)


def test_a_wait_beyond_the_queues_retention_is_dead_lettered(embedded_aws):
    def wait(*_):
        raise RetryLater("not yet", seconds=7200, waiting=True)

    pipeline = CompressedPipeline(embedded_aws)
    embedded_aws.sqs.set_queue_attributes(QueueUrl=pipeline.queue_url, Attributes={"MessageRetentionPeriod": "3600"})
    pipeline.publish()
    pipeline.deliver(wait)
    assert "Waiting" in pipeline.command("dlq", "list")
