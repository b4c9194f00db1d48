"""Refuses two constructs of an app that would take each other's work, also where the resource is imported."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from itertools import starmap
from typing import Any

from aws_cdk import IResource, Token
from aws_cdk import aws_sqs as sqs
from constructs import Construct

from claim_check_cdk.shared.postgres_store import PostgresStore
from claim_check_cdk.shared.registry import Registry
from claim_check_cdk.shared.validation import Mistakes, describe


def use_alone(
    user: Construct,
    purpose: str,
    *resources: IResource | PostgresStore,
    argument: str,
    value: str,
    limit: str,
    fix: str,
    part: Any = None,  # noqa: ANN401 - JSON
    overlaps: Callable[[Any], bool] = lambda _: True,
) -> None:
    """Reserve a purpose for a construct, in the resources that it uses together, if there are any.

    A construct that uses only a ``part`` of them can share them with others whose parts it does not overlap.

    Raises:
        InvalidSettingsError: Another construct has reserved them; ``limit`` goes on after its path.
    """
    used = Registry.of(user).used[purpose]
    mine = [_reference(resource) for resource in resources]
    mistakes = Mistakes(describe(user))
    for other, theirs, their_part in used:
        same = all(starmap(_same, zip(theirs, mine, strict=True)))
        mistakes.require(not (same and overlaps(their_part)), argument, value, f"'{other}' {limit}", fix)
    mistakes.raise_all()
    used.append((user.node.path, mine, part))


def consume_alone(consumer: Construct, queue: sqs.IQueue, *, fix: str) -> None:
    """Reserve the messages of a queue, as `use_alone` does."""
    path = f"'{queue.node.path}'"
    limit = "already receives its messages, and each message goes to only one consumer"
    use_alone(consumer, "messages", queue, argument="queue", value=path, limit=limit, fix=fix)


def is_same_resource(first: IResource, second: IResource) -> bool:
    """Whether two references can mean one resource, whether it is made in this app or imported."""
    return _same(_reference(first), _reference(second))


@dataclass(frozen=True, slots=True, kw_only=True)
class _Reference:
    """What is known of a resource at synth.

    Attributes:
        names: Its name as it was given, and as an attribute.
        made: Whether this app makes it.
        places: Account and Region; nothing if its name is unique without them.
    """

    arn: str
    names: frozenset[str]
    made: bool
    places: tuple[str, ...] = ()


def _reference(resource: IResource | PostgresStore) -> _Reference:
    if isinstance(resource, PostgresStore):
        return _Reference(arn=resource.identity, names=frozenset(), made=True)
    kinds = ("queue", "table", "bucket", "function", "topic", "event_bus")
    kind = next(kind for kind in kinds if hasattr(resource, f"{kind}_arn"))
    cfn_resource = resource.node.default_child  # None if it is imported
    names = (getattr(cfn_resource, f"{kind}_name", None), getattr(resource, f"{kind}_name"))
    return _Reference(
        arn=getattr(resource, f"{kind}_arn"),
        names=frozenset(name for name in names if name),
        made=cfn_resource is not None,
        places=() if kind == "bucket" else (resource.env.account, resource.env.region),
    )


def _same(first: _Reference, second: _Reference) -> bool:
    """An account or Region that is not known may be any."""
    if first.arn == second.arn:
        return True
    if (first.made and second.made) or first.names.isdisjoint(second.names):
        return False
    places = zip(first.places, second.places, strict=True)
    return all(here == there or Token.is_unresolved(here) or Token.is_unresolved(there) for here, there in places)
