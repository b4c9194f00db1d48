"""Compares `@batched` with Powertools and with a hand-written bulk handler, against an API that takes 100 ms a call.

Each side gets 500 small messages in invocations of 50, on the one core that 1,769 MiB buys, and sends each order
to the API. This library and Powertools skip duplicates, with two calls to DynamoDB for each message.
Powertools calls the API for each message. The hand-written handler calls it once for each invocation, and skips none.
"""

from __future__ import annotations

import itertools
import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

import claim_check
from benchmarks import cpu_share
from benchmarks.certificates import make_certificate
from benchmarks.far_services import SQS_SECONDS, far_services
from benchmarks.figure import Figure
from benchmarks.figures import peers
from benchmarks.orders import order_json
from benchmarks.page_rows import Row, Section, Topic, Unit
from benchmarks.pipeline import json_record
from benchmarks.sides import Round, Side, median_seconds
from claim_check.settings import ConsumerSettings, memory_for_payloads
from claim_check.spec.limits import KIB

if TYPE_CHECKING:
    from benchmarks.stand import Stand

MESSAGES: Final = 500
BATCH_SIZE: Final = 50
API_SECONDS: Final = 0.1

_TOPIC: Final = Topic(Section.CONSUMING, "500 messages to a bulk API", "The other handler")
_HOW: Final = (
    "The API takes 100 ms for each call. [`@batched`](guides/batches.md) sends 50 items at a time, at 1,769 MiB. "
    "Powertools makes a call for each message. The hand-written handler makes one for 50, but doesn't skip duplicates."
)


def measure(stand: Stand) -> Iterator[Figure]:
    """Time the three sides once each."""
    tls = (stand.folder / "bulk-certificate.pem", stand.folder / "bulk-key.pem")
    make_certificate(*tls)
    budget = memory_for_payloads(cpu_share.FULL_CORE_MIB)
    variables = peers.lambda_environment(stand) | {"AWS_CA_BUNDLE": str(tls[0])}
    variables |= ConsumerSettings.to_environment(memory_budget_bytes=budget, one_message=False, concurrency=BATCH_SIZE)
    with far_services(sqs_seconds=SQS_SECONDS, tls=tls) as endpoint:
        sides = [
            Side(f"{__name__}:side", variables | {"AWS_ENDPOINT_URL": endpoint}, {"name": name}) for name in _SIDES
        ]
        ours, powertools, by_hand = median_seconds(sides, rounds=1)
    row = Row("Powertools with idempotency", Unit.SECONDS, ours, powertools)
    name = "time of 500 messages to a bulk API"
    yield Figure.at_most(f"{name} : Powertools", round(row.ratio, 2), 0.2, unit="x", how=_HOW).on_page(_TOPIC, row)
    row = Row("A hand-written bulk handler", Unit.SECONDS, ours, by_hand)
    yield Figure.noted(f"{name} : by hand", round(row.ratio, 2), unit="x", how=_HOW).on_page(_TOPIC, row)


@contextmanager
def side(name: str) -> Iterator[Round]:
    """Provide a round in which one of `_SIDES` handles all the messages."""
    entry = _SIDES[name]()
    records = (json_record(str(number), order_json(KIB, number)) for number in itertools.count())
    warm_up, *batches = (list(itertools.islice(records, BATCH_SIZE)) for _ in range(1 + MESSAGES // BATCH_SIZE))
    peers.invoke(entry, warm_up)

    def run_round() -> float:
        began = time.perf_counter()
        for batch in batches:
            peers.invoke(entry, batch)
        return time.perf_counter() - began

    with cpu_share.limited_to(1):
        yield run_round


def _call_api(orders: list[Any]) -> None:
    json.dumps(orders)
    time.sleep(API_SECONDS)


def _order_in(body: str) -> Any:
    return json.loads(json.loads(body)["inline"]["body"])


def _ours() -> peers.Entry:
    index = claim_check.batched(size=BATCH_SIZE)(_call_api)
    return claim_check.lambda_handler(lambda message: index(message.json()))


def _powertools() -> peers.Entry:
    from aws_lambda_powertools.utilities import batch, idempotency

    store = idempotency.DynamoDBPersistenceLayer(table_name="inbox")
    config = idempotency.IdempotencyConfig(event_key_jmespath="messageId")
    processor = batch.BatchProcessor(event_type=batch.EventType.SQS)

    def process(record: Any) -> None:
        _call_api([_order_in(record.body)])

    handle = idempotency.idempotent_function(
        process, data_keyword_argument="record", persistence_store=store, config=config
    )

    def entry(event: Any, context: Any) -> Any:
        config.register_lambda_context(context)
        return batch.process_partial_response(event, handle, processor, context)

    return entry


def _by_hand() -> peers.Entry:
    def entry(event: Any, _context: Any) -> Any:
        _call_api([_order_in(record["body"]) for record in event["Records"]])
        return {"batchItemFailures": []}

    return entry


_SIDES: Final = {"ours": _ours, "powertools": _powertools, "by hand": _by_hand}
