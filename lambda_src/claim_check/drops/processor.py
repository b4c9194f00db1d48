"""Handles S3 notifications that list several files, no file to load, or a file that was uploaded before."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from claim_check.consume.outcomes import MessageProcessor, Outcome, Reading
from claim_check.drops.notifications import files_in
from claim_check.messages.delivery import Delivery
from claim_check.messages.dropped_files import is_compared_file
from claim_check.messages.envelope import Envelope
from claim_check.messages.payload_kinds import ComparedClaim
from claim_check.runtime import Deadline
from claim_check.telemetry import Telemetry
lazy from claim_check.consume.held_lease import HeldLease
lazy from claim_check.drops.repeated_uploads import RepeatedUploads


class DropProcessor:
    """A `MessageProcessor` that splits an S3 notification into one message for each file.

    Each of those messages is passed to ``events``, has its own inbox row, and is dead-lettered separately. The
    notification is acknowledged only after the messages for all of its files have been acknowledged.
    """

    def __init__(self, events: MessageProcessor[Envelope], telemetry: Telemetry, uploads: RepeatedUploads) -> None:
        self.takes_one_message = events.takes_one_message
        self._uploads = uploads
        self._events = events
        self._telemetry = telemetry

    def read(self, delivery: Delivery) -> Reading[Envelope]:
        return self._events.read(delivery)

    def process(
        self,
        reading: Reading[Envelope],
        *,
        deadline: Deadline,
        lease_seconds: float,
        alone: bool,
        on_lease: Callable[[HeldLease], object] | None = None,
    ) -> Outcome:
        def process(file: Reading[Envelope]) -> Outcome:
            judged = self._judged(file)
            if isinstance(judged, Outcome):
                return judged
            return self._events.process(
                judged, deadline=deadline, lease_seconds=lease_seconds, alone=alone, on_lease=on_lease
            )

        if reading.content is not None or reading.error is not None:
            return process(reading)
        outcomes = [
            process(replace(self.read(part), held_failures=reading.held_failures)) for part in _parts(reading.delivery)
        ]
        if not outcomes:
            event = "acknowledged a notification that has no file to load"
            self._telemetry.log("info", event, sqsMessageId=reading.delivery.sqs_message_id)
        for outcome in outcomes:
            if outcome.name is not None:
                self._telemetry.count(outcome.name)
        return _combined(outcomes)

    def _judged(self, file: Reading[Envelope]) -> Reading[Envelope] | Outcome:
        """Apply ``once_per``: compare a file with earlier uploads, and keep its inbox row for later ones."""
        if file.content is not None and file.error is None and isinstance(file.content.payload, ComparedClaim):
            judged = self._uploads.judge(file, file.content)
            if isinstance(judged, Outcome):
                return judged
            file = judged
        if file.content is None or file.error is not None:
            return file
        return replace(
            file,
            row_expires=not is_compared_file(file.delivery, file.content, self._uploads.locations),
            is_conflict_ruled_out=isinstance(file.content.payload, ComparedClaim),
        )


def _parts(delivery: Delivery) -> Iterator[Delivery]:
    """Yield a delivery for each file. Each has its own SQS ID, because the inbox dead-letters an ID only once."""
    for number, body in enumerate(files_in(delivery) or (), start=1):
        yield replace(delivery, body=body, sqs_message_id=f"{delivery.sqs_message_id}.{number}")


def _combined(outcomes: Sequence[Outcome]) -> Outcome:
    unfinished = [outcome for outcome in outcomes if not outcome.acknowledged]
    if not unfinished:
        return Outcome(None, acknowledged=True)
    delays = [outcome.hide_seconds for outcome in unfinished if outcome.hide_seconds is not None]
    return Outcome(
        None,
        hide_seconds=max(delays, default=None),
        infrastructure=all(outcome.infrastructure for outcome in unfinished),
        set_aside=any(outcome.set_aside for outcome in unfinished),
    )
