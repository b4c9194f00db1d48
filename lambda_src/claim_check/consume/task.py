"""`Task`, which carries one received message through the processor."""

from collections.abc import Callable
from typing import NamedTuple, cast

from claim_check.consume.held_lease import HeldLease
from claim_check.consume.outcomes import Reading
from claim_check.messages.delivery import Delivery
from claim_check.messages.envelope import Envelope
from claim_check.runtime import Deadline
from claim_check.telemetry.message_log import MessageLog


class Task(NamedTuple):
    """A received message, with the arguments that `Processor.process` got for it."""

    reading: Reading[Envelope]
    deadline: Deadline
    lease_seconds: float
    alone: bool
    on_lease: Callable[[HeldLease], object] | None
    log: MessageLog
    began: float
    is_timing_out: bool = False  # Lambda is about to kill the process, because the handler hasn't returned

    @property
    def delivery(self) -> Delivery:
        return self.reading.delivery

    @property
    def envelope(self) -> Envelope:
        return cast("Envelope", self.reading.content)  # only a rejected message has none
