"""Refuses the context key with which an app kept the defaults of 0.1."""

from typing import Final
from weakref import WeakSet

from constructs import IConstruct

from claim_check_cdk.base.validation import InvalidSettingsError, Mistake

_COMPATIBILITY: Final = "claim-check:compatibility"

_checked_scopes: Final = WeakSet[IConstruct]()


def refuse_compatibility_key(scope: IConstruct) -> None:
    """Raise `InvalidSettingsError` for an app that relies on 0.1's defaults. Deploying it would delete stored data."""
    if scope in _checked_scopes:  # Each key is a round trip to Node.js, and a scope with children can't change them.
        return
    if release := scope.node.try_get_context(_COMPATIBILITY):
        limit = "isn't supported, and removing only this key can delete stored data"
        fix = 'take all the steps under "Start from 0.1" in docs/deploy/upgrade.md, in one deployment'
        raise InvalidSettingsError("The context", [Mistake(_COMPATIBILITY, repr(release), limit, fix)])
    _checked_scopes.add(scope)
