"""Checks an app's ``claim-check:`` context keys."""

from __future__ import annotations

from difflib import get_close_matches
from typing import Final
from weakref import WeakSet

from aws_cdk import Stack
from constructs import IConstruct

from claim_check_cdk.base.findings import report
from claim_check_cdk.base.validation import Mistakes

_PREFIX: Final = "claim-check:"
_NAMES: Final = ("build-dir", "database-secret", "environment", "environments", "local", "runbook")

_COMPATIBILITY: Final = "claim-check:compatibility"

_checked_scopes: Final = WeakSet[IConstruct]()
_checked_stacks: Final = WeakSet[Stack]()


def refuse_compatibility_key(scope: IConstruct) -> None:
    """Raise `InvalidSettingsError` for an app that relies on 0.1's defaults. Deploying it would delete stored data."""
    if scope in _checked_scopes:  # Each key is a round trip to Node.js, and a scope with children can't change them.
        return
    if release := scope.node.try_get_context(_COMPATIBILITY):
        limit = "isn't supported, and removing only this key can delete stored data"
        fix = 'take all the steps under "Start from 0.1" in docs/deploy/upgrade.md, in one deployment'
        mistakes = Mistakes("The context")
        mistakes.add(_COMPATIBILITY, repr(release), limit, fix)
        mistakes.raise_all()
    _checked_scopes.add(scope)


def report_ignored_context(construct: IConstruct) -> None:
    """Report each ``claim-check:`` context key that has no effect, because it's unknown or its value is invalid."""
    stack = Stack.of(construct)  # The CDK CLI shows warnings only for the stacks that it deploys.
    if stack in _checked_stacks:
        return
    _checked_stacks.add(stack)
    for key, value in construct.node.get_all_context().items():
        if problem := _context_problem(key, value):
            report(stack, "context", problem)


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
