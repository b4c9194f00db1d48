"""The handler does not depend on the format of the message."""

from claim_check import Message


def handle(message: Message) -> None:
    lines = sum(1 for _ in message.open())
    # Key your rows by these two values, because two CloudEvent sources can share a message_id.
    print(f"{message.tenant_id} {message.idempotency_key}: {lines} lines")
