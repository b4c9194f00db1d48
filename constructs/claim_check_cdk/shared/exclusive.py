"""Refuses two constructs of an app that would take each other's work, also where the resource is imported."""

from __future__ import annotations

from collections.abc import Callable
from itertools import starmap
from typing import Any

from aws_cdk import IResource, Token
from aws_cdk import aws_sqs as sqs
from constructs import Construct

from claim_check_cdk.shared.postgres_store import PostgresStore
from claim_check_cdk.shared.registry import Registry
from claim_check_cdk.shared.validation import Mistakes, describe, known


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
    used, mine = Registry.of(user).used[purpose], [_described(one) for one in resources]
    mistakes = Mistakes(describe(user))
    for other, theirs, their_part in used:
        same = all(starmap(_same, zip(theirs, mine, strict=True)))
        mistakes.require(not (same and overlaps(their_part)), argument, value, f"'{other}' {limit}", fix)
    mistakes.raise_all()
    used.append((user.node.path, mine, part))


def consume_alone(consumer: Construct, queue: sqs.IQueue, *, fix: str) -> None:
    """Reserve the messages of a queue, as `use_alone` does."""
    path = f"'{queue.node.path}'"
    limit = "receives its messages already, and each message goes to one of them only"
    use_alone(consumer, "messages", queue, argument="queue", value=path, limit=limit, fix=fix)


def _described(resource: IResource | PostgresStore) -> dict[str, Any]:
    if isinstance(resource, PostgresStore):
        return {"arn": resource.identity, "name": resource.identity, "made": True, "places": [None, None]}
    kinds = ("queue", "table", "bucket", "function", "topic", "event_bus")
    kind = next(kind for kind in kinds if hasattr(resource, f"{kind}_arn"))
    made = resource.node.default_child  # None if it is imported
    return {
        "arn": getattr(resource, f"{kind}_arn"),
        "name": known(getattr(made, f"{kind}_name", None)) or getattr(resource, f"{kind}_name"),
        "made": made is not None,
        "places": [resource.env.account, resource.env.region],
    }


def _same(one: dict[str, Any], other: dict[str, Any]) -> bool:
    """Whether two references can mean one resource: an account or Region that is not known may be any."""
    if one["arn"] == other["arn"] or (one["made"] and other["made"]):
        return bool(one["arn"] == other["arn"])
    places = zip(one["places"], other["places"], strict=True)
    return one["name"] == other["name"] and all(
        here == there or Token.is_unresolved(here) or Token.is_unresolved(there) for here, there in places
    )
