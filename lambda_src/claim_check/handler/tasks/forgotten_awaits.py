"""Prevents the commit if a handler passes ``tx`` to an async function without awaiting it.

::

    async def save(tx):
        tx.put(ORDERS, {"id": "1"})

    def handle(message, tx):
        save(tx)  # never runs, so the message would complete without its order

Tested in tests/unit/handler/tasks/test_forgotten_awaits.py.
"""

from contextlib import suppress
from functools import cache
from types import CoroutineType, FrameType
from typing import Any, Final

from claim_check.errors import InvalidSetting
from claim_check.handler.unit_of_work import is_current_tx, refuse
from claim_check.private_apis.dropped_coroutines import arguments_of, is_discarding_result_of_call, when_dropped

_NOT_AWAITED: Final = (
    "the async function {} was called without await, so it never ran, and nothing was committed. Fix: await it, in a "
    "function that's async too"
)


@cache
def watch_for_forgotten_awaits() -> None:
    when_dropped(_refuse_if_forgotten)


def _refuse_if_forgotten(coroutine: CoroutineType[Any, Any, Any], dropped_by: FrameType) -> None:
    """Correct code drops coroutines too, as a task does that's canceled before it starts, but not in a bare call."""
    if any(map(is_current_tx, arguments_of(coroutine))) and is_discarding_result_of_call(dropped_by):
        with suppress(InvalidSetting):  # a finalizer can't raise, but the recorded refusal prevents the commit
            refuse(InvalidSetting(_NOT_AWAITED.format(coroutine.__qualname__)))
