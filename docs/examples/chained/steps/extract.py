"""Publish the text of a scan to the next pipeline."""

from contextlib import suppress
from functools import cache

from claim_check import AlreadyStaged, Event, Message, Transaction
from claim_check.outbox import Outbox


@cache
def outbox() -> Outbox:  # a function, so that a test can import this module and replace it
    return Outbox.from_environment()


def handle(message: Message, tx: Transaction) -> None:
    text = message.read().upper()  # your OCR goes here
    event = Event(
        "TextExtracted",
        tenant_id=message.tenant_id,
        # To stage several events for one message, give each its own ID and key.
        message_id=message.message_id,
        idempotency_key=message.idempotency_key,  # so that erasing the scan erases its text
        payload=text,
    )
    with suppress(AlreadyStaged):
        outbox().stage(event, tx)
