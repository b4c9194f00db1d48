"""Decides whether a consumer handles one message at a time, or several on threads."""

from __future__ import annotations

from typing import Final

from aws_cdk import Annotations, Duration
from constructs import Construct

from claim_check.limits import SQS_MAX_BATCH_ENTRIES
from claim_check_cdk.base.tokens import known_seconds

_CONTEXT: Final = "claim-check:one-message"
_ON_THREADS: Final = (
    "run on threads in one process, so a handler that uses a fixed file path, a global variable, or a shared "
    "connection can mix up their data. They also share the CPU and the timeout, so slow handlers can time out in a "
    "backlog."
)


def decide_one_message(
    scope: Construct, *, batch_size: int | None, window: Duration | None, concurrent_records: int | None
) -> bool:
    """Return whether the ``one-message`` feature flag is on, and no argument asks for batches or threads.

    A token counts as asking for them. Add a note if the consumer gets threads that the app may not have meant to
    choose: it has set neither the flag nor an argument, or an argument other than ``batch_size`` overrides the flag.
    """
    flag = str(scope.node.try_get_context(_CONTEXT)).lower()
    counts = [count for count in (batch_size, concurrent_records) if count is not None]
    waits_for_batch = window is not None and known_seconds(window) != 0
    if waits_for_batch or any(count != 1 for count in counts):
        if flag == "true" and batch_size is None:
            asking = {"max_batching_window": waits_for_batch, "concurrent_records": concurrent_records not in {None, 1}}
            arguments = " and ".join(name for name, asks in asking.items() if asks)
            Annotations.of(scope).add_info(
                f"Despite {_CONTEXT}, passing {arguments} makes messages {_ON_THREADS} To handle one message at a "
                f"time, remove {arguments}. To keep threads and hide this message, pass "
                f"batch_size={SQS_MAX_BATCH_ENTRIES}."
            )
        return False
    if not counts and flag not in {"true", "false"}:
        Annotations.of(scope).add_info(
            f"Up to {SQS_MAX_BATCH_ENTRIES} messages {_ON_THREADS} To handle one message at a time, add "
            f'"{_CONTEXT}": true to the context in cdk.json. To keep threads and hide this message, set it to false, '
            f"or pass batch_size={SQS_MAX_BATCH_ENTRIES}."
        )
    return flag == "true"
