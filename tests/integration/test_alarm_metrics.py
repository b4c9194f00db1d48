"""Every metric that an alarm watches is one that the code or AWS really emits."""

import io
import json
from pathlib import Path
from typing import Any

import pytest
from botocore.awsrequest import AWSPreparedRequest, AWSResponse
from botocore.compat import HTTPHeaders
from urllib3 import HTTPResponse

from claim_check import Claim, Envelope
from claim_check.aws.powertools import PowertoolsTelemetry
from claim_check.aws.session import Clients
from claim_check.aws.wiring import consumer
from claim_check.errors import ErrorCode
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope_codec import encode
from claim_check.metrics import METRIC_DIMENSION, METRIC_NAMESPACE, Metric
from claim_check.runtime import Runtime
from claim_check.spec.object_keys import object_key
from tests.support.demo_code import Deployment, Documents
from tests.support.metric_sources import emits, services, watched
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def run(documents: Deployment, small_files: None) -> Documents:  # noqa: ARG001 - a fixture cannot use `usefixtures`
    """One run of the messages of ``make run``."""
    result = Documents(documents)
    result.execute()
    return result


def emitted(documents: list[dict[str, Any]]) -> set[tuple[str, str, tuple[str, ...]]]:
    """Namespace, name and dimensions of every metric in captured EMF; a dimension must have a value."""
    found = set()
    for document in documents:
        for directive in document["_aws"]["CloudWatchMetrics"]:
            for dimensions in directive["Dimensions"]:
                assert all(document[dimension] for dimension in dimensions)
                found |= {(directive["Namespace"], one["Name"], tuple(dimensions)) for one in directive["Metrics"]}
    return found


def denied_read(documents: Deployment, capsys: pytest.CaptureFixture[str]) -> list[dict[str, Any]]:
    """EMF of a consumer whose read S3 denies; the emulator denies nobody, so the answer is made up."""
    clients = Clients(documents.aws.session)

    def deny(request: AWSPreparedRequest, **_: object) -> AWSResponse:
        body = io.BytesIO(b"<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>")
        return AWSResponse(request.url, 403, HTTPHeaders(), HTTPResponse(body=body, status=403, preload_content=False))

    clients.s3.meta.events.register("before-send.s3.GetObject", deny)  # type: ignore[arg-type]  # it may answer
    telemetry = PowertoolsTelemetry(service=documents.consumer.consumer)
    denied = consumer(
        documents.consumer, handler=lambda *_: None, clients=clients, runtime=Runtime(telemetry=telemetry)
    )
    claim = Claim(
        bucket=documents.consumer.bucket,
        key=object_key(tenant_id="t-1", event_type="Denied", idempotency_key="denied", sha256="0" * 64),
        content_type="text/plain",
        content_length=1,
        sha256="0" * 64,
    )
    envelope = Envelope(
        message_id="denied",
        event_type="Denied",
        tenant_id="t-1",
        idempotency_key="denied",
        payload=claim,
        domain_ref={},
    )
    capsys.readouterr()
    delivery = Delivery(sqs_message_id="denied", receipt_handle="none", body=encode(envelope))
    (outcome,) = denied.handle([delivery], remaining_seconds=30)
    assert not outcome.acknowledged
    lines = capsys.readouterr().out.splitlines()
    return [json.loads(line) for line in lines if '"_aws"' in line]


def last_words(documents: Deployment) -> list[dict[str, Any]]:
    """EMF of the consumer; that of a batch can be read a moment after its messages are settled."""

    def told() -> list[dict[str, Any]]:
        found = documents.aws.lambda_metrics(documents.consumer_function)
        names = {name for document in found for name in document}
        return found if {ErrorCode.MISSING_PAYLOAD, ErrorCode.CHECKSUM_MISMATCH} <= names else []

    return wait_until(told, what="the metrics of the last errors")


def blocked_group(blocking: Deployment) -> list[dict[str, Any]]:
    """EMF of a consumer that may dead-letter nothing, and has met a message that cannot succeed."""
    blocking.aws.sqs.send_message(
        QueueUrl=blocking.consumer.queue_url, MessageBody="{", MessageGroupId="bad", MessageDeduplicationId="bad"
    )

    def told() -> list[dict[str, Any]]:
        found = blocking.aws.lambda_metrics(blocking.consumer_function)
        return found if any(Metric.GROUP_BLOCKED in document for document in found) else []

    emf = wait_until(told, what="a blocked group to be told of")
    blocking.aws.sqs.purge_queue(QueueUrl=blocking.consumer.queue_url)  # it would block its group for good
    return emf


def test_every_alarm_watches_a_metric_that_is_emitted(
    *,
    documents: Deployment,
    blocking: Deployment,
    assembly: Path,
    blocking_assembly: Path,
    run: Documents,
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert run.problems == []
    captured = last_words(documents)
    captured += denied_read(documents, capsys)
    captured += blocked_group(blocking)
    captured += documents.aws.lambda_metrics(documents.producer_function)
    found = emitted(captured)
    templates = [*assembly.glob("*.template.json"), *blocking_assembly.glob("*.template.json")]
    assert len(templates) >= 3
    every = [one for path in templates for one in watched(json.loads(path.read_text(encoding="utf-8")))]
    assert [(one.where, one.kind) for one in every if one.kind not in found and not emits(*one.kind)] == []
    own = {one.kind for one in every if one.namespace == METRIC_NAMESPACE}
    assert {ErrorCode.MISSING_PAYLOAD, ErrorCode.CHECKSUM_MISMATCH, ErrorCode.ACCESS_DENIED} <= {
        name for _, name, _ in own & found
    }
    assert {Metric.FAILING, Metric.TAMPERING} <= {name for _, name, _ in own & found}
    seen = {Metric.GROUP_BLOCKED, Metric.PAYLOAD_RETENTION_LEFT, Metric.NEW, Metric.PROCESSED, Metric.PUBLISHED}
    assert seen <= {name for _, name, _ in own & found}, "watched as the deployed functions emit them"


def test_deployed_functions_emit_the_service_names_that_alarms_watch(
    documents: Deployment, assembly: Path, run: Documents
) -> None:
    assert run.problems == []
    emf = [
        document
        for function in (documents.consumer_function, documents.producer_function)
        for document in documents.aws.lambda_metrics(function)
    ]
    names = {document[METRIC_DIMENSION] for document in emf}
    (template,) = (json.loads(path.read_text(encoding="utf-8")) for path in assembly.glob("Documents.template.json"))
    assert {documents.consumer.service, documents.producer.service} <= names <= services(template)
