"""Handlers and messages that fail in each of the ways that the consumer's protocol covers."""

from typing import Any

from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import (
    Unavailable,
)
from claim_check.handler.message import Message
from claim_check.handler.signatures import Handler
from tests.support.harness import (
    BUCKET,
    DOCUMENTS,
    Fakes,
    Sent,
)

OUTAGE = Unavailable("the service did not answer")


UNLIMITED = 1_000_000


def ignoring(message: Message, tx: Transaction) -> None:
    tx.put(DOCUMENTS, {"pk": f"{message.tenant_id}#{message.idempotency_key}"})


def broken(_message: Message, _tx: Transaction) -> None:
    raise RuntimeError


def failing_until_dead_lettered(
    world: Fakes,
    sent: Sent,
    **options: Any,
) -> tuple[list[float], int]:
    """Deliver until the message leaves the queue, and return the retry delays and the attempts."""
    delays: list[float] = []
    while world.queued():
        world.pass_time()
        world.deliver(world.consumer(**options))
        delays += [world.hidden(sent.sqs_message_id)] if world.queued() else []
    return delays, world.row(sent).attempts_spent


def tampered(world: Fakes) -> Sent:
    """Send a message whose object has the right length, but different bytes."""
    sent = world.send()
    claim: Any = sent.envelope.payload
    world.objects.tamper(BUCKET, claim.key, b"x" * claim.content_length)
    return sent


CHUNK = 1024


def failing_late(where: str) -> Handler:
    """Return a handler that overruns its deadline, and then takes the given action."""

    def handler(message: Message, tx: Transaction) -> None:
        stream = message.open()
        stream.read(3)
        if where != "stream":
            while stream.read(CHUNK):
                pass
        message._deadline._runtime.sleep(message.remaining_seconds())
        if where == "stream":
            stream.read(3)
        if where == "transaction":
            ignoring(message, tx)

    return handler


def record(world: Fakes, **changes: object) -> dict[str, Any]:
    """Build a Lambda event record with some fields changed. None removes a field."""
    (one,) = world.queue.lambda_event(world.queue_url)["Records"]
    return {name: value for name, value in {**one, **changes}.items() if value is not None}
