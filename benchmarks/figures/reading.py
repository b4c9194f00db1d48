"""Checks that ten large payloads on threads fit in 512 MiB."""

import hashlib
import json
import resource
import threading
from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from benchmarks import child
from benchmarks.figure import Figure, Tally
from benchmarks.figures.peak_memory import peak_bytes
from benchmarks.pipeline import Pipeline, claim_record, handle
from claim_check import Message, Table, Transaction
from claim_check.aws import wiring
from claim_check.aws.session import Clients
from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import DAY_SECONDS, DEFAULT_MEMORY_MIB, MIB, SQS_MAX_BATCH_ENTRIES

if TYPE_CHECKING:
    from benchmarks.stand import Stand

RECORD: Final = json.dumps({"sku": "A-0001234", "name": "green tea", "quantity": 3, "price": 2.5}).encode()
MEGABYTES: Final = {"json": 20, "read": 100, "text": 25, "parse": 10}
"""The payload size for each reading method. glibc tends to hold on to freed blocks smaller than 32 MiB."""


def measure(stand: Stand) -> Iterator[Figure]:
    """Measure ``message.parse()``. tests/integration/test_resource_use.py covers the other ways to read."""
    yield full_batch(stand, "parse")


def full_batch(stand: Stand, method: str, *, also_capped: bool = True) -> Figure:
    """Measure the peak memory of a consumer whose handler calls ``method`` on each of ten messages.

    With ``also_capped``, the batch must also succeed in a process that's limited to a default function's memory.
    """
    megabytes = MEGABYTES[method]
    stand.say(f"a batch of {megabytes} MB each, for {method}()")
    environment = stand.environment()
    records = _store_batch(Clients(stand.aws.session), method)
    consume_batch = partial(child.run, f"{__name__}:consume", method=method, records=records)
    peak = consume_batch(environment=environment, capped=False)
    how = (
        f"This is the peak resident memory of a consumer with threads whose handler calls `{method}()`. When "
        "the payloads don't all fit, some handlers wait for others to finish."
    )
    if also_capped:
        # The limit counts address space, and each glibc arena and thread stack reserves much more than it uses.
        consume_batch(environment=environment | {"MALLOC_ARENA_MAX": "1"}, capped=True)
        how += f" The same batch also succeeds in a process limited to {DEFAULT_MEMORY_MIB} MiB."
    name = f"memory for a batch of ten payloads of {megabytes} MB, with `{method}()`"
    return Figure.at_most(name, round(peak / MIB), DEFAULT_MEMORY_MIB, unit=Tally.MIB, how=how)


def _store_batch(clients: Clients, method: str) -> list[dict[str, Any]]:
    """Store ten copies of a JSON price list, and return the Lambda records that refer to them."""
    count = MEGABYTES[method] * 1_000_000 // (len(RECORD) + 1)
    content = b"[" + b",".join([RECORD] * count) + b"]"
    sha256 = hashlib.sha256(content).hexdigest()
    bucket = Pipeline.make(clients, method).bucket
    records = [claim_record(bucket, f"file-{number}", len(content), sha256) for number in range(SQS_MAX_BATCH_ENTRIES)]
    first, *others = (json.loads(record["body"])["payloadRef"]["key"] for record in records)
    clients.s3.put_object(Bucket=bucket, Key=first, Body=content)
    for key in others:
        clients.s3.copy_object(Bucket=bucket, Key=key, CopySource={"Bucket": bucket, "Key": first})
    return records


def consume(method: str, records: list[dict[str, Any]], *, capped: bool) -> int:
    """Handle the batch on threads, and return the peak memory in bytes."""
    if capped:
        resource.setrlimit(resource.RLIMIT_DATA, (DEFAULT_MEMORY_MIB * MIB, DEFAULT_MEMORY_MIB * MIB))
        threading.stack_size(MIB)
    pipeline = Pipeline.find(Clients(), method)
    settings = ConsumerSettings(
        consumer="capped" if capped else "measured",
        bucket=pipeline.bucket,
        queue_url=pipeline.queue_url,
        inbox_table=pipeline.inbox,
        inbox_ttl_seconds=DAY_SECONDS,
        one_message=False,
    )
    arguments = [_list_of_models()] if method == "parse" else []

    def handler(message: Message, tx: Transaction) -> None:
        content = getattr(message, method)(*arguments)
        tx.put(Table(pipeline.effects, "pk"), {"pk": message.message_id, "length": len(content)})

    handle(wiring.consumer(settings, handler=handler), records)
    return peak_bytes()


def _list_of_models() -> object:
    from pydantic import BaseModel  # keeps pydantic out of the other methods' memory

    class Line(BaseModel):
        sku: str
        name: str
        quantity: int
        price: float

    return list[Line]
