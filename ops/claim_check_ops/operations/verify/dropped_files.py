"""Inspects the route from a ``load_from`` bucket to its queue.

No test file is uploaded, because the user's handler would load the file.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from claim_check.aws.session import shared
from claim_check.settings import ConsumerSettings
from claim_check_ops.discovery.file_routes import RouteFault, route_faults
from claim_check_ops.discovery.inventory import DeployedFunction
from claim_check_ops.operations.verify.checks import ERRORS, Check, error_text, without_accounts
from claim_check_ops.shell.aws import get_queue
from claim_check_ops.shell.suggestions import suggest


def inspect_route(function: DeployedFunction) -> tuple[list[Check], list[str]]:
    """Check the configuration that delivers notifications of uploaded files from S3 to a consumer's queue.

    Returns a failing check for each definite misconfiguration, and a list of what wasn't tested. Both lists are empty
    if the consumer doesn't use ``load_from``.
    """
    if not function.variables.get(ConsumerSettings.variable("load_from")):
        return [], []
    settings = ConsumerSettings.from_environment(function.variables)
    faults = _read_faults(settings)
    checks = [
        Check(settings.consumer, "route of dropped files", "enabled", iter([_with_fix(fault)]))
        for fault in faults
        if fault.is_certain
    ]
    return checks, [without_accounts(f"{settings.consumer}: {text}") for text in _not_tested(settings, faults)]


def _read_faults(settings: ConsumerSettings) -> list[RouteFault]:
    try:
        queue = get_queue(shared().sqs, settings.queue_url)
    except ERRORS as error:
        return [RouteFault(f"the route of dropped files could not be checked: {error_text(error)}", is_certain=False)]
    return route_faults(queue.arn, settings.load_from)


def _with_fix(fault: RouteFault) -> str:
    return without_accounts(f"{fault.text}. Fix: {fault.command}" if fault.command else fault.text)


def _not_tested(settings: ConsumerSettings, faults: Sequence[RouteFault]) -> Iterator[str]:
    buckets = ", ".join(dict.fromkeys(f"s3://{location.bucket}" for location in settings.load_from))
    yield (
        f"the route from {buckets} to the queue, because your handler would load a test file. To test it, upload a "
        f"file and run `{suggest('find --id NAME')}`"
    )
    yield from (fault.text for fault in faults if not fault.is_certain)
