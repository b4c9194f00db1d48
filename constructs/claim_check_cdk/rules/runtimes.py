"""Checks that a function's final runtime can run the library."""

from collections.abc import Iterator

from claim_check_cdk.base.templates import Resource
from claim_check_cdk.functions.python_runtime import (
    NEEDS_PYTHON,
    USE_PYTHON_RUNTIME,
    is_old_python,
    is_supported_python,
)
from claim_check_cdk.packaging.lambda_runtime import OLDEST_MINOR
from claim_check_cdk.rules.findings import Finding, warns_if_unknown


@warns_if_unknown
def check_runtime(function: Resource, *, runs_entry_point: bool) -> Iterator[Finding]:
    """Check a consumer, or one of the library's entry points. Only a consumer can be an image or a custom runtime."""
    runtime = function.get("Runtime", "")
    if is_old_python(runtime) or (runs_entry_point and not is_supported_python(runtime)):
        yield unsupported_runtime(function, runtime)


def check_producer_runtime(function: Resource) -> Iterator[Finding]:
    """Only warn, because a producer that packages the library itself can stay on an earlier release."""
    runtime = str(function.properties.get("Runtime"))
    if is_old_python(runtime):
        limit = f"can't run claim-check-sqs 0.24 or later, which needs Python 3.{OLDEST_MINOR}"
        fix = f"{USE_PYTHON_RUNTIME}. If you package an earlier release with it, acknowledge this warning instead"
        yield Finding("producer-runtime", function, f"Runtime = {runtime}", limit, fix)


def unsupported_runtime(function: Resource, runtime: str) -> Finding:
    return Finding("function-options", function, f"Runtime = {runtime}", NEEDS_PYTHON, USE_PYTHON_RUNTIME)
