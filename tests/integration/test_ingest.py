"""The ingests, deployed: S3's real notifications, and crafted ones through the real queue."""

import json
import random
import uuid
from dataclasses import replace
from functools import partial
from typing import Any
from urllib.parse import quote_plus

import pytest

from claim_check.aws.session import Clients
from claim_check.aws.wiring import ledger_reconciliation
from claim_check.dead_letters.messages import dead_letter_reason
from claim_check.ingest.ledger import LedgerRow
from claim_check.ingest.table import DynamoDbLedger
from claim_check.messages.delivery import Delivery, from_api
from claim_check.metrics import Metric
from claim_check.runtime import Runtime
from claim_check_ops.local import EmbeddedAws
from tests.integration.conftest import OutputsOf
from tests.support.demo_code import Ingest, IngestDeployment, find_ingests
from tests.support.effort import effort
from tests.support.settling import settle
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def ingests(embedded_aws: EmbeddedAws, outputs_of: OutputsOf) -> list[IngestDeployment]:
    return find_ingests(embedded_aws, [outputs_of("ingest")])


@pytest.fixture(scope="module")
def direct(ingests: list[IngestDeployment]) -> IngestDeployment:
    return ingests[0]


@pytest.fixture(scope="module")
def ingest_run(ingests: list[IngestDeployment]) -> Ingest:
    """One run of the objects of ``make run``."""
    result = Ingest(ingests)
    result.execute()
    return result


def test_ingest_scenario_leaves_every_object_in_the_expected_state(ingest_run: Ingest) -> None:
    assert ingest_run.problems == []


def test_a_lost_notification_is_found_by_the_reconciliation(ingest_run: Ingest) -> None:
    assert ingest_run.rows[-1].name == "notification lost"
    assert "present: Reconciliation" in ingest_run.rows[-1].values


def test_ingest_scenario_detects_a_missing_inventory_row(ingest_run: Ingest) -> None:
    one = ingest_run.dropped[0]
    one.where.aws.dynamodb.delete_item(TableName=one.where.table, Key={"pk": {"S": one.key}})
    assert "inventory" in str(ingest_run.look()[0].problems)


# --- Crafted notifications ------------------------------------------------------------------------------------------


def record(where: IngestDeployment, key: str, *, name: str = "ObjectCreated:Put", **of_object: Any) -> dict[str, Any]:
    return {
        "eventVersion": "2.1",
        "eventSource": "aws:s3",
        "eventTime": "2026-11-30T06:24:30.561Z",
        "eventName": name,
        "s3": {
            "bucket": {"name": where.settings.bucket},
            "object": {"key": quote_plus(key, safe="/"), **of_object},
        },
    }


def send(where: IngestDeployment, body: object) -> str:
    """Put a message into an ingest's queue; its id."""
    text = body if isinstance(body, str) else json.dumps(body)
    return where.aws.sqs.send_message(QueueUrl=where.settings.queue_url, MessageBody=text)["MessageId"]


def written(where: IngestDeployment, content: bytes, *, quietly: bool = True) -> tuple[str, dict[str, Any]]:
    """An object outside of what S3 notifies of, and what a notification would say of it."""
    key = f"{'quiet' if quietly else 'incoming'}/{uuid.uuid4().hex} +ü.txt"
    answer = where.aws.s3.put_object(Bucket=where.settings.bucket, Key=key, Body=content)
    etag = answer["ETag"].strip('"')
    return key, {"size": len(content), "eTag": etag, "versionId": answer["VersionId"]}


def row_of(where: IngestDeployment, key: str) -> LedgerRow | None:
    ledger = DynamoDbLedger(where.aws.dynamodb, where.settings.ledger_table)
    return ledger.read(bucket=where.settings.bucket, key=key)


def listed(where: IngestDeployment, key: str) -> Any:
    answer = where.aws.dynamodb.get_item(TableName=where.table, Key={"pk": {"S": key}}, ConsistentRead=True)
    return answer.get("Item")


def counted(where: IngestDeployment, metric: str) -> float:
    """Sum of a metric that the ingester emitted so far."""
    name = where.aws.lambda_.list_functions()["Functions"]
    (function,) = [
        one["FunctionName"]
        for one in name
        if one.get("Environment", {}).get("Variables", {}).get("CLAIM_CHECK_INGEST_NAME") == where.settings.name
        and "CLAIM_CHECK_INGEST_APPLY_PUT" in one["Environment"]["Variables"]
    ]
    return sum(sum(one.get(metric, [])) for one in where.aws.lambda_metrics(function))


def dead_lettered(where: IngestDeployment) -> dict[str, str]:
    """Codes of what is in the DLQ, by the id of the message that was dead-lettered."""
    found: dict[str, str] = {}
    while messages := where.aws.sqs.receive_message(
        QueueUrl=where.settings.dlq_url or "",
        MaxNumberOfMessages=10,
        VisibilityTimeout=1,
        AttributeNames=["All"],
        MessageAttributeNames=["All"],
    ).get("Messages", []):
        reasons = [dead_letter_reason(_delivery(message)) for message in messages]
        found |= {reason.original_message_id: reason.error_code for reason in reasons if reason}
    return found


def _delivery(message: Any) -> Delivery:
    return from_api(message, queue="")


@pytest.mark.parametrize("seed", range(6))
def test_shuffled_and_duplicated_events_leave_the_newest_version(direct: IngestDeployment, seed: int) -> None:
    """Put, overwritten, deleted, put again: the worked example, shuffled and each twice."""
    key = f"quiet/{uuid.uuid4().hex}"
    place: Any = {"Bucket": direct.settings.bucket, "Key": key}
    said = []
    for number, content in enumerate((b"one", b"two", None, b"three")):
        sequencer = {"sequencer": f"0055AED6DCD9028{number}E5"}
        if content is None:
            marker = direct.aws.s3.delete_object(**place)["VersionId"]
            said.append(
                record(direct, key, name="ObjectRemoved:DeleteMarkerCreated", versionId=marker, eTag="", **sequencer)
            )
            continue
        answer = direct.aws.s3.put_object(**place, Body=content)
        facts: dict[str, Any] = {
            "size": len(content),
            "eTag": answer["ETag"].strip('"'),
            "versionId": answer["VersionId"],
        }
        said.append(record(direct, key, **facts, **sequencer))
    newest = said[-1]["s3"]["object"]
    shuffled = [*said, *said]
    random.Random(seed).shuffle(shuffled)
    for one in shuffled:
        send(direct, {"Records": [one]})

    settle(direct.aws, direct.settings.queue_url)
    assert row_of(direct, key).version_id == newest["versionId"]
    assert listed(direct, key)["versionId"] == {"S": newest["versionId"]}
    assert listed(direct, key)["size"] == {"N": "5"}


def test_objects_are_ingested_from_every_notification_format(direct: IngestDeployment) -> None:
    keys, bodies = [], []
    for number in range(4):
        key, facts = written(direct, b"hello")
        keys.append(key)
        one = record(direct, key, **facts, sequencer=f"0055AED6DCD90281E{number}")
        event_bridge = {
            "id": str(uuid.uuid4()),
            "source": "aws.s3",
            "detail-type": "Object Created",
            "detail": {
                "bucket": {"name": direct.settings.bucket},
                "object": {
                    "key": key,
                    "size": facts["size"],
                    "etag": facts["eTag"],
                    "version-id": facts["versionId"],
                    "sequencer": "0055AED6DCD90281E5",
                },
                "reason": "PutObject",
            },
        }
        sns = {"Type": "Notification", "TopicArn": "arn:aws:sns:x", "Message": json.dumps({"Records": [one]})}
        bodies.append([{"Records": [one]}, sns, event_bridge, one][number])
    several = {"Records": [bodies.pop()]}
    extra, facts = written(direct, b"hello")
    several["Records"].append(record(direct, extra, **facts, sequencer="0055AED6DCD90281E9"))
    for body in (*bodies, several):
        send(direct, body)
    for key in (*keys, extra):
        wait_until(partial(listed, direct, key), what="every way to arrive")


def test_s3_test_events_and_unknown_events_are_acknowledged_and_counted(direct: IngestDeployment) -> None:
    before = {metric: counted(direct, metric) for metric in (Metric.INGEST_IGNORED, Metric.INGEST_UNKNOWN)}
    send(direct, {"Service": "Amazon S3", "Event": "s3:TestEvent", "Bucket": direct.settings.bucket})
    send(direct, {"Records": [record(direct, "quiet/x", name="ObjectTagging:Put", eTag="0" * 32)]})
    send(direct, {"Records": [record(direct, "quiet/x", name="ObjectAnnotated:Put")]})

    def told() -> bool:
        return (
            counted(direct, Metric.INGEST_IGNORED) >= before[Metric.INGEST_IGNORED] + 2
            and counted(direct, Metric.INGEST_UNKNOWN) >= before[Metric.INGEST_UNKNOWN] + 1
        )

    wait_until(told, what="the counts")
    settle(direct.aws, direct.settings.queue_url)


@pytest.mark.parametrize("body", ["no JSON", "{}", '{"Records": 5}', '{"Records": [{"s3": {}}]}'])
def test_invalid_notification_is_dead_lettered(direct: IngestDeployment, body: str) -> None:
    message_id = send(direct, body)
    found = wait_until(lambda: dead_lettered(direct).get(message_id), what="the dead-lettered message")
    assert found == "InvalidNotification"


def test_notification_from_an_unexpected_bucket_is_dead_lettered(direct: IngestDeployment) -> None:
    foreign = record(direct, "incoming/x", size=1, eTag="0" * 32, sequencer="01")
    foreign["s3"]["bucket"]["name"] = "somebody-elses"
    message_id = send(direct, {"Records": [foreign]})
    found = wait_until(lambda: dead_lettered(direct).get(message_id), what="the dead-lettered message")
    assert found == "UntrustedReference"


def test_lifecycle_expiration_is_applied_as_a_delete(direct: IngestDeployment) -> None:
    key, facts = written(direct, b"hello")
    send(direct, {"Records": [record(direct, key, **facts, sequencer="0055AED6DCD90281E1")]})
    wait_until(lambda: listed(direct, key), what="the object")
    marker = direct.aws.s3.delete_object(Bucket=direct.settings.bucket, Key=key)["VersionId"]
    expired = record(
        direct, key, name="LifecycleExpiration:DeleteMarkerCreated", versionId=marker, sequencer="0055AED6DCD90281E2"
    )
    send(direct, {"Records": [expired]})
    wait_until(lambda: listed(direct, key) is None, what="its removal")
    row = row_of(direct, key)
    assert row is not None
    assert row.object is None
    assert row.ttl is not None


@pytest.mark.slow
def test_prepopulated_bucket_is_reconciled_in_one_run(ingests: list[IngestDeployment]) -> None:
    """Its keys are listed on several pages, which are short in the sample."""
    where, total, page = ingests[1], effort(5000, sample=275), effort(1000, sample=125)
    clients = Clients(where.aws.session)
    clients.s3.meta.events.register(
        "provide-client-params.s3.ListObjectsV2", lambda params, **_: params.update(MaxKeys=page)
    )
    name = f"there-before-{uuid.uuid4().hex[:8]}"
    where.aws.s3.create_bucket(Bucket=name)
    queue = where.aws.sqs.create_queue(QueueName=name)["QueueUrl"]
    for number in range(total):
        where.aws.s3.put_object(Bucket=name, Key=f"{number:05}", Body=b"x")
    settings = replace(where.reconciliation, name=name, bucket=name, queue_url=queue, grace_seconds=0, rate=3000)
    found = ledger_reconciliation(settings, clients=clients, runtime=Runtime()).run(restart=True)
    assert (found.status, found.counts["listed"], found.counts["new"]) == ("finished", total, total)
    counts = where.aws.sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["ApproximateNumberOfMessages"])
    assert counts["Attributes"]["ApproximateNumberOfMessages"] == str(total)
