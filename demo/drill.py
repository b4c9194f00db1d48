"""The redrive drill: fill a DLQ, fix the cause, redrive with rate limits, and check every effect."""

import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import batched
from typing import Final

from rich.filesize import decimal
from rich.table import Table

from claim_check.dynamodb.client import from_dynamodb
from claim_check.dynamodb.inbox import inbox_row
from claim_check.metrics import Metric
from claim_check.spec.tables import PARTITION_KEY, inbox_key
from claim_check_examples.documents import DOCUMENTS_TABLE, document_key
from claim_check_ops.operations.dlq.pace import Limit
from claim_check_ops.operations.dlq.planner import RedrivePlanner
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.dlq.report import Report
from claim_check_ops.operations.dlq.sending import OnProgress, Redrive, RedriveOptions
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.shell import terminal
from claim_check_ops.shell.aws import get_queue
from claim_check_ops.shell.text import format_duration
from demo.counting_proxy import CountingProxy, Read, peak
from demo.deployment import Deployment, variables_of
from demo.drill_mix import EXPECTED, TENANT, Filler, Kind, Mix, Put
from demo.scenario import Show
from demo.waiting import wait_until

SETTLE_SECONDS: Final = 600.0
LOG_SECONDS: Final = 60.0
WINDOW_SECONDS: Final = 10.0
"""The rate limits are checked over windows of this length, because a consumer reads payloads in bursts."""

ALLOWED: Final = 1.1
"""Measured rates may exceed a limit by 10%."""


class ConsumerSwitch:
    """Breaks a consumer function by changing its environment variables, and repairs it again."""

    def __init__(self, deployment: Deployment, *, s3_endpoint: str) -> None:
        """Save the consumer function's environment variables, so that `restore` can put them back.

        ``s3_endpoint`` is where the function sends its S3 requests during the drill, so that they can be counted.
        """
        self._deployment = deployment
        self._before = variables_of(deployment.aws, deployment.consumer_function)
        self._counted = self._before | {"AWS_ENDPOINT_URL_S3": s3_endpoint}

    def fail(self) -> None:
        """Break the handler by removing the environment variable that names its table.

        The consumer is also limited to one attempt, so that each message is dead-lettered as soon as it fails.
        """
        broken = {name: value for name, value in self._counted.items() if name != DOCUMENTS_TABLE}
        self._set(broken | {"CLAIM_CHECK_MAX_ATTEMPTS": "1"})

    def repair(self) -> None:
        """Restore the original settings, except for the S3 endpoint."""
        self._set(self._counted)

    def restore(self) -> None:
        """Restore all the original settings."""
        self._set(self._before)

    def _set(self, variables: dict[str, str]) -> None:
        self._deployment.aws.lambda_.update_function_configuration(
            FunctionName=self._deployment.consumer_function, Environment={"Variables": variables}
        )


@dataclass
class DrillRun:
    """One drill against a deployed documents pipeline.

    Attributes:
        deployment: The pipeline.
        mix: How many messages of each kind to put in the DLQ.
        limit: The redrive's rate limits.
        reports: The report of each redrive.
        reads: The consumer's payload reads since the redrive began.
        problems: A description of each check that failed.
        figures: The measurements, formatted for display.
    """

    deployment: Deployment
    mix: Mix
    limit: Limit
    reports: list[Report] = field(default_factory=list)
    reads: list[Read] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    figures: dict[str, str] = field(default_factory=dict)
    _rows: list[tuple[str, int, int, int, bool]] = field(default_factory=list)

    @property
    def succeeded(self) -> bool:
        """Whether the drill ran and every check passed."""
        return bool(self.reports) and not self.problems

    def execute(self, show: Show) -> None:
        """Run the drill and check its results. The consumer's settings are restored afterward."""
        with CountingProxy(self.deployment.aws.endpoint_url) as s3:
            switch = ConsumerSwitch(self.deployment, s3_endpoint=s3.url)
            filler = Filler(self.deployment, self.mix, show)
            dead_before = self._dead()
            try:
                switch.fail()
                filler.fill()
                self._await_dead(show, dead_before + len(filler.put))
                filler.spoil()
                before = self._processed()
                switch.repair()
                self._redo(filler, show)
                began = time.monotonic()
                self._redrive(filler.put, show)
                self.reads = sorted((read for read in s3.reads if read.at >= began), key=lambda read: read.at)
                self._judge(filler.put, before)
            finally:
                switch.restore()

    # --- Steps ------------------------------------------------------------------------------------------------------

    def _dlq(self) -> DeadLetterQueue:
        return DeadLetterQueue.of(self.deployment.consumer, clients=self.deployment.clients)

    def _await_dead(self, show: Show, total: int) -> None:
        def all_dead() -> bool:
            dead = self._dead()
            show("waiting for the messages to fail", dead, total)
            return dead >= total and self._source_is_empty()

        wait_until(all_dead, what="the messages to fail", timeout=SETTLE_SECONDS, interval=0.5)

    def _redo(self, filler: Filler, show: Show) -> None:
        """Republish a few events and wait until they're processed, so that their dead letters are obsolete."""
        again = filler.again()
        show("waiting for the republished events", 0, len(again))
        ids = [published.message_id for published in again]
        wait_until(lambda: self._documents(ids) == len(ids), what="the republished events", timeout=SETTLE_SECONDS)

    def _redrive(self, put: Sequence[Put], show: Show) -> None:
        """Redrive the drill's messages in two runs, and wait until the source queue is empty.

        The first run sends messages back to the queue that they came from. The second run names a destination queue,
        because the messages that were put directly in the DLQ have no source queue.
        """
        done, total = 0, sum(not EXPECTED[sent.kind].stays for sent in put)

        def moved(step: str, messages: int, _payload_bytes: int) -> None:
            nonlocal done
            done += messages
            show(f"redriving: {step}", done, total)

        options = RedriveOptions(
            selection=Selection(ids={sent.message_id for sent in put}),
            limit=self.limit,
            max_failures=self.mix.each,
            settle_seconds=SETTLE_SECONDS,
        )
        self._run(options, moved, to=None)
        by_hand = {sent.message_id for sent in put if sent.kind == "by hand"}
        options = RedriveOptions(selection=Selection(ids=by_hand), limit=self.limit, settle_seconds=SETTLE_SECONDS)
        self._run(options, moved, to=self.deployment.consumer.queue_url.rpartition("/")[2])
        moved("waiting for the last messages", 0, 0)
        wait_until(self._source_is_empty, what="an empty queue", timeout=SETTLE_SECONDS, interval=0.5)

    def _run(self, options: RedriveOptions, on_progress: OnProgress, *, to: str | None) -> None:
        dlq, run = self._dlq(), f"drill-{len(self.reports) + 1}"
        report = Redrive(dlq, RedrivePlanner(dlq, to=to), options, run=run, on_progress=on_progress).run()
        self.reports.append(report)
        if report.stopped is not None:
            self.problems.append(f"redrive {report.run} stopped: {report.stopped}")

    # --- Checks -----------------------------------------------------------------------------------------------------

    def _judge(self, put: Sequence[Put], before: int) -> None:
        self._judge_kinds(put)
        self._judge_effects(put, before)
        self._judge_limits()

    def _judge_kinds(self, put: Sequence[Put]) -> None:
        """For each kind of message, check how many were processed, how many stayed in the DLQ, and why."""
        left = self._dlq().sample().messages
        kinds = {sent.message_id: sent.kind for sent in put}
        in_dlq = Counter(kind for message in left if (kind := _kind_of(message, kinds)) is not None)
        stayed = self.reports[0].stayed
        why = Counter(
            (kind, refusal.code) for refusal in stayed if (kind := _kind_of(refusal.message, kinds)) is not None
        )
        for kind, expected in EXPECTED.items():
            ids = [sent.message_id for sent in put if sent.kind == kind]
            done = self._documents(ids)
            stays = why[kind, expected.why] if expected.why else 0
            right = (
                done == (len(ids) if expected.processed else 0)
                and in_dlq[kind] == (len(ids) if expected.stays else 0)
                and (expected.why in {None, "CameBack"} or stays == len(ids))
            )
            self._rows.append((kind, len(ids), done, in_dlq[kind], right))
            if not right:
                self.problems.append(
                    f"{kind}: of {len(ids)}, {done} processed, {in_dlq[kind]} in the DLQ, {stays} left"
                )

    def _judge_effects(self, put: Sequence[Put], before: int) -> None:
        """Check that the consumer committed each event exactly once, except for the events that are meant to fail.

        Also check that the inbox marks the "large claim" and "inline" events as redriven.
        """
        wanted = sum(EXPECTED[sent.kind].processed for sent in put)
        with suppress(TimeoutError):
            wait_until(lambda: self._processed() - before >= wanted, what="the consumer's records", timeout=LOG_SECONDS)
        found = self._processed() - before
        self.figures["effects committed"] = f"{found}, for {wanted} events"
        if found != wanted:
            self.problems.append(f"{wanted} effects must be committed, and the consumer's records have {found}")
        unmarked = [sent for sent in put if sent.kind in {"large claim", "inline"} and not self._is_marked(sent)]
        if unmarked:
            self.problems.append(f"{len(unmarked)} redriven events are not marked as such in the inbox")

    def _judge_limits(self) -> None:
        moved, seconds = len(self.reports[0].moved), self.reports[0].seconds
        sent_bytes = self.reports[0].payload_bytes
        self.figures["sent"] = f"{moved} messages, {decimal(sent_bytes)} of payload, in {format_duration(seconds)}"
        if not self.reads:
            self.problems.append("no payload was read")
            return
        total, took = sum(read.size for read in self.reads), max(1.0, self.reads[-1].at - self.reads[0].at)
        most_reads, most_bytes = peak(self.reads, WINDOW_SECONDS)
        rate, by_bytes = self.limit.rate, self.limit.bytes_per_second or float("inf")
        self.figures["GETs of payloads"] = f"{len(self.reads)}, {decimal(total)}, in {format_duration(took)}"
        self.figures["GETs per second"] = (
            f"{len(self.reads) / took:.1f} on average, {most_reads / WINDOW_SECONDS:.1f} in the busiest "
            f"{WINDOW_SECONDS:g} s; limit {rate:g}"
        )
        self.figures["bytes per second"] = (
            f"{decimal(int(total / took))} on average, {decimal(int(most_bytes / WINDOW_SECONDS))} in the busiest "
            f"{WINDOW_SECONDS:g} s; limit {decimal(int(by_bytes))}"
        )
        if most_reads > ALLOWED * rate * WINDOW_SECONDS:
            self.problems.append(f"{most_reads} GETs within {WINDOW_SECONDS:g} s: the limit is {rate:g} a second")
        if most_bytes > ALLOWED * by_bytes * WINDOW_SECONDS + self.mix.largest:
            self.problems.append(f"{decimal(most_bytes)} read within {WINDOW_SECONDS:g} s: more than the limit")

    # --- Observing --------------------------------------------------------------------------------------------------

    def _dead(self) -> int:
        return self._dlq().describe().total

    def _source_is_empty(self) -> bool:
        return get_queue(self.deployment.clients.sqs, self.deployment.consumer.queue_url).total == 0

    def _documents(self, ids: Sequence[str]) -> int:
        """Count the events that have a document row."""
        dynamodb, table = self.deployment.aws.dynamodb, self.deployment.table
        found = 0
        for batch in batched(ids, 100):
            keys = [{"pk": {"S": document_key(TENANT, identity)}} for identity in batch]
            answer = dynamodb.batch_get_item(RequestItems={table: {"Keys": keys, "ConsistentRead": True}})
            found += len(answer["Responses"].get(table, []))
        return found

    def _processed(self) -> int:
        """Return how many messages the consumer has counted as processed so far."""
        documents = self.deployment.aws.lambda_metrics(self.deployment.consumer_function)
        return sum(int(value) for document in documents for value in document.get(Metric.PROCESSED, []))

    def _is_marked(self, sent: Put) -> bool:
        consumer = self.deployment.consumer
        key = inbox_key(consumer=consumer.consumer, tenant_id=TENANT, idempotency_key=sent.message_id)
        answer = self.deployment.aws.dynamodb.get_item(TableName=consumer.inbox_table, Key={PARTITION_KEY: {"S": key}})
        item = answer.get("Item")
        return item is not None and inbox_row(from_dynamodb(item)).redriven == 1

    # --- Output -----------------------------------------------------------------------------------------------------

    def table(self) -> Table:
        """Return the results as a table, with one row for each kind of message."""
        headings = ("kind of message", ">sent", ">processed", ">in the DLQ", "as expected")
        rows = ((*values, "yes" if right else "no") for *values, right in self._rows)
        return terminal.table("Redrive drill", headings, rows)

    def document(self) -> dict[str, object]:
        """Return the results for JSON output."""
        names = ("kind", "put", "processed", "inDlq", "right")
        return {
            "succeeded": self.succeeded,
            "problems": self.problems,
            "kinds": [dict(zip(names, row, strict=True)) for row in self._rows],
            "figures": self.figures,
            "redrives": [
                {"run": report.run, "moved": len(report.moved), "outcomes": report.outcomes()}
                for report in self.reports
            ],
        }


def _kind_of(message: DeadLetteredMessage, kinds: Mapping[str, Kind]) -> Kind | None:
    return next((kinds[identity] for identity in sorted(message.ids) if identity in kinds), None)
