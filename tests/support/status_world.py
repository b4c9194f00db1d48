"""A consumer on fakes, as ``claim-check status`` and ``claim-check inbox`` find it."""

import json
import os
from dataclasses import dataclass, field
from typing import Any

import pytest

from claim_check import inbox_stores
from claim_check.inbox import InboxRow
from claim_check.spec import tables
from claim_check.spec.tables import InboxState
from claim_check.testing.clock import START
from claim_check_ops.operations.status.components import Region
from claim_check_ops.operations.status.facts import EventSourceMapping
from claim_check_ops.shell import aws
from tests.support.cli import run_cli
from tests.support.fakes.aws_clients import FakeCloudWatch, FakeLambda, FakeSns, FakeSqs, FakeSts
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.fakes.stacks import FakeStacks

QUEUE = "https://sqs/0/documents"
DLQ = "https://sqs/0/documents-dlq"
KEY = "payloads/tenants/t-1/DocumentUploaded/0123/secret"
VARIABLES = {
    "CLAIM_CHECK_CONSUMER": "documents",
    "CLAIM_CHECK_BUCKET": "bucket",
    "CLAIM_CHECK_QUEUE_URL": QUEUE,
    "CLAIM_CHECK_DLQ_URL": DLQ,
    "CLAIM_CHECK_INBOX_TABLE": "inbox",
    "CLAIM_CHECK_INBOX_TTL_SECONDS": "2592000",
    "CLAIM_CHECK_HANDLER": "handlers:handle",
}


def row(state: InboxState, identity: str, **fields: Any) -> InboxRow:
    """Build an event's row, last updated a minute ago."""
    known: dict[str, Any] = {
        "key": tables.inbox_key(consumer="documents", tenant_id="t-1", idempotency_key=identity),
        "consumer": "documents",
        "sqs_message_id": f"sqs-{identity}",
        "message_id": identity,
        "tenant_id": "t-1",
        "event_type": "DocumentUploaded",
        "payload_bucket": "bucket",
        "payload_key": KEY,
        "fingerprint": "f" * 64,
        "owner": "token",
        "attempts": 1,
        "lease_until": START + 60 if state in {"IN_PROGRESS", "DEAD_LETTERING"} else 0.0,
        "first_seen_at": START - 120,
        "updated_at": START - 60,
        "ttl": int(START) + 86_400,
    }
    return InboxRow(state=state, **{**known, **fields})


TOPIC = "arn:aws:sns:us-east-1:123456789012:oncall"
QUIET_ALARM: dict[str, object] = {
    "AlarmName": "DeadLetters Shop/documents",
    "AlarmDescription": "documents: Messages were dead-lettered. Runbook: docs/runbook.md#alarm-deadletters",
    "StateValue": "OK",
    "ActionsEnabled": True,
    "AlarmActions": ["arn:aws:lambda:us-east-1:123456789012:function:pager", TOPIC],
}


def reader(*rows: InboxRow) -> FakeInboxReader:
    return FakeInboxReader({row.key: row for row in rows})


VISIBLE: dict[str, object] = {"ApproximateNumberOfMessages": 1}
IN_FLIGHT: dict[str, object] = {"ApproximateNumberOfMessagesNotVisible": 1}
DELAYED: dict[str, object] = {"ApproximateNumberOfMessagesDelayed": 1}


@dataclass
class Services:
    sqs: FakeSqs = field(default_factory=FakeSqs)
    cloudwatch: FakeCloudWatch = field(default_factory=FakeCloudWatch)
    functions: FakeLambda = field(default_factory=lambda: FakeLambda(mapped_queue="documents"))
    sns: FakeSns = field(default_factory=FakeSns)

    def client(self, service: str) -> Any:
        clients = {"sqs": self.sqs, "sns": self.sns, "cloudwatch": self.cloudwatch, "lambda": self.functions}
        return (clients | {"sts": FakeSts(), "cloudformation": FakeStacks()})[service]

    def region(self, stuck_after: float = 3600) -> Region:
        arn = "arn:aws:sqs:us-east-1:0:"
        mappings = [EventSourceMapping(uuid="u-0", function="function", source_arn=f"{arn}other", state="Enabled")]
        mappings += [
            EventSourceMapping(uuid="u-1", function="function", source_arn=f"{arn}documents", state=state)
            for state in self.functions.mappings
        ]
        sqs = self.client("sqs")
        cloudwatch = self.client("cloudwatch")
        return Region(sqs=sqs, cloudwatch=cloudwatch, mappings=mappings, stuck_after=stuck_after)


class Command:
    """Runs the CLI against fakes, at the time `START`."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.services = Services()
        self.inbox = reader()
        for name in [name for name in os.environ if name.startswith("CLAIM_CHECK_")]:
            monkeypatch.delenv(name)
        for name, value in VARIABLES.items():
            monkeypatch.setenv(name, value)
        monkeypatch.setenv("COLUMNS", "200")
        monkeypatch.setattr("time.time", lambda: START)
        monkeypatch.setattr(aws, "client", self.services.client)
        monkeypatch.setattr(inbox_stores, "inbox_table", lambda _: self.inbox)

    def run(self, *arguments: str) -> tuple[int, str, str]:
        """Run a command, and return its exit code and output."""
        result = run_cli(*arguments)
        return result.exit_code, result.stdout, result.stderr

    def rows(self, *rows: InboxRow) -> None:
        self.inbox = reader(*rows)

    def listed(self, *arguments: str) -> tuple[list[str], int, bool]:
        """Return the event IDs that ``inbox list`` prints, the number of matches, and whether it read all rows."""
        _, out, _ = self.run("inbox", "list", "--json", *arguments)
        document = json.loads(out)
        return [shown["messageId"] for shown in document["rows"]], document["matching"], document["complete"]
