"""``claim-check dlq`` as an operator uses it, against the deployed application."""

import json
import os
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from claim_check import Claim, Event
from claim_check.aws.sqs import SqsQueue
from claim_check.aws.wiring import producer
from claim_check.dead_letters.archive import ArchivedMessage
from claim_check.dead_letters.bucket import S3DeadLetterArchive
from claim_check.dynamodb.client import from_dynamodb
from claim_check.dynamodb.inbox import inbox_row
from claim_check.errors import ErrorCode
from claim_check.inbox import InboxRow
from claim_check.messages.delivery import Delivery
from claim_check.runtime import Runtime
from claim_check.spec.tables import PARTITION_KEY, inbox_key
from claim_check_examples.documents import document_key
from tests.support.cli import run_cli
from tests.support.dead_letters import dead_letter_copy
from tests.support.demo_code import Deployment
from tests.support.deployed import run_command
from tests.support.effort import effort
from tests.support.loads import check_loaded, file_of, load, loading_pipeline
from tests.support.stored_data import Rejected
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration

BIN = Path(sys.executable).parent
TENANT = "tenant-dlq"
EXAMPLE = Path(__file__).parents[2] / "docs" / "examples" / "replay" / "replay_reason.sh"


@dataclass(frozen=True)
class Dead:
    """A dead-lettered event, and its SQS message ID in the DLQ."""

    message_id: str
    sqs_message_id: str
    claim: Claim | None


class Dlq:
    """A separate DLQ for the documents pipeline, and the CLI that reads it."""

    def __init__(self, documents: Deployment, folder: Path, *, fifo: bool = False) -> None:
        """Make queues: a staging one, whose messages are looked at before they are dead, and a DLQ."""
        self.documents, self.folder = documents, folder
        suffix = ".fifo" if fifo else ""
        attributes: Any = {"FifoQueue": "true"} if fifo else {}
        name = f"dlq-{uuid.uuid4().hex[:12]}"
        sqs = documents.aws.sqs
        self.dlq_url = sqs.create_queue(QueueName=f"{name}-dlq{suffix}", Attributes=attributes)["QueueUrl"]
        arn = sqs.get_queue_attributes(QueueUrl=self.dlq_url, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
        policy = json.dumps({"deadLetterTargetArn": arn, "maxReceiveCount": 1})
        self.source_url = sqs.create_queue(
            QueueName=f"{name}{suffix}", Attributes={**attributes, "RedrivePolicy": policy}
        )["QueueUrl"]
        self.queue = SqsQueue(documents.clients.sqs)
        settings = replace(documents.producer, queue_url=self.source_url)
        self.producer = producer(settings, clients=documents.clients, runtime=Runtime())

    def run(self, *arguments: str, dlq: bool = True, code: int = 0) -> Any:
        """Run the command; its document where it prints one."""
        command = ["dlq", *arguments, "--function", self.documents.consumer_function]
        command += ["--dlq-url", self.dlq_url] if dlq else []
        done = run_command(self.documents.aws, *command, XDG_STATE_HOME=str(self.folder))
        assert done.returncode == code, done.stdout + done.stderr
        return json.loads(done.stdout) if "--json" in arguments and code != 2 else done.stdout + done.stderr

    def receive(self, url: str) -> list[Delivery]:
        """Up to ten messages, hidden from then on."""
        return self.queue.receive_batch(url, count=10, wait_seconds=0, visibility_seconds=600, attempt_id=None)

    def everything(self, url: str) -> list[Delivery]:
        """All messages of a queue that can be received, polled until two answers are empty."""
        found: dict[str, Delivery] = {}
        empty = 0
        while empty <= 1:
            received = self.receive(url)
            found |= {one.sqs_message_id: one for one in received}
            empty = 0 if received else empty + 1
        return list(found.values())

    def dead(
        self, count: int = 1, *, group: str | None = None, queue: str | None = None, code: str = "HandlerFailed"
    ) -> list[Dead]:
        """Publish claims, and dead-letter them as the consumer does; their source is ``queue``, or one's own."""
        made = []
        fifo = self.dlq_url.endswith(".fifo")
        for _ in range(count):
            event = Event(
                tenant_id=TENANT,
                event_type="Scan",
                payload=b"%PDF-1.7 " + uuid.uuid4().hex.encode(),
                content_type="application/pdf",
                group_id=group,
            )
            published = self.producer.publish(event)
            (delivery,) = self.receive(self.source_url)
            named = replace(delivery, queue=queue or delivery.queue)
            copy = dead_letter_copy(named, code=code, attempts=5, now=time.time() - 60, fifo=fifo)
            (result,) = self.queue.send_batch(self.dlq_url, [copy])
            self.queue.delete_batch(self.source_url, [delivery.receipt_handle])
            claim = published.payload if isinstance(published.payload, Claim) else None
            made.append(Dead(published.message_id, result.sqs_message_id or "", claim))
        return made

    def row(self, dead: Dead) -> InboxRow | None:
        consumer = self.documents.consumer
        key = inbox_key(consumer=consumer.consumer, tenant_id=TENANT, idempotency_key=dead.message_id)
        answer = self.documents.aws.dynamodb.get_item(TableName=consumer.inbox_table, Key={PARTITION_KEY: {"S": key}})
        return inbox_row(from_dynamodb(answer["Item"])) if "Item" in answer else None

    def document(self, dead: Dead) -> bool:
        """Whether the handler's row of an event is there."""
        key = {"pk": {"S": document_key(TENANT, dead.message_id)}}
        return "Item" in self.documents.aws.dynamodb.get_item(TableName=self.documents.table, Key=key)

    def lose(self, dead: Dead) -> None:
        assert dead.claim is not None
        self.documents.aws.s3.delete_object(Bucket=dead.claim.bucket, Key=dead.claim.key)


@pytest.fixture
def dlq(documents: Deployment, tmp_path: Path) -> Dlq:
    return Dlq(documents, tmp_path)


@pytest.fixture
def fifo(documents: Deployment, tmp_path: Path) -> Dlq:
    return Dlq(documents, tmp_path, fifo=True)


def tens(count: int) -> Iterator[range]:
    for start in range(0, count, 10):
        yield range(start, min(start + 10, count))


@pytest.mark.slow
def test_list_reads_many_messages_and_leaves_them_all_visible(dlq: Dlq) -> None:
    count = effort(1000, sample=200)
    for numbers in tens(count):
        entries: Any = [{"Id": str(number), "MessageBody": f'{{"number":{number}}}'} for number in numbers]
        dlq.documents.aws.sqs.send_message_batch(QueueUrl=dlq.dlq_url, Entries=entries)
    listed = dlq.run("list", "--json")
    assert listed["seen"] == count
    assert listed["hidden"] == []
    (group,) = listed["groups"]
    assert (group["reason"], group["messages"]) == (ErrorCode.INVALID_ENVELOPE, count)
    assert len(dlq.everything(dlq.dlq_url)) == count


def test_list_groups_messages_and_shows_the_remaining_retention(dlq: Dlq) -> None:
    dlq.dead(3)
    table = dlq.run("list", "--messages")
    assert "HandlerFailed" in table
    assert TENANT in table
    assert "Read 3 messages." in table
    (group,) = dlq.run("list", "--json")["groups"]
    days = dlq.documents.consumer.inbox_ttl_seconds / 86_400
    assert group["retentionLeftDays"] == pytest.approx(days, abs=0.01)


def test_the_show_command_prints_the_object_key_only_with_the_reveal_option(dlq: Dlq) -> None:
    (dead, _) = dlq.dead(2)
    assert dead.claim is not None
    for identity in (dead.message_id, dead.sqs_message_id):
        (shown,) = dlq.run("show", identity, "--json")["messages"]
        assert shown["envelope"]["messageId"] == dead.message_id
        assert dead.claim.key not in json.dumps(shown)
    text = dlq.run("show", dead.message_id, "--reveal")
    assert dead.claim.key[-60:] in text.replace("\n", "").replace(" ", "")
    assert "is not among the dead-lettered messages (2 searched)" in dlq.run("show", "nobody", code=1)
    assert len(dlq.everything(dlq.dlq_url)) == 2


def test_redrive_previews_then_moves_messages_and_reports_those_left_behind(dlq: Dlq) -> None:
    """To the deployed consumer, which processes each once and marks it."""
    queue = dlq.documents.consumer.queue_url.rpartition("/")[2]
    moved = dlq.dead(5, queue=queue)
    (lost,) = dlq.dead(queue=queue)
    dlq.lose(lost)
    plan = dlq.run("redrive", "--to", queue, "--rate", "50", "--json", code=1)
    assert plan["dryRun"] is True
    assert (plan["messages"], len(plan["plan"])) == (5, 6)
    assert "Nothing was sent." in dlq.run("redrive", "--to", queue, code=1)
    assert not any(dlq.document(one) for one in moved)
    report = dlq.run("redrive", "--to", queue, "--go", "--rate", "50", "--settle", "5m", "--json", code=1)
    assert report["outcomes"] == {"completed": 5}
    assert [one["why"] for one in report["stayed"]] == [ErrorCode.MISSING_PAYLOAD]
    assert {one["messageId"] for one in report["moved"]} == {one.message_id for one in moved}
    assert all(dlq.document(one) for one in moved)
    assert {row.redriven for one in moved if (row := dlq.row(one))} == {1}
    assert [one.sqs_message_id for one in dlq.everything(dlq.dlq_url)] == [lost.sqs_message_id]


def test_redrive_sends_messages_to_their_source_queue_by_default(dlq: Dlq) -> None:
    dead = dlq.dead(12)
    report = dlq.run("redrive", "--go", "--no-canary", "--settle", "0s", "--rate", "100", "--json")
    assert len(report["moved"]) == 12
    arrived = dlq.everything(dlq.source_url)
    assert {one.redrive_round for one in arrived} == {1}
    assert {json.loads(one.body)["messageId"] for one in arrived} == {one.message_id for one in dead}
    assert dlq.everything(dlq.dlq_url) == []


def test_a_message_can_be_listed_and_redriven_after_sqs_itself_moves_it_to_the_dlq(dlq: Dlq) -> None:
    event = Event(tenant_id=TENANT, event_type="Scan", payload=b"%PDF", content_type="application/pdf")
    published = dlq.producer.publish(event)
    sqs = dlq.documents.aws.sqs
    for _ in range(2):
        sqs.receive_message(QueueUrl=dlq.source_url, VisibilityTimeout=0)
    (group,) = dlq.run("list", "--json")["groups"]
    assert (group["reason"], group["movedBySqs"]) == ("Untraced", 1)
    dlq.run("redrive", "--go", "--no-canary", "--settle", "0s")
    (arrived,) = dlq.everything(dlq.source_url)
    assert json.loads(arrived.body)["messageId"] == published.message_id


def test_redrive_stops_if_the_canary_times_out_and_can_be_resumed(dlq: Dlq) -> None:
    dlq.dead(3, queue=dlq.documents.consumer.queue_url.rpartition("/")[2])
    redrive = ("redrive", "--go", "--to", dlq.source_url.rpartition("/")[2], "--settle", "0s")  # nothing reads it
    stopped = dlq.run(*redrive, "--canary-timeout", "1s", code=1)
    assert "not completed within 1 s" in stopped
    assert "sent 1 message " in stopped
    assert "run the same command again" in stopped
    again = dlq.run(*redrive, "--no-canary")
    assert "sent 2 messages" in again
    assert len(dlq.everything(dlq.source_url)) == 3


def test_redrive_preserves_fifo_order(fifo: Dlq) -> None:
    sent = {group: [one.message_id for one in fifo.dead(12, group=group)] for group in ("a", "b")}
    report = fifo.run("redrive", "--go", "--no-canary", "--settle", "0s", "--rate", "100", "--json")
    assert len(report["moved"]) == 24
    arrived: dict[str, list[str]] = {"a": [], "b": []}
    while received := fifo.receive(fifo.source_url):
        for one in received:
            arrived[(one.group_id or "").rpartition("#")[2]].append(json.loads(one.body)["messageId"])
        fifo.queue.delete_batch(fifo.source_url, [one.receipt_handle for one in received])
    assert arrived == sent


def test_redrive_includes_archived_messages(dlq: Dlq) -> None:
    bucket = f"archive-{uuid.uuid4().hex[:12]}"
    dlq.documents.aws.s3.create_bucket(Bucket=bucket)
    archive = S3DeadLetterArchive(dlq.documents.clients.s3, bucket)
    dlq.dead(2)
    for delivery in dlq.everything(dlq.dlq_url):
        archive.put(ArchivedMessage.of(delivery, now=time.time()))
        dlq.queue.delete_batch(dlq.dlq_url, [delivery.receipt_handle])
    dlq.dead()
    listed = dlq.run("list", "--archive-bucket", bucket, "--json")
    assert listed["about"] == {"archive": 2, "queue": 1}
    assert [group["messages"] for group in listed["groups"]] == [3]
    assert dlq.run("list", "--json", "--no-archive", "--archive-bucket", bucket)["seen"] == 1
    report = dlq.run("redrive", "--archive-bucket", bucket, "--go", "--no-canary", "--settle", "0s", "--json")
    assert len(report["moved"]) == 3
    assert list(archive.messages(dlq.dlq_url.rpartition("/")[2])) == []
    assert len(dlq.everything(dlq.source_url)) == 3


def test_documented_script_redrives_messages_with_one_reason(dlq: Dlq) -> None:
    """docs/operate/day-to-day.md, on the pipeline's own DLQ."""
    dlq.dlq_url = dlq.documents.consumer.dlq_url or ""
    code = f"Mended{uuid.uuid4().hex[:8]}"
    dead = dlq.dead(3, queue=dlq.documents.consumer.queue_url.rpartition("/")[2], code=code)
    environment = dlq.documents.aws.process_environment() | {"PATH": f"{BIN}:{os.environ['PATH']}"}
    environment["XDG_STATE_HOME"] = str(dlq.folder)
    done = subprocess.run(
        ["bash", str(EXAMPLE), code, "--function", dlq.documents.consumer_function],  # noqa: S607
        capture_output=True, text=True, env=environment, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    assert "sent 3 messages" in done.stdout
    wait_until(lambda: all(dlq.document(one) for one in dead), what="the documents")


@pytest.mark.parametrize(
    "arguments, words",
    [
        (("list", "--function", "no-such-function"), "Function no-such-function"),
        (("redrive", "--to", "no-such-queue"), "there is no such queue"),
    ],
)
def test_usage_error_exits_with_2_and_says_why(dlq: Dlq, arguments: tuple[str, ...], words: str) -> None:
    function = [] if "--function" in arguments else ["--function", dlq.documents.consumer_function]
    done = run_command(dlq.documents.aws, "dlq", *arguments, *function)
    assert done.returncode == 2, done.stdout + done.stderr
    assert words in done.stderr


# --- Replaced files ---------------------------------------------------------------------------------------------------
# ``dlq replace`` on the emulator with both stores.


ROWS = 12
BROKEN = replace(file_of(ROWS), payload=file_of(ROWS).payload.replace(b"\n8,", b"\n-8,"))


@pytest.fixture
def loading(own_aws, store_url, monkeypatch, tmp_path):
    for name in [name for name in os.environ if name.startswith("CLAIM_CHECK_")]:
        monkeypatch.delenv(name)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "corrected.csv").write_bytes(file_of(ROWS).payload)
    with loading_pipeline(own_aws, store_url, monkeypatch) as created:
        yield created


def dlq_json(loading, *arguments):
    result = run_cli("dlq", *arguments, "--json", env=loading.variables(handler="orders:handle"))
    return json.loads(result.stdout)


def replace_file(loading):
    assert dlq_json(loading, "replace", "file", "corrected.csv", "--go", "--settle=0s")["outcome"] == "waiting"


def consume(loading):
    def reject_negative(number):
        if number < 0:
            raise Rejected

    def handle(message, tx):
        load(message, tx, reject_negative)

    loading.handle(handle)


@pytest.mark.slow
def test_a_load_resumes_with_the_replacement_file_and_ignores_the_old_message(loading):
    loading.publish(BROKEN)
    consume(loading)
    check_loaded(loading, 7, finished=False)
    replace_file(loading)
    consume(loading)
    loading.publish(BROKEN)
    consume(loading)
    check_loaded(loading, ROWS)
    assert loading.in_flight + loading.receive(loading.dlq_url) == []
