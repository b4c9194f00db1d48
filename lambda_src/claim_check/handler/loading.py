"""Imports a function that a setting names."""

import importlib
from typing import Any

from claim_check.errors import InvalidSetting
from claim_check.spec.function_names import module_and_function


def load(reference: str, *, kind: str = "handler") -> Any:
    """Import a function given as ``package.module:function``. ``kind`` describes the function in error messages."""
    module, name = module_and_function(reference)
    try:
        handler = getattr(importlib.import_module(module), name)
    except (ImportError, AttributeError, ValueError) as error:
        raise InvalidSetting(f"{kind} {reference!r} cannot be imported: {error}") from error
    if not callable(handler):
        raise InvalidSetting(f"{kind} {reference!r} is a {type(handler).__name__}, not a function")
    return handler
