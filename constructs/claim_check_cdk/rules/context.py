"""Checks an app's ``claim-check:`` context keys."""

from collections.abc import Iterator
from difflib import get_close_matches
from typing import Final

from claim_check_cdk.base.records import UsedStack
from claim_check_cdk.base.templates import Templates
from claim_check_cdk.rules.findings import ConstructFinding
from claim_check_cdk.rules.pack import rule

_PREFIX: Final = "claim-check:"
_NAMES: Final = ("build-dir", "database-secret", "environment", "environments", "local", "runbook")


@rule(UsedStack)
def check_context(_: Templates, used: UsedStack) -> Iterator[ConstructFinding]:
    """Report each key that has no effect, because it's unknown or its value is invalid."""
    for key, value in used.first.node.get_all_context().items():
        if problem := _context_problem(key, value):
            # On the stack, because the CDK CLI shows warnings only for the stacks that it deploys.
            yield ConstructFinding("context", used.stack, problem)


def _context_problem(key: str, value: object) -> str | None:
    prefix = key[: len(_PREFIX)]
    name = key[len(_PREFIX) :]
    if prefix == _PREFIX and name in _NAMES:
        if name == "local" and value is not None and str(value).lower() not in {"true", "false"}:
            return f"The context value {key} = {value!r} counts as not set. Fix: set it to true or false."
        return None
    if not get_close_matches(prefix.lower(), [_PREFIX], cutoff=0.8):
        return None
    unknown = f"The context key {key!r} is unknown, and has no effect."
    if similar := get_close_matches(name.lower(), _NAMES, cutoff=0.7):
        return f"{unknown} Fix: write {_PREFIX}{similar[0]}."
    if prefix == _PREFIX:
        return f"{unknown} Fix: remove it, or follow {_PREFIX!r} with one of {', '.join(_NAMES)}."
    return None
