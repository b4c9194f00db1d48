"""Compares plain versions, such as ``3.11.2``, with version specifiers. The constructs don't depend on `packaging`."""

from __future__ import annotations

import operator
import re
from typing import Final

_RELEASE: Final = r"\d+(?:\.\d+)*"
_SPECIFIER: Final = re.compile(rf"([=!~]=|[<>]=?)({_RELEASE})(\.\*)?")
_COMPARISONS: Final = {
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}


def excludes(specifiers: str, version: str) -> bool:
    """Return whether a range, such as ``>=1.2, <2``, is known to exclude a version. Pre-releases aren't compared."""
    if not re.fullmatch(_RELEASE, version):
        return False
    understood = filter(None, map(_SPECIFIER.fullmatch, specifiers.replace(" ", "").split(",")))
    return not all(_admits(specifier, version) for specifier in understood)


def _admits(specifier: re.Match[str], version: str) -> bool:
    comparison, bound, wildcard = specifier.groups()
    length = bound.count(".") + 1
    if comparison == "~=":
        in_series = _numbers(version, length - 1) == _numbers(bound, length - 1)
        return in_series and _numbers(version, length) >= _numbers(bound, length)
    if not wildcard:
        length = max(length, version.count(".") + 1)
    return bool(_COMPARISONS[comparison](_numbers(version, length), _numbers(bound, length)))


def _numbers(version: str, length: int) -> list[int]:
    """Return a version's first ``length`` numbers, padded with zeros."""
    return [*map(int, version.split(".")), *[0] * length][:length]
