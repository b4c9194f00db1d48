"""Makes CloudFormation update a queue's consumer before the routes (rules and subscriptions) that deliver to the queue.

Otherwise, a route could deliver the events of a new partner or tenant to a consumer that still rejects them.

A queue's policy references the queue's rules. If the consumer depends on that policy, making a rule depend on the
consumer creates a cycle. Only the final template reveals such a cycle, so the dependencies are added at synthesis, not
when the constructs are created.
"""

from collections.abc import Iterator
from typing import Final

from aws_cdk import CfnResource
from aws_cdk import aws_events as events
from aws_cdk import aws_sns as sns
from constructs import IConstruct

from claim_check_cdk.base.findings import report
from claim_check_cdk.base.records import FinalStep, record
from claim_check_cdk.base.templates import Resource, Templates

_DEPLOYED_FIRST: Final = (
    "its consumer depends on it: it's updated first, so the first events of a new partner or tenant can be "
    "dead-lettered. Fix: remove that dependency, or redrive those events after the deployment."
)


def deploy_before_routes(owner: IConstruct, *parts: IConstruct | None) -> None:
    """Make each route in ``owner`` depend on the resources in ``parts``, including routes that are added later.

    A route is an SNS subscription, or a rule with an event pattern. A part that is None or in another stack is ignored.
    """

    def add_dependencies(templates: Templates) -> None:
        for route, final_route in _routes_in(templates, owner):
            for resource, final in _resources_in(templates, *parts):
                if final.template is not final_route.template or final.condition not in {None, final_route.condition}:
                    continue
                if final.depends_on(final_route):
                    report(route, "route-order", f"'{route.node.path}': {_DEPLOYED_FIRST}")
                else:
                    route.add_resource_dependency(resource)
                    # The template isn't rendered again, and later checks for cycles must see this dependency.
                    final_route.body["DependsOn"] = [final_route.body.get("DependsOn"), final.logical_id]

    record(owner, FinalStep(add_dependencies))


def _routes_in(templates: Templates, owner: IConstruct) -> Iterator[tuple[CfnResource, Resource]]:
    for child in owner.node.find_all():
        if isinstance(child, events.CfnRule | sns.CfnSubscription):
            final = templates.resource_of(child)
            if final is not None and final.raw("ScheduleExpression") is None:
                yield child, final


def _resources_in(templates: Templates, *parts: IConstruct | None) -> Iterator[tuple[CfnResource, Resource]]:
    for child in (child for part in parts if part is not None for child in part.node.find_all()):
        if isinstance(child, CfnResource) and (final := templates.resource_of(child)) is not None:
            yield child, final
