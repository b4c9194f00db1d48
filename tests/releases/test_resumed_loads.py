"""A load that an earlier release left unfinished either resumes, or stops with an error whose advice finishes it."""

import json
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from types import SimpleNamespace
from typing import TypeAliasType
from unittest.mock import patch

import pydantic
import pytest

from claim_check import Event, FileFormat
from claim_check.aws import wiring
from claim_check.dynamodb.client import from_dynamodb
from claim_check.settings import ConsumerSettings
from tests.support.cli import run_cli
from tests.support.loads import TABLE, loading_pipeline, unfinished_row
from tests.support.stored_data import EVENT_TYPE, SECONDS, TENANT
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.slow]

COMMITTED = 3
ONES = dict.fromkeys("abcdefgh", 1)

PREVIOUS_HANDLER = f"""
import json, os, sys, warnings
from dataclasses import make_dataclass
from claim_check import FileFormat, Table
from claim_check.aws import wiring
from claim_check.settings import ConsumerSettings

event, options = map(json.loads, sys.argv[1:])
Row = make_dataclass("Row", [("name", str), ("amount", int)])
if options.get("has_alias"):
    import pydantic, typing_extensions
    Amount = typing_extensions.TypeAliasType("Amount", int)
    Row = pydantic.create_model("Row", __module__="orders", name=str, amount=Amount)
saved = []

def handle(message, tx):
    def save(rows, tx):
        for row in rows:
            key = dict(pk=row.name, sk="row")
            tx.update({TABLE!r}, key, "ADD amount :amount", values={{":amount": row.amount}})
            saved.append(row)
        message._deadline.stopping = len(saved) == options.get("pauses_after")

    if "rules_of" in options:
        from claim_check.consume.row_rules import current_rules
        current_rules().release = options["rules_of"]
    stated = FileFormat(**options.get("format", {{}}))
    rows = message.rows(Row, max_rejects=1, encoding=options.get("encoding"), format=stated)
    if options.get("loops"):
        with warnings.catch_warnings(action="ignore"):
            for row in tx.resumable(rows):
                save([row], tx)
    else:
        tx.load(rows, save, 1)

consumer = wiring.consumer(ConsumerSettings.from_environment(os.environ), handler=handle)
print(json.dumps(consumer.handle_lambda(event, remaining_seconds=60)))
"""
"""Runs on 0.23, and on 0.21, which can also read a file as an older release did, and so begin that release's load."""


@dataclass
class Row:
    name: str
    amount: int


def save(rows, tx):
    for row in rows:
        tx.update(TABLE, {"pk": row.name, "sk": "row"}, "ADD amount :amount", values={":amount": row.amount})


class Upgrade:
    """A pipeline on which either release can be deployed."""

    def __init__(self, pipeline, releases):
        self.pipeline = pipeline
        self.previous = "0.21"
        self.model = Row
        self.format = None
        self._releases = releases

    def begin(self, amounts, *, saved_as="utf-8", **options):
        """Let the previous release load the first rows of a file, and pause."""
        text = "name,amount\n" + "".join(f'{name},"{amount}"\n' for name, amount in amounts.items())
        self.pipeline.publish(Event(EVENT_TYPE, tenant_id=TENANT, message_id="file", payload=text.encode(saved_as)))
        self.run_previous(pauses_after=COMMITTED, **options)
        assert unfinished_row(self.pipeline).position.items == len(self.stored()) == COMMITTED

    def run_previous(self, **options):
        def handle_lambda(event, **_):
            variables = self.pipeline.variables(handler="orders:handle")
            arguments = json.dumps(event), json.dumps(options)
            printed = self._releases.run(self.previous, variables, PREVIOUS_HANDLER, *arguments)
            return json.loads(printed.splitlines()[-1])

        self.pipeline._deliver(SimpleNamespace(handle_lambda=handle_lambda))

    def run_current(self):
        def handle(message, tx):
            tx.load(message.rows(self.model, max_rejects=1, format=self.format), save)

        self.pipeline._deliver(
            self.pipeline.wired(wiring.consumer, ConsumerSettings, {"max_attempts": 1}, handler=handle)
        )

    def error_of_current(self):
        """Return the error with which this version dead-letters the load, having written nothing."""
        before = self.stored()
        self.run_current()
        row = unfinished_row(self.pipeline)
        assert (row.state, row.position.items, self.stored()) == ("DEAD_LETTERED", COMMITTED, before)
        return row.last_message

    def redrive(self, consume):
        """The command waits for its canary, so a consumer runs beside it."""
        redriven = threading.Event()

        def consume_once():
            is_last = redriven.is_set()
            consume()
            return is_last

        # The variables outlive the thread: creating a client fails if one is removed at the same moment.
        with patch.dict(os.environ, self.pipeline.variables(handler="orders:handle")), ThreadPoolExecutor(1) as pool:
            consumer = pool.submit(wait_until, consume_once, what="the redrive", timeout=SECONDS, interval=0.1)
            try:
                result = run_cli("dlq", "redrive", "--go", "--settle=0s")
            finally:
                redriven.set()
        consumer.result()
        assert result.exit_code == 0, result.output

    def stored(self):
        items = self.pipeline.aws.dynamodb.scan(TableName=TABLE.name, ConsistentRead=True)["Items"]
        return {item["pk"]: item["amount"] for item in map(from_dynamodb, items)}

    def assert_finished(self, amounts):
        assert self.stored() == amounts
        assert self.pipeline.in_flight + self.pipeline.receive(self.pipeline.dlq_url) == []


@pytest.fixture
def upgrade(embedded_aws, releases, monkeypatch):
    for name in [name for name in os.environ if name.startswith("CLAIM_CHECK_")]:
        monkeypatch.delenv(name)
    with loading_pipeline(embedded_aws, "", monkeypatch) as pipeline:
        yield Upgrade(pipeline, releases)


def test_a_load_with_a_reject_and_an_ambiguous_number_resumes(upgrade):
    upgrade.begin({"shortened": "9.11E+08", "exact": "1e+08", "ambiguous": "1,250", **ONES, "proof": "1,000,000"})
    upgrade.run_current()
    upgrade.assert_finished({"exact": 10**8, "ambiguous": 1250, **ONES, "proof": 10**6})


def test_a_load_whose_committed_rows_are_now_rejected_is_finished_by_the_previous_version(upgrade):
    upgrade.begin({"shortened": "9.11E+08", **ONES}, rules_of="0.6")
    assert "If you have upgraded claim-check-sqs, deploy the previous version" in upgrade.error_of_current()
    upgrade.redrive(upgrade.run_previous)
    upgrade.assert_finished({"shortened": 911_000_000, **ONES})


def test_a_load_does_not_read_the_rest_of_an_aliased_column_in_another_way(upgrade):
    upgrade.model = pydantic.create_model("Row", name=str, amount=TypeAliasType("Amount", int))
    upgrade.begin({**ONES, "rejected before": "1,000,000"}, has_alias=True)
    assert "deploy the previous version" in upgrade.error_of_current()
    upgrade.redrive(lambda: upgrade.run_previous(has_alias=True))
    upgrade.assert_finished(ONES)


ACCENTED = {"Zoë": 1, **ONES, "René": 2}


@pytest.mark.parametrize("saved_as, stated", [("cp1252", {}), ("cp1252", {"decimal": "."}), ("utf-8-sig", {})])
def test_a_load_resumes_after_its_encoding_has_moved_into_the_format(upgrade, saved_as, stated):
    upgrade.previous = "0.23"
    upgrade.begin(ACCENTED, saved_as=saved_as, encoding="cp1252", format=stated)
    upgrade.format = FileFormat(encoding="cp1252", **stated)
    upgrade.run_current()
    upgrade.assert_finished(ACCENTED)


def test_a_load_stops_if_its_committed_rows_were_read_as_utf8_despite_a_code_page(upgrade):
    upgrade.previous = "0.23"
    upgrade.begin(ACCENTED, encoding="cp1252")
    upgrade.format = FileFormat(encoding="cp1252")
    assert "deploy the previous version" in upgrade.error_of_current()
    upgrade.redrive(lambda: upgrade.run_previous(encoding="cp1252"))
    upgrade.assert_finished(ACCENTED)


@pytest.mark.parametrize("first, digest", [("1", ""), ("1e+08", "loop-")])
def test_a_loop_over_tx_resumable_is_finished_by_the_previous_handler(upgrade, first, digest):
    upgrade.begin({"first": first, **ONES}, loops=True)
    assert unfinished_row(upgrade.pipeline).position.digest[:5] == digest
    assert "deploy the previous handler with claim-check-sqs 0.21" in upgrade.error_of_current()
    upgrade.redrive(lambda: upgrade.run_previous(loops=True))
    upgrade.assert_finished({"first": int(float(first)), **ONES})
