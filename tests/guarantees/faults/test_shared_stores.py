"""Two pipelines that share their stores lose and double nothing, on DynamoDB and on PostgreSQL.

Workers, relays and redrives are the real commands, each in a process. Meanwhile workers and relays are killed, their
connections to AWS are cut, and PostgreSQL crashes and fails over. Both pipelines get events with the same ids.
"""

import hashlib
import json
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from itertools import chain, cycle
from random import Random
from typing import NamedTuple

import pytest

from claim_check import Event, Published, inbox_stores
from claim_check.dynamodb.client import from_dynamodb
from claim_check.messages.envelope_codec import decode
from claim_check.outbox import wiring
from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import KIB, MIB
from claim_check.sql.connecting import database
from claim_check_ops.shell.aws import get_queue
from tests.guarantees.faults import pipeline_process
from tests.support.chaos import PATIENCE_SECONDS, DatabaseFaults, Processes, UnreliableNetwork, start_process
from tests.support.effort import effort
from tests.support.shared_pipelines import PIPELINES, SharedPipelines, row_key
from tests.support.tables import create_table
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.slow, pytest.mark.timeout(effort(3600, sample=900))]

ROUNDS = {"dynamodb": effort(150, sample=2), "postgres": effort(150, sample=4)}
"""In each, events are published, a process is killed, and something else goes wrong. The sample has each kind."""

EVENTS_PER_ROUND = 8
"""For each pipeline."""

TENANTS = ("acme", "acme-eu")
WORKER = ["worker", f"--handler={pipeline_process.__name__}:handle", "--concurrency=4", "--visibility=3"]
RELAY = ["outbox", "relay"]
REDRIVE = ["dlq", "redrive", "--go", "--rate=50", "--canary-timeout=2m", "--max-failures=1000", "--settle=0s"]
REDRIVE_REPETITIONS = 4
"""A redrive that notices a fault exits with 1, and asks to be run again."""

TABLES = (
    b"CREATE TABLE effect (id text, pipeline text, tenant text, event text)",
    b"CREATE TABLE part (effect text, number serial, content bytea)",
)
EFFECTS = b"""
    SELECT id, pipeline, tenant, event, sha256 FROM effect FULL JOIN (
        SELECT effect AS id, encode(sha256(string_agg(content, '' ORDER BY number)), 'hex') AS sha256
        FROM part GROUP BY effect
    ) AS payload USING (id)
"""


class Order(NamedTuple):
    pipeline: str
    number: int

    @property
    def identity(self):
        """Pipeline, tenant and id: the tenants have the same ids, too."""
        return self.pipeline, TENANTS[self.number % 2], str(self.number // 2)

    @property
    def refused(self):
        """Whether it is dead-lettered. Some ids are in both pipelines, and some in only one."""
        return self.number % 14 in {3, 4 + PIPELINES.index(self.pipeline)}

    @property
    def payload(self):
        """Every third is the same in both pipelines."""
        seed = self.number if self.number % 3 == 0 else str(self.identity)
        return Random(seed).randbytes(MIB + 200 * KIB if self.number % 23 == 3 else 2 * KIB)

    def event(self):
        _, tenant, identity = self.identity
        reference = {"refused": int(self.refused)}
        return Event("Placed", tenant_id=tenant, message_id=identity, payload=self.payload, domain_ref=reference)


class Effect(NamedTuple):
    """What one commit of the handler has written; the event that it has staged has the same id."""

    id: str
    pipeline: str
    tenant: str
    event: str
    sha256: str


class RunningPipelines(SharedPipelines):
    """The pipelines with two workers and a relay each. What their processes print is in ``folder``."""

    def __init__(self, aws, url, folder):
        super().__init__(aws, url)
        self.folder = folder
        self.published = []
        self.network = UnreliableNetwork(aws.endpoint_url, cuts_one_in=100, seed=1)
        faults = [self.network.lose_answers]
        self.database = DatabaseFaults(database(url)) if url else None
        self.effects_table = "" if url else create_table(self.clients)
        if self.database:
            for statement in TABLES:
                self.database.execute(statement)
            faults += [self.database.cut_a_connection, self.database.crash, self.database.fail_over]
        self.faults = cycle(faults)
        self.workers = self._processes([WORKER, WORKER])
        self.relays = self._processes([RELAY])
        self.victims = cycle([self.workers, self.relays, self.workers])

    def _processes(self, commands):
        starts = [partial(self.start, name, command, self.network.url) for name in PIPELINES for command in commands]
        return Processes(starts, seed=1)

    def start(self, pipeline, command, endpoint_url):
        """Start a command of one pipeline, which reaches the emulator at this address."""
        environment = {
            **self.aws.process_environment(),
            **self.variables(pipeline),
            **ConsumerSettings.to_environment(max_attempts=100),  # each kill costs an attempt
            "AWS_ENDPOINT_URL": endpoint_url,
            "AWS_ENDPOINT_URL_S3": endpoint_url,
            pipeline_process.EFFECTS: self.effects_table,
            pipeline_process.FIXED: str(self.folder / f"{pipeline}.fixed"),
        }
        return start_process(pipeline_process.run, environment, self.folder / f"{pipeline}-{command[0]}.log", command)

    def close(self):
        self.workers.close()
        self.relays.close()
        self.network.close()
        if self.database:
            database(self.table).close()

    def wait_for(self, what, condition, *, interval=0.05):
        """Poll a condition; no process may end meanwhile."""

        def probe():
            self.workers.check_running()
            self.relays.check_running()
            return condition()

        wait_until(probe, what=f"{what}; see {self.folder}", timeout=PATIENCE_SECONDS, interval=interval)

    def _source_queues(self):
        return [get_queue(self.aws.sqs, url) for url in self.queues.values()]

    def publish(self, numbers):
        """Publish events to both pipelines, one of them twice, and wait until the workers have received them."""

        def publish_to(pipeline):
            orders = [Order(pipeline, number) for number in numbers]
            producer = self.producer(pipeline)
            producer.publish(next(order for order in orders if not order.refused).event())
            results = producer.publish_batch([order.event() for order in orders])
            assert [type(result) for result in results] == [Published] * len(orders)
            return orders

        with ThreadPoolExecutor() as threads:  # so that both are busy when something goes wrong
            self.published += chain.from_iterable(threads.map(publish_to, PIPELINES))
        self.wait_for("the workers", lambda: not any(queue.visible for queue in self._source_queues()))

    def strike(self):
        """Kill a worker or a relay, and cause the next fault."""
        next(self.victims).kill_one()
        next(self.faults)()

    def redrive(self, pipeline):
        """Fix the handler of one pipeline, and send its messages back while something goes wrong.

        The command's own connections to AWS are not cut: a lost answer would hide messages for five minutes.
        """
        (self.folder / f"{pipeline}.fixed").touch()
        start = partial(self.start, pipeline, REDRIVE, self.aws.endpoint_url)
        before = get_queue(self.aws.sqs, self.dlq).total
        command = start()
        self.wait_for("a copy", lambda: get_queue(self.aws.sqs, self.dlq).total < before or not command.is_alive())
        self.strike()
        command.join(PATIENCE_SECONDS)
        for _ in range(REDRIVE_REPETITIONS):
            if command.exitcode != 1:
                break
            self.settle()
            command = start()
            command.join(PATIENCE_SECONDS)
        assert command.exitcode == 0, (self.folder / f"{pipeline}-dlq.log").read_text()

    def settle(self):
        self.wait_for("empty queues", lambda: not any(queue.total for queue in self._source_queues()), interval=0.3)
        if self.database:
            self.database.execute(b"SELECT 1")

    def effects(self):
        if self.database:
            return [Effect(*row) for row in self.database.execute(EFFECTS)]
        pages = self.aws.dynamodb.get_paginator("scan").paginate(TableName=self.effects_table, ConsistentRead=True)
        rows = (from_dynamodb(item) for page in pages for item in page["Items"])
        return [Effect(*(row[name] for name in Effect._fields)) for row in rows]

    def relayed_events(self):
        """Pipeline and payload by id, when the relays are done. They may repeat a message, but not change it."""
        bodies = {}
        for pipeline in PIPELINES:
            outbox = wiring.outbox_table(self.outboxes[pipeline], self.clients)
            self.wait_for("the relay", partial(_has_sent_all, outbox, pipeline), interval=0.5)
            for message in self.receive(self.destinations[pipeline]):
                sent = pipeline, message["Body"]
                assert bodies.setdefault(json.loads(message["Body"])["messageId"], sent) == sent
        events = {}
        for identity, (pipeline, body) in bodies.items():
            claim = decode(body).payload
            events[identity] = pipeline, json.load(self.aws.s3.get_object(Bucket=claim.bucket, Key=claim.key)["Body"])
        return events


def _has_sent_all(outbox, pipeline):
    return not any(outbox.open_rows("PENDING", [pipeline]))


def check_outcomes(pipelines, *, redriven):
    """Each event has its effect once, or is dead-lettered; returns the dead-lettered messages by their ids."""
    pipelines.settle()
    dead = {order.identity for order in pipelines.published if order.refused and order.pipeline not in redriven}
    done = [order for order in pipelines.published if order.identity not in dead]
    expected = Counter((*order.identity, hashlib.sha256(order.payload).hexdigest()) for order in done)
    found = Counter(effect[1:] for effect in pipelines.effects())
    assert {"lost": expected - found, "too many": found - expected} == {"lost": {}, "too many": {}}

    states = {row_key(*order.identity): "COMPLETED" for order in done}
    states |= {row_key(*identity): "DEAD_LETTERED" for identity in dead}
    rows = inbox_stores.inbox_table(pipelines.table, pipelines.clients).rows(list(states))
    assert {key: row.state for key, row in rows.items()} == states

    messages = pipelines.dead_lettered()
    assert {identity for identity, _ in messages} == dead
    return {message["MessageId"]: identity for identity, message in messages}


def test_pipelines_sharing_stores_neither_lose_nor_duplicate_events(embedded_aws, store_url, tmp_path):
    first, second = PIPELINES
    rounds = ROUNDS["postgres" if store_url else "dynamodb"]
    with closing(RunningPipelines(embedded_aws, store_url, tmp_path)) as pipelines:
        for start in range(0, rounds * EVENTS_PER_ROUND, EVENTS_PER_ROUND):
            pipelines.publish(range(start, start + EVENTS_PER_ROUND))
            pipelines.strike()
        dead = check_outcomes(pipelines, redriven=())
        assert {identity[0] for identity in dead.values()} == {first, second}

        pipelines.redrive(first)
        untouched = {sqs_id: identity for sqs_id, identity in dead.items() if identity[0] == second}
        assert check_outcomes(pipelines, redriven=[first]).items() >= untouched.items()

        pipelines.redrive(second)
        assert check_outcomes(pipelines, redriven=PIPELINES) == {}

        staged = {}
        for effect in pipelines.effects():
            payload = {"id": effect.id, "pipeline": effect.pipeline, "tenant": effect.tenant, "event": effect.event}
            staged[effect.id] = effect.pipeline, payload
        assert pipelines.relayed_events() == staged
        assert pipelines.network.cuts > 0
