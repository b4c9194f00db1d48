"""A command that deletes or changes touches exactly what was named.

Two pipelines share their inbox, bucket and dead-letter queue, and in PostgreSQL their outbox table. Their names, and
those of tenants and events, resemble each other. Each command runs with a random selection: all that it names must have
changed, and nothing else. A history follows from its seed alone.
"""

from __future__ import annotations

import json
import random
import shlex
import uuid
from collections import Counter
from datetime import UTC, datetime
from itertools import product
from typing import NamedTuple
from unittest.mock import patch

import pytest

from claim_check import Event, PermanentError, RetryLater
from claim_check.aws import wiring
from claim_check.aws.postgres import database
from claim_check.aws.session import Clients
from claim_check.delivery import from_api
from claim_check.object_keys import id_hash
from claim_check.outbox.rows import OutboxRow
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings, ProducerSettings, RelaySettings
from claim_check.sql.migrations import migrate
from claim_check_ops import deployments
from claim_check_ops.aws import get_queue
from claim_check_ops.dlq.redrive import Redrive
from tests.contracts.conftest import create_table
from tests.deployed import run_command
from tests.effort import effort

pytestmark = [pytest.mark.integration, pytest.mark.slow]

PIPELINES = ("orders", "orders-eu")
TENANTS = ("acme", "acme-eu", "-")
IDS = ("1001", "10011", "100", "1")
OUTCOMES = ("completed", "retrying", "refused", "declined")
DEAD = ("refused", "declined")
TTL_SECONDS = 60 * 86_400


class Item(NamedTuple):
    """Something that is stored of an event. A payload has no pipeline."""

    kind: str
    pipeline: str | None
    tenant: str
    event: str


class Declined(PermanentError):
    """Another error with the same code."""


class Account:
    """The two pipelines, with events in all states."""

    def __init__(self, aws, url, seed):
        """Create and fill them; without the URL of a database their tables are in DynamoDB."""
        self.aws = aws
        self.random = random.Random(seed)  # noqa: S311 - a history, no secret
        self.clients = Clients(aws.session)
        self.bucket = f"exact-{uuid.uuid4().hex[:12]}"
        aws.s3.create_bucket(Bucket=self.bucket)
        self.dlq = aws.sqs.create_queue(QueueName=f"{self.bucket}-dlq")["QueueUrl"]
        self.table = url or create_table(self.clients)
        self.outboxes = {name: url or create_table(self.clients) for name in PIPELINES}
        policy = json.dumps({"deadLetterTargetArn": get_queue(aws.sqs, self.dlq).arn, "maxReceiveCount": 999})
        self.queues = {
            name: aws.sqs.create_queue(QueueName=f"{self.bucket}-{name}", Attributes={"RedrivePolicy": policy})[
                "QueueUrl"
            ]
            for name in PIPELINES
        }
        self.outcomes = {}
        for pipeline in PIPELINES:
            self._fill(pipeline)

    def publishing(self, pipeline):
        """Settings of its producer."""
        queue_url = self.queues[pipeline]
        return ProducerSettings(bucket=self.bucket, queue_url=queue_url, before_send_seconds=3600, inline="never")

    def variables(self, pipeline):
        """Settings of its function."""
        producer = vars(self.publishing(pipeline))
        consumer = {"dlq_url": self.dlq, "inbox_table": self.table, "inbox_ttl_seconds": TTL_SECONDS}
        relay = {"table": self.outboxes[pipeline], "destinations": {pipeline: {"producer": producer}}}
        return {
            **ProducerSettings.to_environment(**producer),
            **ConsumerSettings.to_environment(consumer=pipeline, **consumer),
            **RelaySettings.to_environment(name=pipeline, ttl_seconds=TTL_SECONDS, **relay),
        }

    def _fill(self, pipeline):
        """Each event has another id as its content. The last id is published to the first pipeline only."""
        producer = wiring.producer(self.publishing(pipeline), clients=self.clients, runtime=Runtime())
        outbox = wiring.outbox_table(self.outboxes[pipeline], self.clients)
        events = list(product(TENANTS, IDS if pipeline == PIPELINES[0] else IDS[:-1]))
        outcomes = [OUTCOMES[index % len(OUTCOMES)] for index in range(len(events))]
        self.random.shuffle(outcomes)
        for (tenant, event), outcome in zip(events, outcomes, strict=True):
            self.outcomes[pipeline, tenant, event] = outcome
            content = IDS[(IDS.index(event) + 1) % len(IDS)].encode()
            producer.publish(Event("Placed", tenant_id=tenant, message_id=event, payload=content))
            row = OutboxRow(
                key=f"{pipeline}#{tenant}#{id_hash(event)}",
                state="FAILED",
                destination=pipeline,
                tenant_id=tenant,
                event_type="Placed",
                message_id=event,
                fingerprint="f",
                body="{}",
                staged_at=Runtime().now(),
            )
            with outbox.transaction(Runtime()) as tx:
                outbox.stage(row, tx)

        self.consume(pipeline)

    def consume(self, pipeline):
        """Process what is in its queue, once."""

        def handle(message, _tx):
            message.read()
            errors = {"refused": PermanentError(), "declined": Declined(), "retrying": RetryLater("", seconds=1)}
            if error := errors.get(self.outcomes[pipeline, message.tenant_id, message.message_id]):
                raise error

        settings = ConsumerSettings.from_environment(self.variables(pipeline))
        consumer = wiring.consumer(settings, handler=handle, clients=self.clients, runtime=Runtime())
        queue = self.queues[pipeline].rpartition("/")[2]
        for message in self._receive(self.queues[pipeline]):
            consumer.handle([from_api(message, queue=queue)], remaining_seconds=60)
            self.aws.sqs.delete_message(QueueUrl=self.queues[pipeline], ReceiptHandle=message["ReceiptHandle"])

    def consuming(self, pipeline):
        """A block in which its consumer works whenever a redrive waits."""
        return patch.object(Redrive, "_wait", lambda *_: self.consume(pipeline))

    def _receive(self, url, *, release=False):
        options = {"MaxNumberOfMessages": 10, "MessageAttributeNames": ["All"], "MessageSystemAttributeNames": ["All"]}
        messages = []
        while batch := self.aws.sqs.receive_message(QueueUrl=url, VisibilityTimeout=600, **options).get("Messages"):
            messages += batch
        for message in messages if release else ():
            handle = message["ReceiptHandle"]
            self.aws.sqs.change_message_visibility(QueueUrl=url, ReceiptHandle=handle, VisibilityTimeout=0)
        return messages

    def stored(self):
        """All rows, messages and objects."""
        found = {}
        inbox = wiring.inbox_table(self.table, self.clients)
        for pipeline in PIPELINES:
            keys = {f"{pipeline}#{tenant}#{id_hash(event)}": (tenant, event) for tenant, event in product(TENANTS, IDS)}
            outbox = wiring.outbox_table(self.outboxes[pipeline], self.clients)
            for kind, store in (("inbox", inbox), ("outbox", outbox)):
                found |= {Item(kind, pipeline, *keys[key]): row for key, row in store.rows(list(keys)).items()}
            for message in self._receive(self.queues[pipeline], release=True):
                found.setdefault(Item("queued", pipeline, *identity_of(message)), set()).add(message["MessageId"])
        for message in self._receive(self.dlq, release=True):
            source = json.loads(message["MessageAttributes"]["deadLettered"]["StringValue"])["sourceQueue"]
            found[Item("dead", source.removeprefix(f"{self.bucket}-"), *identity_of(message))] = message["Body"]
        events = {id_hash(event): event for event in IDS}
        for stored in self.aws.s3.list_objects_v2(Bucket=self.bucket).get("Contents", []):
            _, _, tenant, _, hashed, _ = stored["Key"].split("/")
            found[Item("payload", None, tenant, events[hashed])] = stored["ETag"]
        return found

    def run(self, *arguments):
        """Run a command that finds the functions of both pipelines."""
        return run_command(self.aws, *arguments)

    def check(self, expected, *arguments, code=0):
        """Run a command; exactly these items change."""
        before = self.stored()
        done = self.run(*arguments)
        after = self.stored()
        changed = {item for item in before.keys() | after.keys() if before.get(item) != after.get(item)}
        assert (changed, done.returncode) == (expected, code), f"{arguments}: {done.stdout}{done.stderr}"
        return done

    def events(self, kind, pipeline, *outcomes):
        """Tenants and ids of the events that have such an item, and one of these outcomes if any is given."""
        items = (item for item in self.stored() if item[:2] == (kind, pipeline))
        return sorted(item[2:] for item in items if not outcomes or self.outcomes[item[1:]] in outcomes)

    def select(self, events):
        """Random options that select some of these events; the options, the events, and whether they are ambiguous."""
        tenant, event = self.random.choice(events)
        tenant, event = self.random.choice([(tenant, event), (tenant, None), (None, event)])
        options = [f"--{name}={value}" for name, value in (("tenant", tenant), ("id", event)) if value]
        selected = [found for found in events if tenant in {None, found[0]} and event in {None, found[1]}]
        return options, selected, tenant is None and len(selected) > 1


def identity_of(message):
    body = json.loads(message["Body"])
    return body["tenantId"], body["messageId"]


def items(kinds, pipeline, events):
    return {Item(kind, pipeline, *event) for kind in kinds for event in events}


def change(account, pipeline, events, kinds, *command):
    """A dry run changes nothing, and neither does an id that several tenants have."""
    options, selected, ambiguous = account.select(events)
    arguments = (*command, "--consumer", pipeline, *options)
    code = 2 if ambiguous else 0
    account.check(set(), *arguments, code=code)
    account.check(set() if ambiguous else items(kinds, pipeline, selected), *arguments, "--go", code=code)


def delete(account, pipeline):
    if events := account.events("dead", pipeline):
        change(account, pipeline, events, ("dead", "inbox"), "dlq", "delete")


def redrive(account, pipeline):
    if events := account.events("dead", pipeline):
        change(account, pipeline, events, ("dead", "queued"), "dlq", "redrive", "--no-canary", "--settle=0s")


def redrive_a_group(account, pipeline):
    groups = json.loads(account.run("dlq", "list", "--consumer", pipeline, "--json").stdout)["groups"]
    counts = Counter(account.outcomes[pipeline, *event] for event in account.events("dead", pipeline))
    assert sorted(group["messages"] for group in groups) == sorted(counts.values())
    for group in groups[:1]:
        events = account.events("dead", pipeline, "declined" if "Declined" in group["error"] else "refused")
        command = (*shlex.split(group["next"])[1:], "--no-canary", "--settle=0s", "--go")
        account.check(items(("dead", "queued"), pipeline, events), *command)


def rerun(account, pipeline):
    events = account.events("inbox", pipeline, "completed")
    account.aws.sqs.purge_queue(QueueUrl=account.queues[pipeline])  # what a redrive has sent
    command = ("inbox", "rerun", "--before", datetime.now(UTC).isoformat(), "--rate=100")
    with account.consuming(pipeline):
        change(account, pipeline, events, ["inbox"], *command)


def skip(account, pipeline):
    tenant, event = account.random.choice(account.events("inbox", pipeline, "retrying"))
    key = f"{pipeline}#{tenant}#{id_hash(event)}"
    (other,) = set(PIPELINES) - {pipeline}
    account.check(set(), "inbox", "skip", key, "--consumer", other, "--go", code=2)
    expected = {Item("inbox", pipeline, tenant, event)}
    account.check(expected, "inbox", "skip", event, f"--tenant={tenant}", "--consumer", pipeline, "--go")


def decide(account, pipeline):
    events = account.events("outbox", pipeline)
    retried = account.random.choice(events)
    key = f"{pipeline}#{retried[0]}#{id_hash(retried[1])}"
    (other,) = set(PIPELINES) - {pipeline}
    account.check(set(), "outbox", "discard", key, "--outbox", other, code=1)
    account.check(items(["outbox"], pipeline, [retried]), "outbox", "retry", key, "--outbox", pipeline)
    events.remove(retried)
    account.check(items(["outbox"], pipeline, events), "outbox", "discard", "--all", "--yes", "--outbox", pipeline)


def erase(account, stack, tenant, event):
    """A payload stays while the pipeline of another stack has its event."""
    stored = account.stored()
    named = {
        item
        for item, value in stored.items()
        if item.kind != "queued" and item.tenant == tenant and event in {None, item.event}
        if getattr(value, "last_code", None) != "Erased"
    }
    others = {item for item in named if stack and item.pipeline not in {None, stack}}
    needed = {Item("payload", None, *item[2:]) for item in others if item.kind == "inbox"}
    options = [f"--{name}={value}" for name, value in (("tenant", tenant), ("id", event), ("stack", stack)) if value]
    code = 1 if needed & named else 0
    account.check(set(), "erase", *options, code=code)
    account.check(named - others - needed, "erase", *options, "--go", code=code)


@pytest.fixture(params=["dynamodb", "postgres"])
def url(request):
    """The URL of a new database; None for DynamoDB."""
    if request.param == "dynamodb":
        return None
    server = request.getfixturevalue("postgres_server")
    name = f"test_{uuid.uuid4().hex}"
    database(server.url).execute(f"CREATE DATABASE {name}".encode())
    url = server.url.replace("/postgres?", f"/{name}?")
    migrate(database(url))
    return url


def deployed(embedded_aws, monkeypatch, url, seed):
    """An account in which each pipeline is a stack with one function."""
    account = Account(embedded_aws, url, seed)
    functions = [deployments.Function(name, account.variables(name)) for name in PIPELINES]
    monkeypatch.setattr(deployments, "functions", lambda name=None: [f for f in functions if name in {None, f.name}])
    monkeypatch.setattr(deployments, "stack_resources", lambda stack: {stack})
    return account


@pytest.mark.parametrize("seed", range(effort(20, sample=1)))
def test_each_command_changes_what_it_names_and_nothing_else(embedded_aws, monkeypatch, tmp_path, url, seed):
    monkeypatch.chdir(tmp_path)
    account = deployed(embedded_aws, monkeypatch, url, f"{seed} {url is None}")
    for command in [*account.random.sample([delete, redrive, redrive_a_group, rerun, decide], 5), skip]:
        command(account, account.random.choice(PIPELINES))
    first, second, third = account.random.sample(TENANTS, 3)
    erase(account, account.random.choice(PIPELINES), first, None)
    erase(account, None, second, account.random.choice(IDS))
    erase(account, account.random.choice(PIPELINES), third, account.random.choice(IDS))
    erase(account, None, first, None)


def test_an_erasure_leaves_rows_of_a_consumer_that_it_does_not_know_and_says_so(embedded_aws, monkeypatch, url):
    account = deployed(embedded_aws, monkeypatch, url, 0)
    before = account.stored()
    done = run_command(embedded_aws, "erase", "--tenant=acme", "--go", "--json", **account.variables("orders"))
    after = account.stored()
    changed = {item for item in before if before[item] != after.get(item)}
    assert {item.pipeline for item in changed} == {"orders", None}
    assert {item.event for item in changed if item.kind == "payload"} == {IDS[-1]}
    report = json.loads(done.stdout)
    assert any("3 inbox rows of orders-eu" in line for line in report["notReached"])
    assert any("3 payloads" in line and "orders-eu" in line for line in report["notDeleted"])
    assert done.returncode == 1


@pytest.mark.parametrize("url", ["postgres"], indirect=True)
def test_the_status_counts_each_outbox_alone_and_reports_rows_of_none(embedded_aws, monkeypatch, url):
    account = deployed(embedded_aws, monkeypatch, url, 0)
    database(url).execute(b"UPDATE claim_check.outbox SET destination = 'gone' WHERE message_id = '1'")
    components = json.loads(account.run("status", "--json").stdout)["components"]
    outboxes = {found["name"]: found["dead"] for found in components if found["kind"] == "outbox"}
    assert outboxes == {"orders": 9, "orders-eu": 9, "destination gone": 3}
