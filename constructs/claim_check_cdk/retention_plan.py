"""Calculates how long a payload must be kept in S3 to outlive every message that refers to it.

    before_send + (1 + redrive_rounds) x (delivery + source + dlq + processing)
                + triage + redrive_rounds x archive + audit

``before_send`` is the time from the start of the upload until the message is sent. The message then makes one trip
through the queue and the DLQ, plus one trip for each redrive. ``source`` and ``dlq`` are the retention periods of those
two queues, which `message_queue.py` sets. ``triage`` is time that the message spends outside any queue before a
redrive, and ``audit`` is extra time to keep the payload at the end. `RetentionPlan` describes every term.

All durations are in seconds. S3 expires objects by whole days, so `RetentionPlan.days` is rounded up.
"""

from collections.abc import Iterable
from dataclasses import dataclass, fields
from typing import Final

from claim_check_cdk.base.durations import DAY, format_seconds

ARCHIVE_ROUNDING_SECONDS: Final = DAY
"""Added to the archive's retention, because S3 rounds an object's expiration time up to the next midnight (UTC)."""


@dataclass(frozen=True, slots=True)
class Term:
    """One term of the retention formula, shown as one line of `RetentionPlan.table`."""

    name: str
    seconds: int
    why: str
    repeats: int = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class RetentionPlan:
    """Calculates how long a payload must be kept to outlive every message that refers to it. Times are in seconds.

    Attributes:
        source: The queue's retention.
        dlq: The dead-letter queue's retention, or 0 if there is none.
        before_send: The longest time from the start of an upload until its message is sent, including any wait in an
            outbox or for a direct upload.
        delivery: How long SNS or EventBridge can retry delivery to the queue, plus the retention of the subscription's
            or rule's DLQ.
        processing: How long processing can take for a message that is received just before it expires.
        redrive_rounds: How many times a dead-lettered message can be redriven, and so pass through the queues again.
        triage: How long a message can spend outside any queue or archive before it's redriven.
        archive: How long a `DlqMonitor` archive keeps a message before it's redriven, or 0 if there is no archive.
        audit: Extra time to keep data after its message can no longer be redriven.
        name: What the plan is for, shown in the heading of `table`.
    """

    source: int
    dlq: int
    before_send: int = DAY
    delivery: int = 0
    processing: int = 0
    redrive_rounds: int = 1
    triage: int = DAY
    archive: int = 0
    audit: int = 0
    name: str = "a queue"

    def __post_init__(self) -> None:
        """Check that none of the durations, nor ``redrive_rounds``, is negative.

        Raises:
            ValueError: A duration or ``redrive_rounds`` is negative.
        """
        negative = [
            f"{field.name} = {getattr(self, field.name)}"
            for field in fields(self)
            if field.name != "name" and getattr(self, field.name) < 0
        ]
        if negative:
            raise ValueError(
                f"RetentionPlan of {self.name}: {', '.join(negative)}: must be 0 or more. Fix: leave it out."
            )

    @property
    def passes(self) -> int:
        """How many times a message can pass through the queues: once, plus once for each redrive round."""
        return 1 + self.redrive_rounds

    @property
    def pass_seconds(self) -> int:
        """The maximum time, in seconds, for one pass of a message through the queue and the DLQ.

        This includes the time that SNS or EventBridge can take to deliver the message, and the time to process it.
        """
        return self.delivery + self.source + self.dlq + self.processing

    @property
    def seconds(self) -> int:
        """The total retention, in seconds."""
        outside = self.triage + self.redrive_rounds * self.archive
        return self.before_send + self.passes * self.pass_seconds + outside + self.audit

    @property
    def days(self) -> int:
        """The total retention, rounded up to whole days. Lifecycle rules and the inbox TTL use this value."""
        return -(-self.seconds // DAY)

    def terms(self) -> tuple[Term, ...]:
        """Return the durations that add up to the payload retention, in the order of the module docstring's formula."""
        archive = Term(
            "archive", self.archive, "time in the dead-letter archive before each redrive", self.redrive_rounds
        )
        return (
            Term("before_send", self.before_send, "longest upload, plus any outbox, delay, or upload grant"),
            Term("delivery", self.delivery, "delivery retries by SNS or EventBridge", self.passes),
            Term("source", self.source, "retention of the queue", self.passes),
            Term("dlq", self.dlq, "retention of the dead-letter queue", self.passes),
            Term("processing", self.processing, "a message received just before it expires", self.passes),
            Term("triage", self.triage, "time outside any queue or archive before a redrive"),
            *((archive,) if self.archive and self.redrive_rounds else ()),
            Term("audit", self.audit, "extra retention after the last redrive"),
        )

    def table(self) -> str:
        """Return the calculation as a plain-text table, with one term per line."""
        rounds = f"{self.redrive_rounds} redrive round{'s'[: self.redrive_rounds != 1]}"
        passes = f"{self.passes} passes: the first and {rounds}" if self.redrive_rounds else "one pass, never redriven"
        lines = [f"Retention plan of {self.name} ({passes}):"]
        lines += [
            f"  {'' if index == 0 else '+':1} {f'{term.repeats} x ' if term.repeats > 1 else '':4}{term.name:<12}"
            f"{format_seconds(term.seconds):>14}   {term.why}"
            for index, term in enumerate(self.terms())
        ]
        lines.append(
            f"  = {'':4}{'sum':<12}{format_seconds(self.seconds):>14}   in whole days, rounded up: {self.days} d"
        )
        return "\n".join(lines)

    def refusal(self, *, argument: str, given: int) -> str | None:
        """Return an error message if ``given`` is shorter than the required retention, or None if it's long enough.

        The message includes a table that shows how the required retention was calculated.

        Args:
            argument: The name of the setting, to use in the message.
            given: The retention to check, in seconds.
        """
        if given >= self.days * DAY:
            return None
        return (
            f"{argument} = {format_seconds(given)}: must be at least {self.days} d, or a message could outlive the "
            f"data it refers to. Fix: leave {argument} out to have it computed, or shorten the terms "
            f"below.\n{self.table()}"
        )


def longest(plans: Iterable[RetentionPlan]) -> RetentionPlan | None:
    """Return the plan with the longest retention, or None if there are no plans."""
    return max(plans, key=lambda plan: plan.seconds, default=None)
