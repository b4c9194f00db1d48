"""``claim-check ingest`` and the composed ingester, against the emulator."""

import json
import re
import uuid
from dataclasses import dataclass
from typing import Any
from unittest.mock import Mock

import boto3
import pytest

from claim_check import Table
from claim_check.aws.session import Clients
from claim_check.aws.wiring import ingester
from claim_check.errors import Unavailable
from claim_check.ingest import S3Ingester
from claim_check.reconciliation.checkpoints import DynamoDbCheckpoint
from claim_check.reconciliation.runs import Progress
from claim_check.runtime import Runtime
from claim_check.settings import IngestSettings
from claim_check.spec.tables import PARTITION_KEY, SORT_KEY, ledger_checkpoint_key
from claim_check_ops.local import EmbeddedAws
from tests.support.cli import run_cli
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration

COPIES = "copies"
KEYS = ["in/a b+é.txt", "in/b.txt", "in/c.txt"]


@dataclass
class Ingest:
    """An ingest of a bucket of its own, described by the environment.

    Attributes:
        clients: AWS.
        variables: Its settings.
    """

    clients: Clients
    variables: dict[str, str]

    @property
    def bucket(self) -> str:
        return self.variables["CLAIM_CHECK_INGEST_BUCKET"]

    def put(self, key: str, content: bytes) -> None:
        """Write an object that nobody is told of."""
        self.clients.s3.put_object(Bucket=self.bucket, Key=key, Body=content)

    def run(self, *arguments: str) -> tuple[int, str]:
        """Run a command: exit code and output."""
        result = run_cli("ingest", *arguments, settings=self.variables)
        return result.exit_code, re.sub(r"Compared [\d,]+ objects?\n", "", result.output)

    def reconcile(self, *arguments: str) -> dict[str, Any]:
        code, printed = self.run("reconcile", "--json", "--grace", "0", *arguments)
        assert code == 0, printed
        report: dict[str, Any] = json.loads(printed)
        return report

    def deliver(self) -> None:
        """Let the ingester handle all that is queued."""
        url, made = self.variables["CLAIM_CHECK_INGEST_QUEUE_URL"], self._ingester()
        while messages := self.clients.sqs.receive_message(
            QueueUrl=url, MaxNumberOfMessages=10, MessageSystemAttributeNames=["All"]
        ).get("Messages"):
            records = [
                {
                    "messageId": one["MessageId"],
                    "receiptHandle": one["ReceiptHandle"],
                    "body": one["Body"],
                    "attributes": one["Attributes"],
                    "eventSource": "aws:sqs",
                    "eventSourceARN": "arn:aws:sqs:us-east-1:000000000000:ingest",
                }
                for one in messages
            ]
            assert made.handle_lambda({"Records": records}, remaining_seconds=60) == {"batchItemFailures": []}
            for one in messages:
                self.clients.sqs.delete_message(QueueUrl=url, ReceiptHandle=one["ReceiptHandle"])

    def _ingester(self) -> S3Ingester:
        def put(change: Any, stream: Any, tx: Any) -> None:
            tx.put(Table(self.variables[COPIES], "key"), {"key": change.key.text, "content": stream.read()})

        def delete(change: Any, tx: Any) -> None:
            tx.delete(Table(self.variables[COPIES], "key"), {"key": change.key.text})

        settings = IngestSettings.from_environment(self.variables)
        return ingester(settings, apply_put=put, apply_delete=delete, clients=self.clients, runtime=Runtime())

    def copies(self) -> dict[str, bytes]:
        items = self.clients.dynamodb.scan(TableName=self.variables[COPIES])["Items"]
        return {item["key"]["S"]: item["content"]["B"] for item in items}


@pytest.fixture
def ingest(embedded_aws: EmbeddedAws, monkeypatch: pytest.MonkeyPatch) -> Ingest:
    """An ingest whose bucket sends no events at all."""
    for name, value in embedded_aws.environment().items():
        monkeypatch.setenv(name, value)
    clients, name = Clients(boto3.Session(region_name="us-east-1")), f"ingest-{uuid.uuid4().hex[:12]}"
    clients.s3.create_bucket(Bucket=name)
    clients.s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    url = clients.sqs.create_queue(QueueName=name)["QueueUrl"]
    _table(clients, name, PARTITION_KEY, SORT_KEY)
    _table(clients, f"{name}-copies", "key")
    variables = {
        "CLAIM_CHECK_INGEST_NAME": name,
        "CLAIM_CHECK_INGEST_BUCKET": name,
        "CLAIM_CHECK_INGEST_QUEUE_URL": url,
        "CLAIM_CHECK_INGEST_LEDGER_TABLE": name,
        "CLAIM_CHECK_INGEST_APPLY_PUT": "tests.support.ingest_world:apply_put",
        "CLAIM_CHECK_INGEST_APPLY_DELETE": "tests.support.ingest_world:apply_delete",
        "CLAIM_CHECK_INGEST_FILTERS": '[{"prefix":"in/"}]',
        "AWS_DEFAULT_REGION": "us-east-1",
        COPIES: f"{name}-copies",
    }
    return Ingest(clients, variables)


def _table(clients: Clients, name: str, *keys: str) -> None:
    kinds: list[Any] = ["HASH", "RANGE"]
    clients.dynamodb.create_table(
        TableName=name,
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": key, "KeyType": kind} for key, kind in zip(keys, kinds, strict=False)],
        AttributeDefinitions=[{"AttributeName": key, "AttributeType": "S"} for key in keys],
    )


def test_reconcile_syncs_new_changed_and_deleted_objects_without_notifications(
    ingest: Ingest, monkeypatch: pytest.MonkeyPatch
) -> None:
    """New, changed and gone, by the command alone."""
    monkeypatch.setattr("claim_check.ingest.reconciliation.SETTLE_SECONDS", 0)
    for key in KEYS:
        ingest.put(key, b"one")
    ingest.put("elsewhere/d.txt", b"one")
    assert ingest.reconcile()["new"] == 3
    assert ingest.reconcile("--queue")["queued"] == 3
    ingest.deliver()
    assert ingest.copies() == dict.fromkeys(KEYS, b"one")
    ingest.put(KEYS[0], b"two")
    ingest.clients.s3.delete_object(Bucket=ingest.bucket, Key=KEYS[1])
    report = ingest.reconcile("--queue")
    assert (report["new"], report["changed"], report["gone"], report["queued"]) == (0, 1, 1, 2)
    ingest.deliver()
    assert ingest.copies() == {KEYS[0]: b"two", KEYS[2]: b"one"}
    counts = {"listed": 2, "young": 0, "new": 0, "changed": 0, "gone": 0, "archived": 0, "queued": 0}
    assert ingest.reconcile("--queue") == {"status": "finished", **counts}


def test_an_object_in_glacier_is_skipped_until_it_is_restored(ingest: Ingest) -> None:
    s3 = ingest.clients.s3
    s3.put_object(Bucket=ingest.bucket, Key=KEYS[0], Body=b"cold", StorageClass="DEEP_ARCHIVE")
    s3.put_object(Bucket=ingest.bucket, Key=KEYS[1], Body=b"instant", StorageClass="GLACIER_IR")
    code, printed = ingest.run("reconcile", "--grace", "0", "--queue", "--reveal")
    assert code == 0
    assert f"archived\t{KEYS[0]}" in printed
    assert "Skipped 1 archived object. Fix:" in " ".join(printed.split())
    ingest.deliver()
    assert ingest.copies() == {KEYS[1]: b"instant"}
    s3.restore_object(Bucket=ingest.bucket, Key=KEYS[0], RestoreRequest={"Days": 7})
    wait_until(lambda: ingest.reconcile("--queue")["archived"] == 0, what="the restore")
    ingest.deliver()
    assert ingest.copies() == {KEYS[0]: b"cold", KEYS[1]: b"instant"}


def test_show_prints_the_ledger_row_of_an_object(ingest: Ingest) -> None:
    ingest.put(KEYS[0], b"one")
    ingest.reconcile("--queue")
    ingest.deliver()
    code, printed = ingest.run("show", KEYS[0])
    assert code == 0, printed
    row = json.loads(printed)
    assert (row["key"], row["state"], row["kind"], row["size"]) == (KEYS[0], "PRESENT", "Reconciliation", 3)
    code, printed = ingest.run("show", "no such object")
    assert (code, "has no row" in printed) == (1, True)


def test_reconcile_prints_a_summary_and_shows_keys_only_on_request(ingest: Ingest) -> None:
    ingest.put(KEYS[0], b"one")
    code, printed = ingest.run("reconcile", "--grace", "0")
    assert code == 0
    assert printed.splitlines() == [
        "In account 000000000000, Region us-east-1.",
        f"{ingest.bucket}: 1 object. 1 new, 0 changed, 0 gone; nothing was queued.",
    ]
    code, printed = ingest.run("reconcile", "--grace", "0", "--reveal")
    assert f"new\t{KEYS[0]}" in printed


def test_missing_ledger_table_is_reported_and_exits_with_1(ingest: Ingest) -> None:
    ingest.variables["CLAIM_CHECK_INGEST_LEDGER_TABLE"] = "absent"
    code, printed = ingest.run("reconcile")
    assert (code, "ReadRefused: DynamoDB rejected" in printed) == (1, True)


def test_unknown_ingest_or_function_exits_with_2(ingest: Ingest) -> None:
    del ingest.variables["CLAIM_CHECK_INGEST_NAME"]
    code, printed = ingest.run("reconcile", "--ingest", "no-such-ingest")
    assert (code, "no ingest" in printed.lower()) == (2, True)
    code, printed = ingest.run("reconcile", "--function", "no-such-function")
    assert (code, "Function no-such-function" in printed) == (2, True)


def test_reconcile_says_that_a_resumed_run_skipped_the_earlier_keys(ingest: Ingest) -> None:
    name = ingest.bucket
    checkpoint = DynamoDbCheckpoint(ingest.clients.dynamodb, name, ledger_checkpoint_key(f"{name}#{name}"))
    checkpoint.take(owner="schedule", now=1, until=2)
    checkpoint.save(Progress(scope=name, started_at=1, after=KEYS[1]).to_json(), owner="schedule", until=0)
    ingest.put(KEYS[0], b"one")
    for is_resumed in (True, False):
        _, printed = ingest.run("reconcile", "--grace", "0", "--queue")
        assert ("0 new" in printed, "command again" in printed) == (is_resumed, is_resumed)


@pytest.mark.parametrize("mode, can_resume", [("--queue", True), ("--dry-run", False)])
def test_a_failed_reconcile_offers_to_resume_only_if_it_can(ingest: Ingest, mode: str, *, can_resume: bool) -> None:
    ingest.put(KEYS[0], b"one")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("claim_check.reconciliation.runs.Run.done", Mock(side_effect=Unavailable("throttled")))
        code, printed = ingest.run("reconcile", "--grace", "0", mode, "--restart")
    assert (code, "again" in printed, "without --restart" in printed) == (1, can_resume, can_resume)
    code, printed = ingest.run("reconcile", "--grace", "0", mode)
    assert (code, "earlier run" in printed) == (0, can_resume)
