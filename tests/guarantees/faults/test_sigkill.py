"""Each event takes effect once if a real worker process gets SIGKILL between any two calls.

The calls are recorded from an uninterrupted run. A kill after one call is the same as a kill before the next, so only
the last call is tried both ways. Another worker then takes over. The queue must end up empty, with only the bad
messages in the DLQ, each with its reason.
"""

import hashlib
import json
import signal
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from multiprocessing import Pipe

import boto3
import pytest

from claim_check.aws.session import Clients
from claim_check.errors import ErrorCode
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import encode
from claim_check.messages.payload_kinds import Claim, Inline
from claim_check.spec import object_keys
from claim_check_ops.local import EmbeddedAws
from tests.guarantees.faults.killable_worker import STOPPED, Calls, Place, work, work_until_stopped
from tests.support.chaos import start_process
from tests.support.effort import boundaries_of

pytestmark = [pytest.mark.integration, pytest.mark.slow]

REGION = "us-east-1"
TENANT, EVENT_TYPE = "t-1", "DocumentUploaded"
CONTENT = b"a payload that is read in one piece"
PATIENCE_SECONDS = 600.0
AN_HOUR = 3600.0


@pytest.fixture(scope="module")
def aws() -> Iterator[EmbeddedAws]:
    with EmbeddedAws() as started:
        yield started


@pytest.fixture(scope="module")
def clients(aws: EmbeddedAws) -> Clients:
    with pytest.MonkeyPatch.context() as patch:
        for name, value in aws.environment().items():
            patch.setenv(name, value)
        found = Clients(boto3.Session(region_name=REGION))
        assert all(one.meta.endpoint_url == aws.endpoint_url for one in (found.s3, found.sqs, found.dynamodb))
    return found


def make_place(clients: Clients) -> Place:
    """Queues, bucket and tables of one pass, and a message of every kind in the source queue."""
    name = uuid.uuid4().hex[:12]
    place = Place(
        queue_url=clients.sqs.create_queue(QueueName=f"{name}-source", Attributes={"VisibilityTimeout": "1"})[
            "QueueUrl"
        ],
        dlq_url=clients.sqs.create_queue(QueueName=f"{name}-dlq")["QueueUrl"],
        bucket=f"{name}-payloads",
        inbox=f"{name}-inbox",
        documents=f"{name}-documents",
    )
    clients.s3.create_bucket(Bucket=place.bucket)
    for table in (place.inbox, place.documents):
        clients.dynamodb.create_table(
            TableName=table,
            BillingMode="PAY_PER_REQUEST",
            KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "pk", "AttributeType": "S"}],
        )
    sha256 = hashlib.sha256(CONTENT).hexdigest()
    key = object_keys.object_key(tenant_id=TENANT, event_type=EVENT_TYPE, idempotency_key="claim", sha256=sha256)
    clients.s3.put_object(Bucket=place.bucket, Key=key, Body=CONTENT, ContentType="text/plain")
    claim = Claim(bucket=place.bucket, key=key, content_type="text/plain", content_length=len(CONTENT), sha256=sha256)
    bodies = [encode(envelope("claim", claim)), *(encode(envelope(name)) for name in ("flaky", "poison")), "nonsense"]
    for body in bodies:
        clients.sqs.send_message(QueueUrl=place.queue_url, MessageBody=body)
    return place


def envelope(name: str, payload: Inline | Claim | None = None) -> Envelope:
    return Envelope(
        message_id=name,
        event_type=EVENT_TYPE,
        tenant_id=TENANT,
        idempotency_key=name,
        payload=payload or Inline(content_type="application/json", body="{}"),
        domain_ref={},
    )


def check(place: Place, clients: Clients) -> None:
    effects = clients.dynamodb.scan(TableName=place.documents, ConsistentRead=True)["Items"]
    assert {item["pk"]["S"]: item["times"]["N"] for item in effects} == {"claim": "1", "flaky": "1"}
    copies = clients.sqs.receive_message(QueueUrl=place.dlq_url, MaxNumberOfMessages=10, MessageAttributeNames=["All"])[
        "Messages"
    ]
    reasons = [json.loads(copy["MessageAttributes"]["deadLettered"]["StringValue"])["errorCode"] for copy in copies]
    assert set(reasons) == {"Unreadable", ErrorCode.INVALID_ENVELOPE}
    assert all(reasons.count(reason) <= 2 for reason in reasons), "at worst two copies"
    rows = clients.dynamodb.scan(TableName=place.inbox, ConsistentRead=True)["Items"]
    states = sorted(row["state"]["S"] for row in rows)
    assert states == ["COMPLETED", "COMPLETED", "DEAD_LETTERED", "DEAD_LETTERED"]


def kill_at(index: int, *, after: bool, aws: EmbeddedAws, place: Place) -> None:
    """Start a worker, and kill it at a call."""
    told, telling = Pipe(duplex=False)
    with telling:
        process = start_process(work_until_stopped, aws.process_environment(), place, telling, (index, after))
    calls = []
    try:
        while told.poll(PATIENCE_SECONDS) and (name := told.recv()) != STOPPED:
            calls.append(name)
    finally:
        process.kill()
        process.join()
        told.close()
    assert process.exitcode == -signal.SIGKILL, "killed, and by nothing else"
    assert len(calls) == index + 1, "it stopped at the call that was chosen"


def test_processing_recovers_from_a_sigkill_at_any_call(aws: EmbeddedAws, clients: Clients) -> None:
    recorded: list[str] = []
    place = make_place(clients)
    work(place, clients, Calls(recorded.append))
    check(place, clients)
    assert {"take", "open", "read", "complete", "replace", "send_batch", "change_visibility", "delete_message"} == set(
        recorded
    )

    def take_over(place: Place, index: int, *, after: bool) -> None:
        try:
            work(place, clients, Calls(lambda _: None), ahead=AN_HOUR)
            check(place, clients)
        except AssertionError as error:
            error.add_note(f"killed {'after' if after else 'before'} call {index} of {recorded}")
            raise

    boundaries = [(index, False) for index, _ in boundaries_of(recorded, every=8)] + [(len(recorded) - 1, True)]
    with ThreadPoolExecutor(2) as pool:  # they mostly wait for messages to return
        successors = []
        for index, after in boundaries:
            place = make_place(clients)
            kill_at(index, after=after, aws=aws, place=place)
            successors.append(pool.submit(take_over, place, index, after=after))
    for successor in successors:
        successor.result()
