"""Helpers for CDK tokens, which stand for values that aren't known when a construct is created.

A deploy-time token can't be compared, so the ``known`` functions return None for one. `at_synth` and the ``lazy``
functions create tokens for values that are computed at synthesis, once the whole app has been defined.
"""

import functools
import re
from collections.abc import Callable
from typing import Any, Final

import jsii
from aws_cdk import Duration, IAnyProducer, IResolveContext, Lazy, Size, Token, Tokenization

_LEAST_NUMBER_TOKEN: Final = 1e200
"""The CDK encodes a number token as a negative number whose magnitude is greater than this."""

_PSEUDO_PARAMETER: Final = re.compile(r"\$\{Token\[AWS\.(\w+)\.\d+\]\}")
_TEXT_TOKEN: Final = re.compile(r"\$\{Token\[[^\]]*\]\}")


def is_token(value: object) -> bool:
    """Return whether a string, number, duration, or size is a token or contains one."""
    if isinstance(value, Duration | Size):
        return value.is_unresolved()
    # Rule out ordinary values in Python first, to save a round trip to Node.js.
    if isinstance(value, str):
        return "${" in value and Token.is_unresolved(value)
    return isinstance(value, int | float) and value < -_LEAST_NUMBER_TOKEN and Token.is_unresolved(value)


def tokens_in(text: str) -> list[str]:
    return _TEXT_TOKEN.findall(text)


def with_placeholders(text: str) -> str:
    """Make a string readable by replacing each token with a description in angle brackets."""
    return _TEXT_TOKEN.sub("<value from the deployed stack>", _PSEUDO_PARAMETER.sub(r"<AWS::\1>", text))


def known[T](value: T | None) -> T | None:
    """Return a value if it's known at synthesis, or None if it's a token."""
    if isinstance(value, str | int | float):
        return None if is_token(value) else value
    return None if value is None or Token.is_unresolved(value) else value


@functools.lru_cache(maxsize=1024)
def known_seconds(duration: Duration | None) -> int | None:
    """Return a duration in whole seconds, rounded down, or None if it's None or a token."""
    if duration is None or duration.is_unresolved():
        return None
    return int(duration.to_seconds(integral=False))


def known_bytes(size: Size | None) -> int | None:
    if size is None or size.is_unresolved():
        return None
    return int(size.to_bytes())


def at_synth(produce: Callable[[], object]) -> Any:
    """Return a token that calls ``produce`` at synthesis, and keeps the first result that isn't None."""
    # `Lazy.any` passes an argument that its interface doesn't declare, which the jsii of an older app rejects.
    return Lazy.uncached_any(_CachingProducer(produce))


@jsii.implements(IAnyProducer)
class _CachingProducer:
    def __init__(self, produce: Callable[[], object]) -> None:
        self._produce = produce
        self._value: object = None

    def produce(self, context: IResolveContext) -> object:  # noqa: ARG002 - the CDK defines the signature
        if self._value is None:
            self._value = self._produce()
        return self._value


def lazy_number(produce: Callable[[], int]) -> Any:
    return Token.as_number(at_synth(produce))


def lazy_text(produce: Callable[[], int]) -> str:
    """Return a string token for a number that is computed at synthesis, for use in an environment variable."""
    return Token.as_string(at_synth(lambda: str(produce())))


def number_text(number: float) -> str:
    """Convert a whole number, which may be a token, to a string."""
    return Tokenization.stringify_number(number) if is_token(number) else str(int(number))


def differ(first: str | None, second: str | None) -> bool:
    """Return whether two accounts or Regions are known to be different. With a token, the result is False."""
    return known(first) is not None and known(second) is not None and first != second
