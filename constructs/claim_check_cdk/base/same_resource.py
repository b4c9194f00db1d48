"""Decides whether two constructs refer to one AWS resource, although either may be imported or looked up."""

from collections import defaultdict
from typing import Final

from aws_cdk import Aws, CfnParameter, IResource, Stack

from claim_check_cdk.base.shared import ResourceReference, cached, reference_to, stage_of
from claim_check_cdk.base.tokens import is_token, tokens_in

_ssm_parameters: Final = defaultdict[Stack, dict[str, CfnParameter]](dict)


def is_same_resource(first: IResource, second: IResource, *, lookups: bool = False) -> bool:
    """Return whether two constructs could refer to one resource. With ``lookups``, `is_same_lookup` counts too."""
    if first is second:
        return True
    one, other = reference_to(first), reference_to(second)
    return one.matches(other) or (lookups and is_same_lookup(one, other))


def is_same_lookup(one: ResourceReference, other: ResourceReference) -> bool:
    """Return whether both are imported in one stage and environment, from the same export or SSM parameter.

    This resolves tokens, so call it only at synthesis.
    """
    if one.made or other.made or one.stack is None or other.stack is None:
        return False
    if stage_of(one.stack) is not stage_of(other.stack) or _spellings(one).isdisjoint(_spellings(other)):
        return False
    # Two stacks with one name can't be deployed to the same account and Region.
    return one.stack is other.stack or one.stack.stack_name != other.stack.stack_name


@cached
def _spellings(reference: ResourceReference) -> set[str]:
    """Return a resource's ARN and names, each as `app_wide_spelling` spells it."""
    texts = [reference.arn, *(":".join([*reference.places, name]) for name in reference.names)]
    return {_spelled(reference.stack, text) if reference.stack else text for text in texts}


def env_advice(stack: Stack) -> str:
    """Return a sentence to add to a message about two stacks' lookups, if they only seem to share an account."""
    return " If the stacks deploy to different accounts, set their env instead." if is_token(stack.account) else ""


def is_known_same_resource(first: IResource, second: IResource) -> bool:
    """Return whether two constructs are certain to refer to the same resource. Call this only at synthesis.

    Unlike `is_same_resource`, this recognizes two lookups of one export or SSM parameter, and an unknown account or
    Region matches only that of another environment-agnostic stack.
    """
    one = reference_to(first)
    other = reference_to(second)
    if one.made and other.made:
        return one.arn == other.arn
    # A created resource's attribute resolves differently in each stack, so compare the tokens themselves first.
    shares_tokens = one.made or other.made or Stack.of(first).environment == Stack.of(second).environment
    if shares_tokens and one.matches(other) and (one.arn == other.arn or one.places == other.places):
        return True
    return not _spellings(one).isdisjoint(_spellings(other))


def _spelled(stack: Stack, text: str) -> str:
    spelling = text.replace(Aws.STACK_NAME, stack.stack_name)
    for token in tokens_in(spelling):
        spelling = spelling.replace(token, app_wide_spelling(stack, stack.resolve(token)) or token)
    return spelling


def app_wide_spelling(stack: Stack, value: object) -> str | None:
    """Spell a value from a stack's template so that equal strings mean equal values, whichever stack they are from.

    Return None if the value depends on more than the stack's account and Region, as a ``CfnParameter`` does.
    """
    spelling = None
    match value:
        case str():
            spelling = value.replace("{{resolve:", f"{{{{{stack.environment}:")
        case {"Ref": "AWS::AccountId"}:
            spelling = stack.account
        case {"Ref": "AWS::Region"}:
            spelling = stack.region
        case {"Ref": "AWS::Partition"}:
            spelling = "aws"
        case {"Ref": "AWS::URLSuffix"}:
            spelling = "amazonaws.com"
        case {"Ref": str(logical_id)} if path := _ssm_path_of(stack, logical_id):
            spelling = app_wide_spelling(stack, f"{{{{resolve:ssm:{path}}}}}")
        case {"Fn::ImportValue": name} if export := app_wide_spelling(stack, name):
            spelling = f"<{stack.environment}:{export}>"
        case {"Fn::Select": [index, {"Fn::Split": [separator, text]}]} if whole := app_wide_spelling(stack, text):
            spelling = f"<{index}{separator}{whole}>"
        case {"Fn::Join": [str(separator), list(parts)]}:
            spellings = [app_wide_spelling(stack, part) for part in parts]
            spelling = None if None in spellings else separator.join(map(str, spellings))
    return spelling


def _ssm_path_of(stack: Stack, logical_id: str) -> str | None:
    """Return the path that a parameter reads, if ``ssm.StringParameter`` created it. Deployments set any other."""
    if "Parameter" not in logical_id:  # Saves the search for most references.
        return None
    parameters = _ssm_parameters[stack]
    if logical_id not in parameters:
        for child in stack.node.find_all():
            if isinstance(child, CfnParameter) and child.stack is stack and child.node.id.endswith(".Parameter"):
                parameters[stack.resolve(child.logical_id)] = child
    return str(parameters[logical_id].default) if logical_id in parameters else None
