"""Publish the text of a scan to the next pipeline."""

from claim_check import Event, Message, Transaction
from claim_check.outbox import Outbox

outbox = Outbox.from_environment()


def handle(message: Message, tx: Transaction) -> None:
    text = message.read().upper()  # your OCR goes here
    event = Event("TextExtracted", tenant_id=message.tenant_id, message_id=message.message_id, payload=text)
    outbox.stage(event, tx)
