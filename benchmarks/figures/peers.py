"""The consumer beside the Batch and Idempotency utilities of Powertools, which also make two calls for a record."""

from __future__ import annotations

import itertools
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

from benchmarks import child
from benchmarks.far_services import DYNAMODB_SECONDS, SQS_SECONDS, far_services
from benchmarks.figure import Figure, Section

if TYPE_CHECKING:
    from benchmarks.stand import Stand

ROUNDS: Final = 30
STARTS: Final = 7
TIMEOUT_SECONDS: Final = 180
VISIBILITY_SECONDS: Final = 1080
"""This and the function's timeout are the defaults of `ClaimCheckPipeline`."""

_CONTEXT: Any = SimpleNamespace(get_remaining_time_in_millis=lambda: TIMEOUT_SECONDS * 1000)
SETTINGS: Final = {
    "CLAIM_CHECK_CONSUMER": "bench",
    "CLAIM_CHECK_BUCKET": "bench",
    "CLAIM_CHECK_QUEUE_URL": "https://sqs.us-east-1.amazonaws.com/000000000000/bench",
    "CLAIM_CHECK_DLQ_URL": "https://sqs.us-east-1.amazonaws.com/000000000000/bench-dlq",
    "CLAIM_CHECK_INBOX_TABLE": "inbox",
    "CLAIM_CHECK_INBOX_TTL_SECONDS": "86400",
}
_IN_LAMBDA: Final = {"AWS_LAMBDA_FUNCTION_NAME": "bench", "CLAIM_CHECK_VISIBILITY_SECONDS": str(VISIBILITY_SECONDS)}
_BATCHES: Final = "Batches of ten messages with 1 KiB of JSON, each batch with its visibility change"

Entry = Callable[[Any, Any], Any]


def measure(stand: Stand) -> Iterator[Figure]:
    """Ratios of wall time and of CPU time."""
    environment = stand.bare_environment() | SETTINGS | _IN_LAMBDA
    with far_services(sqs_seconds=SQS_SECONDS) as endpoint:
        stand.say("times")
        yield from _times(environment | {"AWS_ENDPOINT_URL": endpoint})
    with far_services(other_seconds=0) as endpoint:
        stand.say("CPU times")
        yield from _cpu_times(environment | {"AWS_ENDPOINT_URL": endpoint})
    stand.say("cold starts")
    yield _cold_start(environment).on_page(Section.CONSUMING)


def _times(environment: dict[str, str]) -> Iterator[Figure]:
    delays = f"SQS answers in {SQS_SECONDS * 1000:g} ms and DynamoDB in {DYNAMODB_SECONDS * 1000:g} ms"
    wall, _ = child.run(f"{__name__}:batches", environment=environment, size=1, receive_count=1)
    how = _how(f"A new message with 1 KiB of JSON, which the handler parses; no visibility change. {delays}", wall)
    figure = Figure.at_most("time of one message : Powertools", _ratio(wall), 1.1, unit="x", how=how)
    yield figure.on_page(Section.CONSUMING)
    wall, _ = child.run(f"{__name__}:batches", environment=environment, size=1, receive_count=2)
    how = _how(f"A message whose visibility is shortened at once, as on FIFO queues and in retries. {delays}", wall)
    yield Figure.noted("time of one FIFO or retried message : Powertools", _ratio(wall), unit="x", how=how)
    wall, _ = child.run(f"{__name__}:batches", environment=environment, size=10, receive_count=2)
    how = _how(f"{_BATCHES}. Powertools handles one record at a time. {delays}", wall)
    yield Figure.noted("time of a batch of ten : Powertools", _ratio(wall), unit="x", how=how).on_page(
        Section.CONSUMING
    )


def _cpu_times(environment: dict[str, str]) -> Iterator[Figure]:
    _, cpu = child.run(f"{__name__}:batches", environment=environment, size=10, receive_count=2)
    how = _how(f"{_BATCHES}. SQS and DynamoDB answer without delay", cpu)
    yield Figure.at_most("CPU per record : Powertools", _ratio(cpu), 0.9, unit="x", how=how).on_page(Section.CONSUMING)
    through_boto3 = environment | {"CLAIM_CHECK_DIRECT_CALLS": "false"}
    _, cpu = child.run(f"{__name__}:batches", environment=through_boto3, size=10, receive_count=2)
    how = _how("The same with all calls through boto3, as with a tracer or a proxy, whose own work is left out", cpu)
    figure = Figure.noted("CPU per record with a tracer or proxy : Powertools", _ratio(cpu), unit="x", how=how)
    yield figure.on_page(Section.CONSUMING)


def _cold_start(environment: dict[str, str]) -> Figure:
    over_tls = environment | {"AWS_ENDPOINT_URL": "https://127.0.0.1", "AWS_ENDPOINT_URL_SQS": "https://127.0.0.1"}
    starts = [
        [child.run(f"{__name__}:start", environment=over_tls, name=name) for name in ("ours", "powertools")]
        for _ in range(STARTS)
    ]
    seconds = [min(side) for side in zip(*starts, strict=True)]
    how = (
        "CPU time for imports and clients; ours includes the CA certificates, which boto3 reads in its first call. "
        "Our handler does not import boto3 itself. "
        f"Best of {STARTS} processes in turn: {seconds[0]:.2f} s : {seconds[1]:.2f} s"
    )
    return Figure.at_most("cold start : Powertools", _ratio(seconds), 1.0, unit="x", how=how)


def _ratio(seconds: list[float]) -> float:
    return round(seconds[0] / seconds[1], 2)


def _how(what: str, seconds: list[float]) -> str:
    return f"{what}. Median of {ROUNDS} invocations in turn: {seconds[0] * 1000:.1f} ms : {seconds[1] * 1000:.1f} ms."


def start(name: str) -> float:
    """CPU seconds of making an entry point in a new process."""
    sys.modules["awscrt"] = None  # type: ignore[assignment]  # Lambda does not have it, so botocore must not import it
    began = time.process_time()
    entry = globals()[name]()
    seconds = time.process_time() - began
    if name == "ours":  # a consumer that could not be created is quick, and says so only when it is invoked
        entry({"Records": []}, _CONTEXT)
    return seconds


def batches(*, size: int, receive_count: int) -> list[list[float]]:
    """Seconds of wall time and of CPU time for a batch; of each ours, and that of Powertools."""
    from benchmarks.orders import order_json
    from benchmarks.pipeline import json_record

    numbers = itertools.count()

    def timed(entry: Entry) -> tuple[float, float]:
        records = [json_record(str(number), order_json(1024, number)) for number in itertools.islice(numbers, size)]
        for record in records:
            record["attributes"]["ApproximateReceiveCount"] = str(receive_count)
        wall = time.perf_counter()
        cpu = time.process_time()
        if entry({"Records": records}, _CONTEXT)["batchItemFailures"]:
            raise RuntimeError("a record failed")
        return time.perf_counter() - wall, time.process_time() - cpu

    entries = (ours(), powertools())
    rounds = [[timed(entry) for entry in entries] for _ in range(ROUNDS)]
    sides = list(zip(*rounds, strict=True))
    return [[statistics.median(times[clock] for times in side) for side in sides] for clock in (0, 1)]


def ours() -> Entry:
    """The entry point of a consumer whose handler parses the payload."""
    import claim_check

    return claim_check.lambda_handler(lambda message, _: message.json())


def powertools() -> Entry:
    """The same with Powertools: logs, metrics, partial batch responses, idempotency, and a client for payloads."""
    import boto3
    from aws_lambda_powertools import Logger, Metrics
    from aws_lambda_powertools.utilities import batch, idempotency

    session = boto3.Session()
    metrics = Metrics(namespace="Bench", service="bench")
    session.client("s3")
    Logger(service="bench")
    store = idempotency.DynamoDBPersistenceLayer(table_name="inbox", boto3_session=session)
    config = idempotency.IdempotencyConfig(event_key_jmespath="messageId", lambda_context=_CONTEXT)
    processor = batch.BatchProcessor(event_type=batch.EventType.SQS)
    handle = idempotency.idempotent_function(
        lambda record: len(record.json_body), data_keyword_argument="record", persistence_store=store, config=config
    )

    def entry(event: Any, context: Any) -> Any:  # noqa: ANN401 - JSON
        answer = batch.process_partial_response(event, handle, processor, context)
        metrics.add_metric("Processed", "Count", len(event["Records"]))
        metrics.flush_metrics()
        return answer

    return entry
