"""The deployed reconciler and ``claim-check reconcile`` classify one payload of every kind."""

import hashlib
import json
import uuid
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import pytest

from claim_check.dynamodb.client import to_dynamodb
from claim_check.dynamodb.inbox import inbox_item
from claim_check.inbox import InboxRow
from claim_check.spec.object_keys import key_hash, object_key
from claim_check.spec.tables import InboxState, inbox_key
from claim_check_ops.local import EmbeddedAws
from tests.integration.conftest import OutputsOf
from tests.support.demo_code import Deployment
from tests.support.deployed import run_command
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration

TENANT = f"reconciled-{uuid.uuid4().hex[:8]}"
PREFIX = f"payloads/tenants/{TENANT}/"


@dataclass(frozen=True)
class Stand:
    """The deployed resources, and the data that the test adds for its own tenant."""

    aws: EmbeddedAws
    bucket: str
    inbox: str
    function: str

    @property
    def variables(self) -> dict[str, str]:
        answer = self.aws.lambda_.get_function_configuration(FunctionName=self.function)
        return dict(answer["Environment"]["Variables"])

    def put(self, name: str, **options: Any) -> str:
        key = key_of(name)
        self.aws.s3.put_object(Bucket=self.bucket, Key=key, Body=name.encode(), IfNoneMatch="*", **options)
        return key

    def received(self, name: str, state: InboxState) -> None:
        row = InboxRow(
            key=inbox_key(consumer="documents", tenant_id=TENANT, idempotency_key=name),
            state=state,
            consumer="documents",
            sqs_message_id=str(uuid.uuid4()),
            tenant_id=TENANT,
            event_type="DocumentUploaded",
            message_id=name,
            payload_bucket=self.bucket,
            payload_key=key_of(name),
        )
        self.aws.dynamodb.put_item(TableName=self.inbox, Item=to_dynamodb(inbox_item(row)))

    @contextmanager
    def settings(self, **changed: str) -> Iterator[None]:
        """Deploy the function with other settings for a while."""
        before = self.variables
        configure: Any = self.aws.lambda_.update_function_configuration
        configure(FunctionName=self.function, Environment={"Variables": {**before, **changed}})
        try:
            yield
        finally:
            configure(FunctionName=self.function, Environment={"Variables": before})

    def invoke(self) -> dict[str, Any]:
        answer: Any = self.aws.lambda_.invoke(FunctionName=self.function, Payload=b"{}")
        document: dict[str, Any] = json.loads(answer["Payload"].read())
        assert not answer.get("FunctionError"), document
        return document

    def due(self) -> dict[str, Any] | None:
        """One tick, if it is time for a run."""
        answer = self.invoke()
        return None if answer["status"] == "waiting" else answer


def key_of(name: str) -> str:
    sha256 = hashlib.sha256(name.encode()).hexdigest()
    return object_key(tenant_id=TENANT, event_type="DocumentUploaded", idempotency_key=name, sha256=sha256)


@pytest.fixture(scope="module")
def stand(embedded_aws: EmbeddedAws, documents: Deployment, outputs_of: OutputsOf) -> Stand:
    """One payload of every kind, and a row whose payload is gone."""
    bucket, ours = documents.consumer.bucket, outputs_of("documents")
    made = Stand(embedded_aws, bucket, ours["InboxTableName"], ours["ReconcilerFunctionName"])
    made.put("orphan")
    made.put("open")
    made.received("open", "FAILED")
    made.put("completed")
    made.received("completed", "COMPLETED")
    made.received("lost", "DEAD_LETTERED")
    embedded_aws.s3.put_object(Bucket=made.bucket, Key=f"{PREFIX}by-hand.txt", Body=b"", IfNoneMatch="*")
    return made


CLASSES = {"young": 0, "open": 1, "completed": 1, "unknown": 1, "foreign": 1}


def classes(report: Mapping[str, Any]) -> dict[str, int]:
    return {name: report[name] for name in CLASSES}


def test_the_reconciler_skips_recent_payloads_and_reports_rows_with_a_missing_payload(stand: Stand) -> None:
    with stand.settings(CLAIM_CHECK_RECONCILER_PAYLOAD_PREFIX=PREFIX, CLAIM_CHECK_RECONCILER_EVERY_SECONDS="1"):
        report = stand.invoke()
    assert report["status"] == "finished"
    assert classes(report) == {**dict.fromkeys(CLASSES, 0), "young": 3, "foreign": 1}
    assert report["dead_pointers"] == 1
    assert "payloads/" not in json.dumps(report)


def test_deployed_reconciler_counts_payloads_by_state_and_then_waits_until_the_next_run(stand: Stand) -> None:
    due = {"CLAIM_CHECK_RECONCILER_PAYLOAD_PREFIX": PREFIX, "CLAIM_CHECK_RECONCILER_GRACE_SECONDS": "0"}
    with stand.settings(**due, CLAIM_CHECK_RECONCILER_EVERY_SECONDS="1"):
        report = wait_until(stand.due, what="a run is due again")
    assert (report["status"], classes(report)) == ("finished", CLASSES)
    with stand.settings(**due):
        assert stand.invoke()["status"] == "waiting"


def test_reconcile_command_reports_the_same_as_the_deployed_function(stand: Stand) -> None:
    result = run_command(
        stand.aws, "reconcile", "--prefix", PREFIX, "--grace", "0s", "--json", "--function", stand.function
    )
    assert result.returncode == 1, result.stderr  # a dead pointer
    report = json.loads(result.stdout)
    assert classes(report) == CLASSES
    (sample,) = [one for one in report["samples"] if one["kind"] == "dead pointer"]
    assert (sample["messageId"], sample["payloadKeyHash"]) == ("lost", key_hash(key_of("lost")))
