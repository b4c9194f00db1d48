"""Warns about an ``apply`` function that keeps state in a variable, such as a running total.

Such a total is unreliable. It leaves out the items that earlier attempts committed, and includes batches that were
split or rolled back.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import is_dataclass
from datetime import date, timedelta
from functools import partial
from numbers import Number
from types import FunctionType
from typing import Any, Final

from claim_check.caller_warning import warn_caller

_DATA: Final = (Number, str, bytes, date, timedelta, tuple, list, dict, set, frozenset)
"""The types that state such as a running total is likely to have. A lazily created client isn't one of them."""

_REBOUND: Final = (
    "the apply function of tx.load() has changed the variable {!r}, which will be wrong after a batch is repeated or "
    "the load is interrupted. Fix: keep it in a table, for example with tx.update() and ADD"
)


class Variables:
    """Watches the closure variables and module globals of a function."""

    def __init__(self, apply: Callable[..., object]) -> None:
        """Collect the functions whose variables will be checked for reassignment.

        These are ``apply``, and any functions from the same module that are in its closure.
        """
        self._functions: list[FunctionType] = []
        self._add(apply, module=None)
        self._reported: set[str] = set()

    def _add(self, function: Any, *, module: dict[str, Any] | None) -> None:
        while isinstance(function, partial):
            function = function.func
        function = inspect.unwrap(function) if inspect.isfunction(function) else getattr(function, "__func__", None)
        if not isinstance(function, FunctionType) or function in self._functions:
            return
        if module is None or function.__globals__ is module:
            self._functions.append(function)
            for _, value in _closure_of(function):
                if isinstance(value, FunctionType):
                    self._add(value, module=function.__globals__)

    def values(self) -> dict[str, object]:
        """Return a snapshot of the module globals and closure variables of the watched functions, keyed by name."""
        values: dict[str, object] = dict(self._functions[0].__globals__) if self._functions else {}
        for function in self._functions:
            values.update(_closure_of(function))
        return values

    def warn_of_changes(self, before: dict[str, object]) -> None:
        """Warn if the ``apply`` function of a load has reassigned one of its global or closure variables.

        Such a variable, a running total for example, will be wrong after a batch is retried or the load is interrupted.
        Each variable is reported only once, and only if its new value is data, such as a number, list, or dataclass.

        ``before`` holds the values that the variables had before ``apply`` was called.
        """
        for name, value in self.values().items():
            is_rebound = before.get(name, value) is not value
            if is_rebound and (isinstance(value, _DATA) or is_dataclass(value)) and name not in self._reported:
                self._reported.add(name)
                warn_caller(_REBOUND.format(name), RuntimeWarning)


def _closure_of(function: FunctionType) -> Iterator[tuple[str, object]]:
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # the variable isn't assigned yet
            yield name, cell.cell_contents


def watching_variables(apply: Callable[..., object], call: Callable[..., object]) -> Callable[..., object]:
    """Wrap ``call`` to warn when a load's callback reassigns one of its global or closure variables.

    ``apply`` is the callback that the handler passed to ``tx.load``, and ``call`` is the function that runs it. A
    variable such as a running total would be wrong after a batch is retried or the load is interrupted.
    """
    variables = Variables(apply)

    def watched(*arguments: object) -> object:
        before = variables.values()
        result = call(*arguments)
        variables.warn_of_changes(before)
        return result

    return watched
