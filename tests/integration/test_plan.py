"""The costs of ``claim-check plan`` are those of the calls and rows that the library really makes."""

from __future__ import annotations

import math
from typing import Any

import boto3
import pytest

from benchmarks.figures.cost import size
from benchmarks.figures.request_counts import CLAIM_BYTES, RequestCounter
from benchmarks.pipeline import Pipeline, event, handle
from claim_check.aws.session import Clients
from claim_check.limits import KIB
from claim_check.tables import OPEN_SHARD
from claim_check_ops import plan
from claim_check_ops.local import EmbeddedAws

pytestmark = pytest.mark.integration

ALONE = plan.Workload(
    rate=0.1,
    payload=CLAIM_BYTES,
    inline=0,
    consumers=1,
    seconds=0.1,
    concurrent_records=10,
    groups=None,
    retention_days=39,
)


def billed(price: str, monkeypatch: pytest.MonkeyPatch) -> float:
    """How often a message incurs a price: its cost if this price is 1 and all others are 0."""
    monkeypatch.setitem(plan.AWS, "usd", dict.fromkeys(plan.AWS["usd"], 0.0) | {price: 1.0})
    return sum(plan.costs(ALONE).values())


def test_a_message_is_billed_for_what_the_library_does(
    embedded_aws: EmbeddedAws, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in embedded_aws.environment().items():
        monkeypatch.setenv(name, value)
    clients = Clients(boto3.Session())
    pipeline = Pipeline.make(clients, "plan")
    counter = RequestCounter(clients)
    gate: list[dict[str, Any]] = []
    committed: list[dict[str, Any]] = []
    events = clients.dynamodb.meta.events
    events.register(
        "after-call.dynamodb.UpdateItem",
        lambda **_: gate.extend(embedded_aws.dynamodb.scan(TableName=pipeline.inbox)["Items"]),
    )
    events.register(
        "provide-client-params.dynamodb.TransactWriteItems",
        lambda params, **_: committed.extend(one["Put"]["Item"] for one in params["TransactItems"]),
    )

    pipeline.producer().publish(event(bytes(CLAIM_BYTES), "planned"))
    published = counter.take()
    records = pipeline.receive(1)
    counter.take()
    handle(pipeline.consumer(), records)
    consumed = counter.take()

    assert published == {"PutObject": billed("S3 PUT or LIST", monkeypatch), "SendMessageBatch": 1}
    assert consumed == {"GetObject": billed("S3 GET", monkeypatch), "UpdateItem": 1, "TransactWriteItems": 1}
    assert billed("SQS request", monkeypatch) == 1 + 2, "Lambda receives and deletes it"
    (started,), (row, effect) = gate, committed
    assert math.ceil(size(started) / KIB) + 2 * math.ceil(size(row) / KIB) == plan.ROW_WRITES
    assert (OPEN_SHARD in started) + (OPEN_SHARD not in row) == plan.INDEX_WRITES
    assert 2 * math.ceil(size(effect) / KIB) == plan.HANDLER_WRITES
    assert billed("DynamoDB write", monkeypatch) == plan.ROW_WRITES + plan.INDEX_WRITES + plan.HANDLER_WRITES
    assert size(row) < plan.ROW_BYTES < 1.5 * size(row)
