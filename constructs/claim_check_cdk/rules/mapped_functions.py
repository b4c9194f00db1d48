"""Finds the functions that read a queue, and checks the queue's visibility timeout against them.

`make fork` copies this module, so it must not import the library's settings.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from claim_check.spec.limits import SQS_MAX_VISIBILITY_SECONDS
from claim_check_cdk.rules.aliases import ALIAS, VERSION
from claim_check_cdk.rules.findings import Finding, rule
from claim_check_cdk.rules.queues import QUEUE, check_visibility, number_of
from claim_check_cdk.rules.template import Resource, Templates

MAPPING: Final = "AWS::Lambda::EventSourceMapping"
LAMBDA_DEFAULT_SECONDS: Final = 3
_FUNCTION: Final = "AWS::Lambda::Function"


def check_visibility_for_functions(templates: Templates, queue: Resource) -> Iterator[Finding]:
    """Check a queue's visibility timeout against each function that the app maps to it."""
    for mapping in enabled_mappings_of(templates, queue):
        if function := function_of(templates, mapping):
            yield from check_mapped_visibility(mapping, function, queue)


def enabled_mappings_of(templates: Templates, queue: Resource) -> Iterator[Resource]:
    """Yield the event source mappings that read a queue."""
    for mapping in templates.of_type(MAPPING):
        is_of_queue = templates.referenced(mapping.raw("EventSourceArn"), QUEUE) is queue
        if is_of_queue and str(mapping.raw("Enabled")).lower() != "false":
            yield mapping


def name_of_function(mapping: Resource) -> str:
    """Return the name of a mapping's function, without any ARN prefix or qualifier."""
    return str(mapping.raw("FunctionName")).rpartition(":function:")[2].partition(":")[0]


def function_of(templates: Templates, mapping: Resource) -> Resource | None:
    """Return the function behind a mapping, an alias, or a version, or None if it's imported."""
    name = name_of_function(mapping)
    qualified = templates.referenced(name, ALIAS, VERSION)
    functions = [function for function in templates.of_type(_FUNCTION) if function.template is mapping.template]
    readable = [function for function in functions if isinstance(function.properties, dict)]  # not a macro's
    named = next((function for function in readable if function.raw("FunctionName") == name), None)
    return named or templates.referenced(qualified.raw("FunctionName") if qualified else name, _FUNCTION)


@rule
def check_mapped_visibility(mapping: Resource, function: Resource, queue: Resource) -> Iterator[Finding]:
    """Check a queue's visibility timeout against one function and its mapping."""
    if number_of(queue, "VisibilityTimeout") < SQS_MAX_VISIBILITY_SECONDS:  # The maximum suits any timeout.
        timeout = function.get("Timeout", LAMBDA_DEFAULT_SECONDS)
        yield from check_visibility(queue, timeout=timeout, window=mapping.get("MaximumBatchingWindowInSeconds", 0))
