"""Compares `@batched` with Powertools and with a hand-written bulk handler, against an API that takes 100 ms a call.

Each side gets 500 small messages in invocations of 50, on the one core that 1,769 MiB buys, and sends each order
to the API. All three skip duplicates, by writing to DynamoDB before and after the call. Powertools calls the API for
each message. The hand-written handler claims its messages on threads, calls the API once, and completes them in bulk.
"""

import itertools
import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

import boto3
from botocore.config import Config

import claim_check
from benchmarks import cpu_share
from benchmarks.far_services import SQS_SECONDS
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

_WRITES_PER_CALL: Final = 25
"""The most items that ``BatchWriteItem`` accepts."""

_TOPIC: Final = Topic(Section.CONSUMING, "`@batched` vs. other handlers", "Other handler")
_HOW: Final = (
    f"All sides skip duplicates, and send {MESSAGES} messages to an API that takes 100 ms per call. "
    f"[`@batched`](guides/batches.md) and the bulk handler send {BATCH_SIZE} at a time, and Powertools sends one."
)


def measure(stand: Stand) -> Iterator[Figure]:
    """Time the three sides once each."""
    budget = memory_for_payloads(cpu_share.FULL_CORE_MIB)
    settings = ConsumerSettings.to_environment(memory_budget_bytes=budget, one_message=False, concurrency=BATCH_SIZE)
    with stand.stand_ins(sqs_seconds=SQS_SECONDS, has_tls=True) as variables:
        environment = peers.lambda_environment(stand) | variables | settings
        sides = [Side(f"{__name__}:side", environment, {"name": name}) for name in _SIDES]
        ours, powertools, by_hand = median_seconds(sides, rounds=1)
    yield Figure.comparing(Row("A bulk API, Powertools", Unit.SECONDS, ours, powertools), _TOPIC, how=_HOW, goal=0.2)
    yield Figure.comparing(Row("A bulk API, a boto3 bulk handler", Unit.SECONDS, ours, by_hand), _TOPIC, how=_HOW)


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
    dynamodb = boto3.client("dynamodb", config=Config(max_pool_connections=BATCH_SIZE))
    threads = ThreadPoolExecutor(BATCH_SIZE)

    def item(record: Any, state: str) -> Any:
        return {"pk": {"S": record["messageId"]}, "state": {"S": state}}

    def is_new(record: Any) -> bool:
        try:
            dynamodb.put_item(
                TableName="inbox", Item=item(record, "STARTED"), ConditionExpression="attribute_not_exists(pk)"
            )
        except dynamodb.exceptions.ConditionalCheckFailedException:
            return False
        return True

    def entry(event: Any, _context: Any) -> Any:
        records = list(itertools.compress(event["Records"], threads.map(is_new, event["Records"])))
        _call_api([_order_in(record["body"]) for record in records])
        writes: Any = [{"PutRequest": {"Item": item(record, "DONE")}} for record in records]
        for first in range(0, len(writes), _WRITES_PER_CALL):
            dynamodb.batch_write_item(RequestItems={"inbox": writes[first : first + _WRITES_PER_CALL]})
        return {"batchItemFailures": []}

    return entry


_SIDES: Final = {"ours": _ours, "powertools": _powertools, "by hand": _by_hand}
