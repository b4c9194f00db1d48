"""``claim-check plan`` is within 10 % of the requests, write units and bytes that the library really causes.

The tests run ten workloads on the emulator, count what each one uses and stores, and compare that with its estimate.
"""

import itertools
import json
import math
import os
import subprocess
import sys
import time
from collections import Counter
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import boto3
import pytest

from claim_check.aws import wiring
from claim_check.aws.powertools import PowertoolsTelemetry
from claim_check.aws.session import Clients
from claim_check.aws.sqs import SqsQueue
from claim_check.dynamodb.inbox import STEADY_SECONDS
from claim_check.dynamodb.writes import Table
from claim_check.metrics import Metric
from claim_check.outbox import wiring as outbox_wiring
from claim_check.outbox.relay import Relay
from claim_check.outbox.sweep import Sweep
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings, Destination, ProducerSettings, RelaySettings, memory_for_payloads
from claim_check.spec.limits import DAY_SECONDS, DEFAULT_MEMORY_MIB, GIB, KIB, MIB
from claim_check_ops.local import EmbeddedAws
from claim_check_ops.plan import assumptions as assumed
from claim_check_ops.plan.costs import costs
from claim_check_ops.plan.units import delayed_writes, outbox_row_bytes
from claim_check_ops.plan.workload import Workload, fits_inline
from claim_check_ops.shell.aws import listed
from docs import generate_costs
from tests.support.benchmark_code import ROOT, Pipeline, RequestCounter, WriteUnits, order_event
from tests.support.deployed import deploy
from tests.support.effort import effort
from tests.support.retention import RETENTION_DAYS
from tests.support.tables import create_table
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration

PUTS = ("PutObject", "CreateMultipartUpload", "UploadPart", "CompleteMultipartUpload")
VISIBILITY_SECONDS = 6 * 180
names = map("plan-{:035}".format, itertools.count())  # as long as the name that CloudFormation gives a bucket


def workload(payload, *, rate, **changes):
    inline = float(fits_inline(payload))
    usual = {
        "consumers": 1,
        "seconds": 0.1,
        "batch_size": 10,
        "concurrent_records": 10,
        "groups": None,
        "retention_days": RETENTION_DAYS,
        "cold_storage": False,  # the emulator moves nothing, so its bytes are all in S3 Standard
    }
    return Workload(rate=rate, payload=payload, inline=inline, **usual | changes)


def planned(work, price, monkeypatch):
    """How often the plan bills a price for a message: its cost if this price is 1 and all others are 0."""
    with monkeypatch.context() as patch:
        patch.setitem(assumed.AWS, "usd", dict.fromkeys(assumed.AWS["usd"], 0.0) | {price: 1.0})
        return sum(costs(work).values())


@pytest.fixture
def clients(embedded_aws, monkeypatch):
    for name, value in embedded_aws.environment().items():
        monkeypatch.setenv(name, value)
    return Clients(boto3.Session())


class Run:
    """A producer and a consumer with the settings of a default pipeline, whose handler writes one row."""

    def __init__(self, clients, work):
        self.work = work
        self.later = 0
        self.pipeline = Pipeline.make(clients, next(names))
        if work.groups:
            queue = clients.sqs.create_queue(QueueName=f"{self.pipeline.name}.fifo", Attributes={"FifoQueue": "true"})
            self.pipeline = replace(self.pipeline, queue_url=queue["QueueUrl"], dlq_url=None)
        settings = ConsumerSettings(
            consumer="orders",
            bucket=self.pipeline.bucket,
            queue_url=self.pipeline.queue_url,
            dlq_url=self.pipeline.dlq_url,
            inbox_table=self.pipeline.inbox,
            inbox_ttl_seconds=work.retention_days * DAY_SECONDS,
            handler="",
            visibility_seconds=VISIBILITY_SECONDS,
            memory_budget_bytes=memory_for_payloads(DEFAULT_MEMORY_MIB),
            keep_messages=work.keep_messages,
            one_message=False,
        )
        telemetry = PowertoolsTelemetry(service=f"plan{self.pipeline.name[-2:]}")  # a logger keeps its first stream
        runtime = Runtime(now=lambda: time.time() + self.later, telemetry=telemetry)
        self.consumer = wiring.consumer(settings, handler=self._handle, clients=clients, runtime=runtime)
        self.producer = self.pipeline.producer()

    def _handle(self, message, tx):
        stream = message.open()
        while stream.read(MIB):
            pass
        tx.put(Table(self.pipeline.effects, "pk"), {"pk": message.message_id})

    def publish(self, size, count):
        """Publish JSON orders; only the size matters of a large payload."""
        for seed in range(count):
            event = order_event(min(size, 60_000), seed, group_id=f"group-{seed}" if self.work.groups else None)
            self.producer.publish(event if size <= 60_000 else replace(event, payload=bytes(size)))

    def consume(self, count):
        """Do what Lambda does for one batch; returns its records."""
        records = self.pipeline.receive(count)
        self.consumer.handle_lambda({"Records": records}, remaining_seconds=180)
        self.pipeline.delete(records)
        return records

    def become_steady(self):
        """Keep the consumer busy until it leaves first attempts out of the index, and empty the inbox."""
        while self.later <= STEADY_SECONDS:
            self.publish(1000, 1)
            self.consume(1)
            self.later += STEADY_SECONDS // 3
        dynamodb = self.pipeline.clients.dynamodb
        for item in dynamodb.scan(TableName=self.pipeline.inbox)["Items"]:
            dynamodb.delete_item(TableName=self.pipeline.inbox, Key={"pk": item["pk"]})


def message_bytes(record):
    attributes = record["messageAttributes"].items()
    return len(record["body"].encode()) + sum(
        len(name + one["dataType"] + one["stringValue"]) for name, one in attributes
    )


@pytest.mark.parametrize(
    "work",
    [
        pytest.param(workload(1000, rate=1000), id="1kB"),
        pytest.param(workload(1000, rate=1000, groups=500), id="1kB-fifo"),
        pytest.param(workload(1000, rate=1000, keep_messages=False), id="1kB-not-kept"),
        pytest.param(workload(1400, rate=10), id="1.4kB"),
        pytest.param(workload(3000, rate=0.5), id="3kB-rare"),
        pytest.param(workload(50_000, rate=1000), id="50kB"),
        pytest.param(workload(60_000, rate=20), id="60kB"),
        pytest.param(workload(2_000_000, rate=20), id="2MB"),
        pytest.param(workload(2_000_000, rate=20, groups=50), id="2MB-fifo"),
        pytest.param(workload(effort(200, sample=70) * 1_000_000, rate=0.5), id="in-parts", marks=pytest.mark.slow),
    ],
)
def test_estimate_is_within_ten_percent_of_measured_usage(work, clients, monkeypatch, capsys):
    monkeypatch.setattr("claim_check.consume.visibility.QUICK_SECONDS", 0)  # or the calls would depend on the time
    monkeypatch.setenv("AWS_LAMBDA_FUNCTION_MEMORY_SIZE", str(DEFAULT_MEMORY_MIB))  # a worker would read in ranges
    run = Run(clients, work)
    if work.rate >= assumed.STEADY_RATE:
        run.become_steady()
    batch = round(work.batch)
    requests = RequestCounter(clients)
    writes = WriteUnits(clients.dynamodb, reader=clients.session.client("dynamodb"))

    run.publish(work.payload, batch)
    capsys.readouterr()
    records = run.consume(batch)
    logged = capsys.readouterr().out
    calls = Counter(requests.take())

    assert json.loads(logged.splitlines()[-1])[Metric.PROCESSED] == [batch]
    received = math.ceil(sum(map(message_bytes, records)) / (64 * KIB))
    sqs = calls["SendMessageBatch"] + received + calls["ChangeMessageVisibilityBatch"] + calls["DeleteMessageBatch"]
    objects = clients.s3.list_objects_v2(Bucket=run.pipeline.bucket).get("Contents", [])
    months = work.retention_days * DAY_SECONDS / assumed.MONTH_SECONDS
    row = writes.average_bytes(run.pipeline.inbox) + assumed.ITEM_OVERHEAD_BYTES
    counted = {
        "S3 PUT or LIST": sum(calls[name] for name in PUTS) / batch,
        "S3 GET": calls["GetObject"] / batch,
        "S3 GB-month": sum(stored["Size"] for stored in objects) / batch / GIB * months,
        "SQS FIFO request" if work.groups else "SQS request": sqs / batch,
        "DynamoDB write": writes.take() / batch,
        "DynamoDB GB-month with backups": row / GIB * months,
    }
    assert {price: planned(work, price, monkeypatch) for price in counted} == pytest.approx(counted, rel=0.1)
    assert pytest.approx(len(logged), rel=0.1) == assumed.INVOCATION_LOG_BYTES + work.in_s3 * assumed.CLAIM_LOG_BYTES


PUBLISH = """
from tests.support.benchmark_code import Pipeline, order_event
from claim_check.aws.session import Clients
producer = Pipeline.make(Clients(), "logs").producer()
for seed in range(40):
    producer.publish(order_event(1000, seed))
"""


@pytest.mark.usefixtures("clients")
def test_a_producer_logs_no_more_than_the_plan_assumes():
    environment = os.environ | {"POWERTOOLS_METRICS_DISABLED": "false"}
    done = subprocess.run([sys.executable, "-c", PUBLISH], cwd=ROOT, env=environment, capture_output=True, check=True)
    assert 0 < len(done.stdout) / 40 <= assumed.PUBLISH_LOG_BYTES


# --- Idle metrics -----------------------------------------------------------------------------------------------------
# The table of idle costs counts the metrics that scheduled functions really emit when there is no work.


def emitted(aws: EmbeddedAws, function: str) -> set[str]:
    """Invoke a function as its schedule does; return the names of its metrics."""
    assert "FunctionError" not in aws.lambda_.invoke(FunctionName=function, Payload=b"{}")
    documents = wait_until(lambda: aws.lambda_metrics(function), what=f"the metrics of {function}")
    groups = [group for document in documents for group in document["_aws"]["CloudWatchMetrics"]]
    return {metric["Name"] for group in groups for metric in group["Metrics"]}


def test_idle_scheduled_functions_emit_as_many_metrics_as_the_cost_table_assumes(
    own_aws: EmbeddedAws, assembly: Path
) -> None:
    deploy(own_aws, assembly)
    events = own_aws.client("events")
    functions = {}
    for rule in listed(events, "list_rules", "Rules"):
        if rule.get("ScheduleExpression"):
            (target,) = events.list_targets_by_rule(Rule=rule["Name"])["Targets"]
            function = own_aws.lambda_.get_function_configuration(FunctionName=target["Arn"])
            functions[function["Handler"], generate_costs.idle_metrics(function)] = function["FunctionName"]
    assert {handler for handler, _ in functions} == generate_costs.IDLE_METRICS.keys()
    for (handler, count), name in functions.items():
        assert len(emitted(own_aws, name)) == count, handler


@pytest.mark.parametrize("size, groups", [(1000, None), (1000, 20), (5000, None), (100_000, None)])
def test_the_outbox_of_delayed_events_costs_what_is_planned(clients, size, groups):
    work = workload(size, rate=2, groups=groups, delay=3600)
    pipeline = Run(clients, work).pipeline
    producer = ProducerSettings(bucket=pipeline.bucket, queue_url=pipeline.queue_url, before_send_seconds=3600)
    settings = RelaySettings(
        name="outbox",
        table=create_table(clients),
        destinations={"reminders": Destination(producer=producer)},
        ttl_seconds=DAY_SECONDS,
        max_delay_seconds=3600,
    )
    units = WriteUnits(clients.dynamodb, reader=Clients(boto3.Session()).dynamodb)
    outbox = outbox_wiring.outbox(settings, clients=clients, runtime=Runtime())
    count = 4
    for seed in range(count):
        event = order_event(min(size, 60_000), seed, group_id=f"group-{seed}" if groups else None)
        with outbox.transaction() as tx:
            due = datetime.now(UTC) + timedelta(minutes=1)
            outbox.stage(event if size <= 60_000 else replace(event, payload=bytes(size)), tx, deliver_at=due)
    waiting_bytes = units.average_bytes(settings.table)
    store = outbox_wiring.outbox_table(settings.table, clients)
    relay = Relay(store, SqsQueue(clients.sqs), settings, runtime=Runtime(now=lambda: time.time() + 120), parallel=1)
    assert Sweep(relay).run(remaining_seconds=60).sent == count
    assert delayed_writes(work) == pytest.approx(units.take() / count, rel=0.1)
    assert outbox_row_bytes(work) == pytest.approx(waiting_bytes, rel=0.1)
