"""Stands in for the decorators of tenacity, backoff, and stamina. tests/integration/installs tries the real ones."""

from functools import wraps
from types import FunctionType


def retried(function, module="tenacity"):
    """Wrap a function so that code in this module calls it again after a `ConnectionError`."""

    def call(*arguments):
        try:
            return function(*arguments)
        except ConnectionError:
            return function(*arguments)

    return wraps(function)(FunctionType(call.__code__, {"__name__": module}, closure=call.__closure__))
