"""What the infrastructure tests share: stacks with the app's feature flags, templates, findings of cdk-nag."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Any, Final
from unittest import mock

import aws_cdk as cdk
from aws_cdk import aws_ec2 as ec2
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_sqs as sqs
from aws_cdk.assertions import Annotations, Match, Template
from cdk_nag import AwsSolutionsChecks, ServerlessChecks
from constructs import IConstruct

PROJECT: Final = Path(__file__).parents[2]
Properties = Mapping[str, Any]


@cache
def app_context() -> dict[str, Any]:
    """The context of ``cdk.json``, without accounts and Regions, so that templates are the same for everyone."""
    context: dict[str, Any] = json.loads((PROJECT / "cdk.json").read_text(encoding="utf-8"))["context"]
    for environment in context["claim-check:environments"].values():
        environment.pop("account", None)
        environment.pop("region", None)
    return context


def flags() -> dict[str, Any]:
    """The same context, except that consumers run batches on threads, as they do by default."""
    return app_context() | {"claim-check:one-message": False}


def run_app(output: Path, *, command: Sequence[str] = ("app.py",), **context: str) -> subprocess.CompletedProcess[str]:
    """Run the app with the context of ``cdk.json``, some of it changed."""
    environment = {**os.environ, "CDK_OUTDIR": str(output), "CDK_CONTEXT_JSON": json.dumps(app_context() | context)}
    return subprocess.run(  # noqa: S603 - our own
        [sys.executable, *command], cwd=PROJECT, env=environment, capture_output=True, text=True, check=False
    )


def call_app(output: Path, **context: str) -> None:
    """The same in this process, whose CDK is loaded already."""
    import app

    with mock.patch.object(cdk, "App", partial(cdk.App, context=app_context() | context, outdir=str(output))):
        app.main()


def make_stack(
    name: str = "Stack", *, app: cdk.App | None = None, env: cdk.Environment | None = None, with_flags: bool = True
) -> cdk.Stack:
    """An empty stack in an app with `flags`, or with no context at all."""
    return cdk.Stack(app or cdk.App(context=flags() if with_flags else {}), name, env=env)


def unbundled_stack() -> cdk.Stack:
    """Create a stack in an app that has `flags`, and builds no assets."""
    return make_stack(app=cdk.App(context={**flags(), "aws:cdk:bundling-stacks": []}))


def warnings_of(stack: cdk.Stack, warning_id: str) -> list[str]:
    """Synthesize a stack, and return its warnings with this ID."""
    found = Annotations.from_stack(stack).find_warning("*", Match.string_like_regexp(f"ack: claim-check:{warning_id}"))
    return [warning.entry.data for warning in found]


def resources(template: Template, resource_type: str) -> dict[str, Properties]:
    """Properties of the resources of a type, by logical id."""
    found = template.find_resources(resource_type)
    return {logical_id: resource.get("Properties", {}) for logical_id, resource in found.items()}


def only(template: Template, resource_type: str) -> Properties:
    """Properties of the one resource of a type."""
    (properties,) = resources(template, resource_type).values()
    return properties


def statements(policy: Properties) -> list[Properties]:
    """Statements of a policy resource."""
    found: list[Properties] = policy["PolicyDocument"]["Statement"]
    return found


def findings(*stacks: cdk.Stack) -> list[tuple[str, str]]:
    """What cdk-nag's AwsSolutions and Serverless packs find: rule and construct path."""
    return [
        (violation.rule_name, str(resource.construct_path))
        for stack in stacks
        for pack in (AwsSolutionsChecks(stack), ServerlessChecks(stack))
        for violation in pack.validate_scope(stack).violations
        for resource in violation.violating_resources
    ]


def acknowledged(scope: IConstruct) -> dict[str, dict[str, str]]:
    """Reasons of acknowledged rules, by construct path and rule."""
    found: dict[str, dict[str, str]] = {}
    for construct in scope.node.find_all():
        for entry in construct.node.metadata:
            if entry.type == cdk.Validations.ACKNOWLEDGED_RULES_METADATA_KEY:
                reasons = {rule.removeprefix("Annotation::"): reason for rule, reason in entry.data.items()}
                found.setdefault(construct.node.path, {}).update(reasons)
    return found


def make_function(scope: cdk.Stack, construct_id: str = "Function", **options: Any) -> lambda_.Function:
    """A function that needs no bundling; ``options`` are more of its arguments."""
    return lambda_.Function(
        scope,
        construct_id,
        code=lambda_.Code.from_inline("def handler(event, context): ..."),
        handler="index.handler",
        runtime=lambda_.Runtime.PYTHON_3_14,
        **options,
    )


def imported_queue(scope: cdk.Stack, construct_id: str = "Imported", *, fifo: bool = False) -> sqs.IQueue:
    """A queue that another app made."""
    suffix = ".fifo" if fifo else ""
    return sqs.Queue.from_queue_arn(scope, construct_id, f"arn:aws:sqs:eu-west-1:111122223333:orders{suffix}")


def imported_vpc(scope: cdk.Stack) -> ec2.IVpc:
    """A network that another app made."""
    return ec2.Vpc.from_vpc_attributes(
        scope, "Vpc", vpc_id="vpc-1", availability_zones=["a"], private_subnet_ids=["subnet-1"]
    )
