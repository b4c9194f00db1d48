"""The queue, bucket and tables of a worker process in the emulator."""

import os
import signal
import subprocess
import sys
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from claim_check import Event
from claim_check.aws import wiring
from claim_check.aws.session import Clients
from claim_check.dynamodb.client import from_dynamodb
from claim_check.dynamodb.inbox import inbox_row
from claim_check.inbox import InboxRow
from claim_check.settings import ProducerSettings
from claim_check_ops.local import EmbeddedAws
from tests.support.settling import settle
from tests.support.waiting import wait_until

PATIENT = """
from claim_check.worker import loop
from claim_check_ops.__main__ import main

loop.RELEASE_SECONDS = loop.SETTLE_SECONDS = 60
main()
"""
"""Runs ``claim-check`` with more time for a worker's last calls, because the machine may be busy."""

HANDLERS = '''
"""Handlers that tell when they start, and wait to be let go."""

import os
import time
from pathlib import Path

from claim_check import Message, Table, Transaction

MARKS = Path(os.environ["MARKS"])
EFFECTS = Table(os.environ["EFFECTS"], "pk")


def mark(name: str) -> None:
    with (MARKS / name).open("a") as file:
        file.write(f"{os.getpid()}\\n")


def handle(message: Message, tx: Transaction) -> None:
    """Wait until the file `go` is there, heeding the deadline."""
    mark(f"started-{message.message_id}")
    while not (MARKS / "go").exists() and message.remaining_seconds() > 0:
        time.sleep(0.01)
    tx.put(EFFECTS, {"pk": message.message_id, "pid": os.getpid()})


def deaf(message: Message, tx: Transaction) -> None:
    """Wait for the file `go`, whatever the deadline says."""
    mark(f"started-{message.message_id}")
    while not (MARKS / "go").exists():
        time.sleep(0.01)
    tx.put(EFFECTS, {"pk": message.message_id, "pid": os.getpid()})


def printing(message: Message, tx: Transaction) -> None:
    """Print a line in two parts, and write between them as another process could."""
    print("one", end=" ")
    os.write(1, b"another line\\n")
    print("line")


def quitting(message: Message, tx: Transaction) -> None:
    raise SystemExit(7)
'''


@dataclass
class Place:
    """One test's pipeline, and the folder that holds its handlers."""

    aws: EmbeddedAws
    clients: Clients
    folder: Path
    fifo: bool = False
    own_process_group: bool = False
    name: str = field(default_factory=lambda: f"worker-{uuid.uuid4().hex[:12]}")

    def __post_init__(self) -> None:
        suffix, attributes = (".fifo", {"FifoQueue": "true"}) if self.fifo else ("", {})
        create: Any = self.clients.sqs.create_queue
        self.queue_url = create(QueueName=self.name + suffix, Attributes={**attributes, "VisibilityTimeout": "600"})[
            "QueueUrl"
        ]
        self.dlq_url = create(QueueName=f"{self.name}-dlq{suffix}", Attributes=attributes)["QueueUrl"]
        self.clients.s3.create_bucket(Bucket=self.name)
        for table in (self.name, f"{self.name}-effects"):
            self.clients.dynamodb.create_table(
                TableName=table,
                BillingMode="PAY_PER_REQUEST",
                KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
                AttributeDefinitions=[{"AttributeName": "pk", "AttributeType": "S"}],
            )
        (self.folder / "handlers_of_test.py").write_text(HANDLERS, encoding="utf-8")

    def send(self, count: int = 1) -> list[str]:
        """Publish events; returns their ids."""
        producer = wiring.producer(
            ProducerSettings(bucket=self.name, queue_url=self.queue_url, before_send_seconds=3600), clients=self.clients
        )
        names = [f"m{number}" for number in range(count)]
        for name in names:
            producer.publish(
                Event.json(
                    {"n": name},
                    tenant_id="t-1",
                    event_type="Tested",
                    message_id=name,
                    group_id="g" if self.fifo else None,
                )
            )
        return names

    @contextmanager
    def worker(self, *options: str, handler: str = "handle", **environment: str) -> Iterator[subprocess.Popen[str]]:
        """Start a worker process, and kill it at the end if it's still running."""
        variables = self.aws.process_environment() | {
            "MARKS": str(self.folder),
            "EFFECTS": f"{self.name}-effects",
            "CLAIM_CHECK_CONSUMER": "tested",
            "CLAIM_CHECK_BUCKET": self.name,
            "CLAIM_CHECK_QUEUE_URL": self.queue_url,
            "CLAIM_CHECK_DLQ_URL": self.dlq_url,
            "CLAIM_CHECK_INBOX_TABLE": self.name,
            "CLAIM_CHECK_INBOX_TTL_SECONDS": "86400",
            "CLAIM_CHECK_ONE_MESSAGE": "false",
            **environment,
        }
        command = [sys.executable, "-c", PATIENT, "worker", "--handler", f"handlers_of_test:{handler}", *options]
        with subprocess.Popen(
            command,
            cwd=self.folder,
            env=variables,
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=self.own_process_group,
        ) as process:
            try:
                yield process
            finally:
                if self.own_process_group:
                    with suppress(ProcessLookupError):
                        os.killpg(process.pid, signal.SIGKILL)
                elif process.poll() is None:
                    process.kill()

    def go(self) -> None:
        (self.folder / "go").touch()

    def marks(self, name: str) -> list[str]:
        """Processes that left this mark."""
        path = self.folder / name
        return path.read_text(encoding="utf-8").split() if path.exists() else []

    def started(self, *names: str) -> None:
        wait_until(lambda: all(self.marks(f"started-{name}") for name in names), what=f"the handlers of {names}")

    def row(self, name: str) -> InboxRow:
        items = self.clients.dynamodb.scan(TableName=self.name, ConsistentRead=True)["Items"]
        (row,) = [row for row in (inbox_row(from_dynamodb(item)) for item in items) if row.message_id == name]
        return row

    def effects(self) -> dict[str, int]:
        """Which process committed the effect of which event."""
        items: Any = self.clients.dynamodb.scan(TableName=f"{self.name}-effects", ConsistentRead=True)["Items"]
        return {item["pk"]["S"]: int(item["pid"]["N"]) for item in items}

    def queued(self) -> tuple[int, int]:
        """Messages that can be received, and messages that are hidden."""
        names: Any = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"]
        answer: Any = self.clients.sqs.get_queue_attributes(QueueUrl=self.queue_url, AttributeNames=names)
        return int(answer["Attributes"][names[0]]), int(answer["Attributes"][names[1]])

    def drained(self) -> None:
        settle(self.aws, self.queue_url)
