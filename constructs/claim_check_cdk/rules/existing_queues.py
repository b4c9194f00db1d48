"""Checks a `MessageQueue`'s arguments against the existing queues that it wraps."""

from collections.abc import Iterator

from aws_cdk import Duration, Size

from claim_check_cdk.base.durations import format_seconds
from claim_check_cdk.base.imported import IMPORT_AS_FIFO, is_imported, may_be_fifo
from claim_check_cdk.base.templates import Templates
from claim_check_cdk.base.tokens import is_token, known, known_bytes, known_seconds
from claim_check_cdk.base.validation import REPLACES_PART
from claim_check_cdk.rules.findings import ConstructFinding
from claim_check_cdk.rules.pack import rule
from claim_check_cdk.rules.parts import Queue


@rule(Queue)
def check_ignored_arguments(_: Templates, recorded: Queue) -> Iterator[ConstructFinding]:
    """Report each of a construct's `QueueArguments` that has no effect, because of an existing queue or a token."""
    part = recorded.part
    arguments = recorded.arguments
    actual = arguments.actual
    for finding_id, argument, existing in (
        ("ignored-retention", "retention", actual.queue),
        ("ignored-retention", "dead_letter_retention", actual.dead_letter_queue),
        ("ignored-setting", "max_receive_count", actual.queue),
        ("ignored-setting", "visibility_timeout", actual.queue),
        ("ignored-setting", "max_message_size", actual.queue),
    ):
        passed, found = (_shown_if_known(getattr(one, argument)) for one in (arguments, actual))
        if existing and passed and found and passed != found:
            text = f"{argument} = {passed} has no effect, because '{existing.node.path}' has {found}."
            fix = f"set it where you create that queue, and leave {argument} out"
            yield ConstructFinding(finding_id, part, f"{text} Fix: {fix}.")
    if actual.dead_letter_queue is None and is_token(actual.dead_letter_retention):
        yield ConstructFinding(
            "ignored-retention",
            part,
            "dead_letter_retention has no effect, because it's a token, so the DLQ keeps messages for 14 d. Fix: leave "
            "it out, or pass a fixed value. A shorter one deletes a deployed DLQ's older messages, and makes payloads "
            "expire sooner.",
        )
    if actual.visibility_timeout is None and (
        is_token(actual.function_timeout) or is_token(actual.max_batching_window)
    ):
        yield ConstructFinding(
            "visibility-timeout",
            part,
            "The timeout or the batching window is not known at synthesis, so the visibility timeout is 12 hours: "
            "after a crash, a message can stay hidden that long. Fix: use fixed values, or pass a MessageQueue whose "
            f"visibility_timeout is 6 times the longest timeout. {REPLACES_PART}.",
        )


@rule(Queue)
def check_imported(_: Templates, recorded: Queue) -> Iterator[ConstructFinding]:
    """List what an imported queue or DLQ needs."""
    part = recorded.part
    dlq = part.dead_letter_queue
    needs = []
    if is_imported(part.queue):
        seconds = known_seconds(part.visibility_timeout) or "<visibility_timeout>"
        count = known(part.max_receive_count) or "<max_receive_count>"
        redrive = f", in a redrive policy, a maxReceiveCount of at least {count}" if dlq else " no redrive policy"
        needs.append(f"'{part.queue.node.path}' must have a visibility timeout of at least {seconds} s and{redrive}")
        if may_be_fifo(part.queue):
            needs.append(f"it must be a standard queue (if it's a FIFO queue, {IMPORT_AS_FIFO})")
    if dlq is not None and is_imported(dlq) and recorded.arguments.dead_letter_retention is None:
        retention = _shown_if_known(recorded.retention) or "<retention>"
        needs.append(f"'{dlq.node.path}' must keep messages for at least {retention}")
    if needs:
        yield ConstructFinding(
            "imported-queue",
            part,
            f"This app can't check an imported queue: {'; '.join(needs)}. Acknowledging this warning also hides later "
            "requirements, so remove the acknowledgment when you change the timeout, the batching window, or "
            "retry_for.",
        )


def _shown_if_known(value: Duration | Size | int | None) -> str | None:
    if value is None or is_token(value):
        return None
    if isinstance(value, Duration):
        return format_seconds(known_seconds(value) or 0)
    return f"{known_bytes(value)} bytes" if isinstance(value, Size) else str(value)
