"""Tells whose a dead letter is, because several queues can share a dead-letter queue."""

from dataclasses import dataclass
from typing import Literal

from claim_check.dead_letters.messages import dead_letter_reason, original_message_id
from claim_check.inbox import InboxRow
from claim_check.messages.delivery import Delivery

Origin = Literal["own", "unsure", "other"]
"""Whether a message belongs to the selected consumer.

- ``own``: It came from the consumer's queue.
- ``unsure``: It can be selected, but may be another consumer's, so the inbox can't show whether its work is done.
- ``other``: It came from another queue, and no command selects it.
"""


def source_queue_of(delivery: Delivery) -> str | None:
    """Return the name of the queue that a message came from, according to its consumer or SQS, or None."""
    reason = dead_letter_reason(delivery)
    if reason is not None:
        return reason.source_queue or None
    return (delivery.dead_letter_source or "").rpartition(":")[2] or None


@dataclass(frozen=True, slots=True, kw_only=True)
class Origins:
    """The source queues whose dead letters a command acts on, because queues can share a dead-letter queue.

    Attributes:
        own: The name of the consumer's queue, which is the default.
        named: The queue that the operator selected instead, with ``--source-queue``.
        all_named: Whether the default is every queue, because the dead-letter queue isn't the consumer's.
    """

    own: str
    named: str | None = None
    all_named: bool = False

    def of(self, delivery: Delivery, row: InboxRow | None) -> Origin:
        """Classify a message by its source queue. ``row`` is the consumer's inbox row for the message's event."""
        source = source_queue_of(delivery)
        if source is None and row is not None and row.sqs_message_id == original_message_id(delivery):
            source = self.own
        if self.named is not None and source != self.named:
            return "other"
        if source == self.own:
            return "own"
        return "unsure" if source in {None, self.named} or self.all_named else "other"
