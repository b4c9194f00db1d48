"""Predicts the names and ARNs that resources will have once they're deployed, and spells them for comparison."""

import re
from collections.abc import Mapping
from functools import lru_cache
from itertools import product
from typing import Final, NamedTuple

from claim_check_cdk.base.same_resource import app_wide_spelling
from claim_check_cdk.base.templates import PLACEHOLDER, REFERENCE, Resource, Template, placeholder_of

_NAMED_AFTER_SLASH: Final = ("AWS::DynamoDB::GlobalTable", "AWS::DynamoDB::Table", "AWS::IAM::Role")


class _Naming(NamedTuple):
    name_property: str
    arn: str  # after the partition
    longest: int  # CloudFormation truncates a generated name to this length


_TABLE: Final = _Naming("TableName", "dynamodb:{region}:{account}:table/{name}", 255)
_NAMINGS: Final = {
    "AWS::DynamoDB::GlobalTable": _TABLE,
    "AWS::DynamoDB::Table": _TABLE,
    "AWS::Events::EventBus": _Naming("Name", "events:{region}:{account}:event-bus/{name}", 256),
    "AWS::IAM::Role": _Naming("RoleName", "iam::{account}:role/{name}", 64),
    "AWS::KMS::Key": _Naming("KeyId", "kms:{region}:{account}:key/{name}", 36),
    "AWS::S3::Bucket": _Naming("BucketName", "s3:::{name}", 63),
    "AWS::SNS::Topic": _Naming("TopicName", "sns:{region}:{account}:{name}", 256),
    "AWS::SQS::Queue": _Naming("QueueName", "sqs:{region}:{account}:{name}", 80),
}

_RANDOM_SUFFIX: Final = "x" * 12
_SAMPLES: Final = {"AWS::Partition": "aws", "AWS::Region": "us-east-1", "AWS::AccountId": "123456789012"}
_WILDCARDS: Final = {"*": ".*", "?": "."}


def arn_of(resource: Resource) -> str:
    return resource.reference() if resource.type == "AWS::SNS::Topic" else resource.reference("Arn")


def spelled_arns(resource: Resource) -> set[str]:
    """Return every form in which a policy could write a resource's ARN."""
    naming = _NAMINGS[resource.type]
    template = resource.template
    names = {resource.reference(), resource.reference(naming.name_property), resource.raw(naming.name_property)}
    parts = product(
        spellings_of(template, "AWS::Partition") | {"aws"},
        spellings_of(template, "AWS::Region"),
        spellings_of(template, "AWS::AccountId"),
        names - {None},
    )
    spelled = {
        f"arn:{partition}:{naming.arn.format(region=region, account=account, name=name)}"
        for partition, region, account, name in parts
    }
    return {arn_of(resource), *spelled}


def matches(arn: str, pattern: object) -> bool:
    """Return whether a policy's resource pattern matches an ARN. A placeholder matches only itself."""
    pieces = re.findall(rf"{PLACEHOLDER.pattern}|.", str(pattern))
    return re.fullmatch("".join(_WILDCARDS.get(piece) or re.escape(piece) for piece in pieces), arn) is not None


def sample_of(template: Template, value: object) -> str:
    """Replace placeholders with sample values of a realistic length, to estimate a value's deployed size.

    A placeholder of unknown length, such as a parameter, becomes an empty string.
    """
    return PLACEHOLDER.sub(lambda match: _sample_of_placeholder(template, match[0]), str(value))


def _sample_of_placeholder(template: Template, placeholder: str) -> str:
    resource = template.templates.referenced(placeholder, *_NAMINGS)
    if resource is None:
        if placeholder == template.flatten({"Ref": "AWS::StackName"}):
            return _stack_name(template)
        return next((text for name, text in _SAMPLES.items() if placeholder == template.flatten({"Ref": name})), "")
    naming = _NAMINGS[resource.type]
    home = resource.template
    generated = f"{_stack_name(home)}-{resource.logical_id}-{_RANDOM_SUFFIX}"[: naming.longest]
    name = sample_of(home, resource.raw(naming.name_property) or generated)
    region = sample_of(home, region_of(home))
    account = _SAMPLES["AWS::AccountId"]
    if placeholder == arn_of(resource):
        return f"arn:aws:{naming.arn.format(region=region, account=account, name=name)}"
    if resource.type == "AWS::SQS::Queue" and placeholder != resource.reference("QueueName"):
        return f"https://sqs.{region}.amazonaws.com/{account}/{name}"
    return name


def _stack_name(template: Template) -> str:
    if template.parent is None:
        return template.stack.stack_name
    (holder,) = (key for key, nested in template.parent.nested.items() if nested is template)
    return f"{_stack_name(template.parent)}-{holder}-{_RANDOM_SUFFIX}"


def app_wide(template: Template, flattened: object) -> str:
    """Spell a flattened value so that it can be compared with those of other stacks.

    A ``${?…}`` placeholder can't be, because two stacks' parameters share one if they have the same name, and two
    lookups of one SSM parameter may not.
    """
    return PLACEHOLDER.sub(lambda match: _meaning_of(template, match[0]), str(flattened))


def _meaning_of(template: Template, placeholder: str) -> str:
    if REFERENCE.fullmatch(placeholder):
        return placeholder
    expression = template.unknowns.get(placeholder)
    if expression is None:  # Another stack has passed it to this one.
        sources = [one for one in template.templates.all if placeholder in one.unknowns]
        if source := (sources[0] if len(sources) == 1 else template.parent):
            return app_wide(source, placeholder)
    match expression:  # How the CDK takes the name from the ARN of an imported role or table.
        case {"Fn::Select": [1, {"Fn::Split": ["/", {"Fn::Select": [5, {"Fn::Split": [":", arn]}]}]}]}:
            named = template.templates.referenced(template.flatten(arn), *_NAMED_AFTER_SLASH)
            if named is not None and named.raw("Path") in {None, "/"}:
                return named.reference()
    spelling = app_wide_spelling(template.stack, expression)
    return f"<{template.number}:{placeholder}>" if spelling is None else app_wide(template, spelling)


def spellings_of(template: Template, pseudo_parameter: str) -> set[str]:
    """Return the placeholder for the account, Region, or partition pseudo parameter, and its value if known."""
    return {placeholder_of({"Ref": pseudo_parameter}), _pseudo_parameters(template)[pseudo_parameter]}


def region_of(template: Template) -> str:
    """Return a stack's Region, or a placeholder if it's known only at deployment."""
    return _pseudo_parameters(template)["AWS::Region"]


@lru_cache
def _pseudo_parameters(template: Template) -> Mapping[str, str]:
    stack = template.stack
    values = {"AWS::AccountId": stack.account, "AWS::Region": stack.region, "AWS::Partition": stack.partition}
    return {name: template.flatten(value) for name, value in stack.resolve(values).items()}
