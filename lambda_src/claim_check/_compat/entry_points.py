"""Keeps the Lambda handler paths of release 0.1 working, such as ``claim_check.handlers.consumer.handler``."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cached_property
from importlib import import_module
from types import ModuleType
from typing import Any, Final

from claim_check import handlers
from claim_check._compat.warning import deprecated
from claim_check._former import in_former_entry_point, load

_Answer = dict[str, Any]

_FORMER_KEYS: Final[Mapping[str, Callable[[_Answer], _Answer]]] = {
    "outbox_sweep": lambda answer: {"parked": answer["failed"]},
    "ingest_reconciliation": lambda answer: load("reports").ledger_answer(load("reports").of_json(answer)),
    "reconciler": lambda answer: load("reports").payload_answer(load("reports").of_json(answer)),
}
"""For each entry point, a function that computes the extra keys that its 0.1 response had."""


class EntryPoint(ModuleType):
    """A stand-in for a 0.1 module in `claim_check.handlers`.

    Some of these modules have the same name as a current function, such as ``claim_check.handlers.consumer``. When such
    a module is imported, Python binds that name to the module instead of the function. The module is therefore
    callable, so that code that calls the function keeps working.

    Only release 0.1 deployed Lambda functions with a handler path that ends in ``handler``. The alarms and clients of
    those functions expect 0.1 behavior, so calling ``handler`` turns on 0.1 behavior. As in 0.1, the environment
    variables are read on the first invocation.
    """

    def __init__(self, name: str, today: str) -> None:
        super().__init__(name)
        self._today = today

    def __call__(self, event: object, context: object) -> object:
        """Call the current entry point."""
        return self._wired(event, context)

    def __getattr__(self, name: str) -> Callable[[object, object], object]:
        if name != "handler":
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
        deprecated(f"{self.__name__}.handler", f"claim_check.handlers.{self._today}")
        return self._invoke

    @cached_property
    def _wired(self) -> Callable[..., Any]:
        return handlers.wired(self._today)

    def _invoke(self, event: object, context: object) -> object:
        token = in_former_entry_point.set(True)
        try:
            answer = self._wired(event, context)
        finally:
            in_former_entry_point.reset(token)
        if self._today in _FORMER_KEYS:
            return _FORMER_KEYS[self._today](answer) | answer
        return answer


def invoke(name: str, event: object, context: object) -> object:
    """Call the ``handler`` function of the 0.1 module ``name``.

    ``from claim_check.handlers import consumer`` imports the current function, not the 0.1 module of that name. To keep
    ``consumer.handler(...)`` working, ``consumer`` has a ``handler`` attribute that calls `invoke`.
    """
    return import_module(f"{handlers.__name__}.{name}").handler(event, context)
