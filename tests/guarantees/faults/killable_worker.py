"""A worker process that uses the real adapters, and stops at a chosen call to be killed.

It reports the name of each call that it makes. At the chosen call, it reports `STOPPED` and waits. If no call is
chosen, it runs until its queue is empty.
"""

import itertools
import os
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from multiprocessing.connection import Connection
from typing import Any

from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import Clients
from claim_check.aws.sqs import SqsQueue
from claim_check.consume.consumer import Consumer
from claim_check.consume.dead_lettering import DeadLetterSender
from claim_check.consume.processor import Processor
from claim_check.dynamodb.inbox import DynamoDbInbox
from claim_check.dynamodb.transaction import Transaction
from claim_check.dynamodb.writes import Table
from claim_check.handler.message import Message
from claim_check.inbox import Inbox
from claim_check.messages.delivery import from_api
from claim_check.payloads.objects import OpenedObject
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings
from tests.support.fakes.telemetry import RecordedTelemetry
from tests.support.handler_errors import Unreadable

STOPPED = "STOPPED"


@dataclass(frozen=True, kw_only=True)
class Place:
    """The resources that a worker uses.

    Attributes:
        queue_url: Source queue.
        dlq_url: Its DLQ.
        bucket: Payloads.
        inbox: Inbox table.
        documents: The handler's table.
    """

    queue_url: str
    dlq_url: str
    bucket: str
    inbox: str
    documents: str


class Calls:
    """Counts the calls of all services, and stops the process at one of them."""

    def __init__(self, say: Callable[[str], None], *, stop_at: int | None = None, after: bool = False) -> None:
        """Stop before call number `stop_at`, or after it took effect."""
        self._say = say
        self._stop_at = stop_at
        self._after = after
        self._numbers = itertools.count()
        self._lock = threading.Lock()

    @contextmanager
    def around(self, name: str) -> Iterator[None]:
        with self._lock:
            number = next(self._numbers)
            self._say(name)
        if number == self._stop_at and not self._after:
            self._stop()
        yield
        if number == self._stop_at:
            self._stop()

    def _stop(self) -> None:
        self._say(STOPPED)
        threading.Event().wait()


class Counted:
    def __init__(self, service: object, calls: Calls) -> None:
        self._service = service
        self._calls = calls

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._service, name)
        if not callable(method):
            return method

        def counted(*positional: object, **named: object) -> object:
            if name in {"close", "transaction"}:  # they call no service
                return method(*positional, **named)
            with self._calls.around(name):
                answer = method(*positional, **named)
            if isinstance(answer, OpenedObject):
                body: Any = Counted(answer.body, self._calls)
                return OpenedObject(answer.info, body)
            return answer

        return counted


def work(place: Place, clients: Clients, calls: Calls, *, ahead: float = 0.0) -> None:
    """Receive, handle and delete until the queue is empty, on a clock that is so many seconds ahead."""
    consumer = _consumer(place, clients, calls, ahead)
    source: Any = Counted(clients.sqs, calls)
    while not _is_empty(place, clients):
        messages = clients.sqs.receive_message(
            QueueUrl=place.queue_url,
            MaxNumberOfMessages=10,
            WaitTimeSeconds=1,
            MessageAttributeNames=["All"],
            MessageSystemAttributeNames=["All"],
        ).get("Messages", [])
        deliveries = [from_api(message, queue="source") for message in messages]
        outcomes = consumer.handle(deliveries, remaining_seconds=30)
        for delivery, outcome in zip(deliveries, outcomes, strict=True):
            if outcome.acknowledged:
                source.delete_message(QueueUrl=place.queue_url, ReceiptHandle=delivery.receipt_handle)


def _is_empty(place: Place, clients: Clients) -> bool:
    names: Any = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"]
    found = clients.sqs.get_queue_attributes(QueueUrl=place.queue_url, AttributeNames=names)["Attributes"]
    return all(int(found[name]) == 0 for name in names)


def _consumer(place: Place, clients: Clients, calls: Calls, ahead: float) -> Consumer:
    queue: Any = Counted(SqsQueue(clients.sqs), calls)
    objects: Any = Counted(S3ObjectStore(clients.s3), calls)
    table: Any = Counted(DynamoDbInbox(clients.dynamodb, place.inbox), calls)
    runtime = Runtime(now=lambda: time.time() + ahead, random=lambda: 0.5, telemetry=RecordedTelemetry())
    processor = Processor(
        handler_for(Table(place.documents, partition_key="pk")),
        ConsumerSettings(
            consumer="documents",
            bucket=place.bucket,
            queue_url=place.queue_url,
            inbox_table=place.inbox,
            inbox_ttl_seconds=86_400,
            one_message=False,
        ),
        inbox=Inbox(table, consumer="documents", ttl_seconds=86_400, runtime=runtime),
        objects=lambda _: objects,
        dead_lettering=DeadLetterSender(queue, place.dlq_url),
        runtime=runtime,
    )
    return Consumer(processor, queue, queue_url=place.queue_url, concurrency=1, runtime=runtime)


def handler_for(documents: Table) -> Callable[[Message, Transaction], None]:
    """A handler whose effect can be counted; messages named ``poison`` are bad for good, ``flaky`` ones fail once."""

    def handler(message: Message, tx: Transaction) -> None:
        size = len(message.read())
        if message.message_id == "poison":
            raise Unreadable
        if message.message_id == "flaky" and message.attempt == 1:
            raise RuntimeError
        tx.update(
            documents,
            {"pk": message.message_id},
            "SET #size = :size ADD #times :one",
            names={"#size": "size", "#times": "times"},
            values={":size": size, ":one": 1},
        )

    return handler


def work_until_stopped(environment: Mapping[str, str], place: Place, test: Connection, stop: tuple[int, bool]) -> None:
    """The whole life of a process. ``stop`` is the number of a call, and whether to stop only after it."""
    os.environ.clear()
    os.environ.update(environment)
    work(place, Clients(), Calls(test.send, stop_at=stop[0], after=stop[1]))
