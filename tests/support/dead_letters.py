"""The copy that a consumer sends to its dead-letter queue, for tests that fill such a queue themselves."""

from claim_check.consume.dead_lettering import _dead_letter_copies
from claim_check.messages.delivery import Delivery, OutgoingMessage


def dead_letter_copy(delivery: Delivery, *, code: str, attempts: int, now: float, fifo: bool) -> OutgoingMessage:
    """Build the copy, with as much of the reason as fits in an SQS message."""
    return _dead_letter_copies(delivery, code=code, attempts=attempts, now=now, fifo=fifo)[0]
