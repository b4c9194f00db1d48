"""Looks up records by the AWS resource that they're about, whichever construct in its stage refers to it."""

from dataclasses import dataclass
from typing import Any

from aws_cdk import IResource

from claim_check_cdk.base.records import AppRecord, recorded
from claim_check_cdk.base.same_resource import is_same_lookup
from claim_check_cdk.base.shared import ResourceReference, cached, reference_to, shared_list, stage_of


@dataclass(frozen=True)
class ResourceRecord(AppRecord):
    """A record about a bucket, a queue, a topic, or another resource that `reference_to` can identify."""

    resource: IResource


def recorded_about[Kind: ResourceRecord](resource: IResource, kind: type[Kind], *, lookups: bool = False) -> list[Kind]:
    """Return the records of one kind about a resource. With ``lookups``, `is_same_lookup` counts too."""
    return [one for one in recorded(resource, kind) if _is_same(one.resource, resource, kind, lookups=lookups)]


def shared_about(resource: IResource, name: str, *, lookups: bool = False) -> list[Any]:
    """Like `recorded_about`, for the `shared_facts` of this name, which copies of the constructs add to."""
    return [fact for other, fact in shared_list(resource, name) if _is_same(other, resource, name, lookups=lookups)]


def _is_same(first: IResource, second: IResource, kind: object, *, lookups: bool) -> bool:
    if first is second:
        return True
    one, other = _reference(first, kind), _reference(second, kind)
    return stage_of(first) is stage_of(second) and (one.matches(other) or (lookups and is_same_lookup(one, other)))


@cached
def _reference(resource: IResource, _kind: object) -> ResourceReference:
    """Save the round trips to Node.js. Each kind has its own cache, as an app can name a resource between lookups."""
    return reference_to(resource)
