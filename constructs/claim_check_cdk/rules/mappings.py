"""Template checks for the event source mappings that invoke consumers and relays."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from claim_check.settings import ConsumerSettings
from claim_check.spec.limits import SQS_MAX_VISIBILITY_SECONDS
from claim_check_cdk.base.templates import Resource, Templates, UnknownValueError
from claim_check_cdk.consumers.queue_consumer import INVOCATIONS_PER_POLLER, MAX_POLLERS
from claim_check_cdk.functions.function_options import LAMBDA_DEFAULT_SECONDS
from claim_check_cdk.rules.deployments import FUNCTION, Deployment
from claim_check_cdk.rules.findings import Finding, warns_if_unknown
from claim_check_cdk.rules.functions import runs_entry_point
from claim_check_cdk.rules.queue_timing import QUEUE, check_long_timeout, check_visibility, number_of

MAPPING: Final = "AWS::Lambda::EventSourceMapping"

ALIAS: Final = "AWS::Lambda::Alias"
VERSION: Final = "AWS::Lambda::Version"


def check_mappings(deployment: Deployment) -> Iterator[Finding]:
    """Check that the event source mappings of a consumer or relay can't lose messages."""
    function = deployment.host
    if function is None or function.type != FUNCTION:
        return
    templates = deployment.templates
    mappings = [mapping for mapping in templates.of_type(MAPPING) if _function_of(templates, mapping) is function]
    if deployment.is_relay:
        for mapping in mappings:
            yield from _check_partial_failures(mapping)
    if deployment.consumes is None:
        return
    queue = deployment.queue
    if queue is not None:
        mappings = [
            mapping for mapping in mappings if templates.referenced(mapping.raw("EventSourceArn"), QUEUE) is queue
        ]
        if not mappings and runs_entry_point(function):
            yield from _report_missing_mapping(templates, function, queue)
    for mapping in mappings:
        yield from _check_exists(mapping, function)
        yield from _check_partial_failures(mapping)
        yield from _check_filter(mapping)
        yield from _check_concurrency(mapping, function)
        if queue is not None:
            yield from _check_mapped_visibility(mapping, function, queue, runs_library=True)
    if mappings:
        qualified = [alias for alias in templates.of_type(ALIAS, VERSION) if _function_of(templates, alias) is function]
        yield from _check_aliases(function, qualified, mappings, is_pipeline=deployment.consumes is ConsumerSettings)


@warns_if_unknown
def _report_missing_mapping(templates: Templates, function: Resource, queue: Resource) -> Iterator[Finding]:
    for mapping in _enabled_mappings_of(templates, queue):
        if _name_of_function(mapping).startswith("${?"):
            raise UnknownValueError(mapping, "FunctionName")
    limit = f"must have one for '{queue.construct.node.path}', or its messages expire unprocessed"
    fix = (
        "keep the mapping, and pass another queue as queue. If another pipeline's producer_environment() has "
        "overwritten its variables, publish through an Outbox instead"
    )
    yield Finding("event-source", function, "no event source mapping for its queue", limit, fix)


def check_no_pipe(templates: Templates, queue: Resource) -> Iterator[Finding]:
    """Check that no EventBridge pipe takes messages from a consumer's queue."""
    for pipe in templates.of_type("AWS::Pipes::Pipe"):
        if templates.referenced(pipe.raw("Source"), QUEUE) is queue and pipe.raw("DesiredState") != "STOPPED":
            limit = "must not be a pipeline's queue, because its consumer never sees the messages that the pipe takes"
            fix = "publish to a topic, and subscribe both the pipeline and a queue of your own to it"
            yield Finding("event-source", pipe, f"Source = '{queue.construct.node.path}'", limit, fix)


def check_mappings_of_imported_functions(templates: Templates, queue: Resource) -> Iterator[Finding]:
    """Check the mappings from a pipeline's queue to imported functions, whose settings this app can't see."""
    for mapping in _enabled_mappings_of(templates, queue):
        if _function_of(templates, mapping) is None:
            yield from _check_partial_failures(mapping)
            yield from _check_filter(mapping)


@warns_if_unknown
def _check_exists(mapping: Resource, function: Resource) -> Iterable[Finding]:
    mapping.require_beside(function)
    return ()


@warns_if_unknown
def _check_partial_failures(mapping: Resource) -> Iterator[Finding]:
    types: list[str] = mapping.get("FunctionResponseTypes", [])
    if "ReportBatchItemFailures" not in (mapping.expect(name, str, "FunctionResponseTypes") for name in types):
        limit = "must contain ReportBatchItemFailures, or Lambda treats failed messages as processed and drops them"
        fix = "keep report_batch_item_failures=True"
        yield Finding("event-source", mapping, f"FunctionResponseTypes = {types}", limit, fix)


@warns_if_unknown
def _check_filter(mapping: Resource) -> Iterator[Finding]:
    if mapping.objects("FilterCriteria.Filters"):
        limit = "must not be set, because Lambda deletes messages that don't match and keeps no record of them"
        fix = "pass event_types or tenants to the pipeline, or filters to subscribe()"
        yield Finding("event-filter", mapping, "FilterCriteria is set", limit, fix)


@warns_if_unknown
def _check_concurrency(mapping: Resource, function: Resource) -> Iterator[Finding]:
    name = "ReservedConcurrentExecutions"
    maximum = "ScalingConfig.MaximumConcurrency"
    if function.raw(name) is None or function.raw(name) == mapping.raw(maximum):
        return
    reserved = function.get(name, 0)
    if mapping.raw("ProvisionedPollerConfig") is None:
        most = mapping.get(maximum, 0)
    else:
        most = mapping.get("ProvisionedPollerConfig.MaximumPollers", MAX_POLLERS) * INVOCATIONS_PER_POLLER
    if most == 0 or reserved < most:
        limit = (
            f"must be at least the concurrency of its mapping ({most or 'unlimited'}): SQS counts throttled "
            "invocations as receives, and dead-letters their messages unprocessed"
        )
        fix = "raise reserved_concurrent_executions, or lower max_concurrency or maximum_pollers"
        yield Finding("concurrency", function, f"{name} = {reserved}", limit, fix)


# --- The functions that read a queue ---------------------------------------------------------------------------------


def check_visibility_for_functions(templates: Templates, queue: Resource) -> Iterator[Finding]:
    for mapping in _enabled_mappings_of(templates, queue):
        if function := _function_of(templates, mapping):
            yield from _check_mapped_visibility(mapping, function, queue, runs_library=False)


def _enabled_mappings_of(templates: Templates, queue: Resource) -> Iterator[Resource]:
    for mapping in templates.of_type(MAPPING):
        is_of_queue = templates.referenced(mapping.raw("EventSourceArn"), QUEUE) is queue
        if is_of_queue and str(mapping.raw("Enabled")).lower() != "false":
            yield mapping


def _name_of_function(mapping: Resource) -> str:
    """Return the name of a mapping's function, without any ARN prefix or qualifier."""
    return str(mapping.raw("FunctionName")).rpartition(":function:")[2].partition(":")[0]


def _function_of(templates: Templates, mapping: Resource) -> Resource | None:
    """Return the function behind a mapping, an alias, or a version, or None if it's imported."""
    name = _name_of_function(mapping)
    qualified = templates.referenced(name, ALIAS, VERSION)
    functions = [function for function in templates.of_type(FUNCTION) if function.template is mapping.template]
    readable = [function for function in functions if isinstance(function.properties, dict)]  # not a macro's
    named = next((function for function in readable if function.raw("FunctionName") == name), None)
    return named or templates.referenced(qualified.raw("FunctionName") if qualified else name, FUNCTION)


@warns_if_unknown
def _check_mapped_visibility(
    mapping: Resource, function: Resource, queue: Resource, *, runs_library: bool
) -> Iterator[Finding]:
    if number_of(queue, "VisibilityTimeout") < SQS_MAX_VISIBILITY_SECONDS:  # The maximum suits any timeout.
        timeout = function.get("Timeout", LAMBDA_DEFAULT_SECONDS)
        window = mapping.get("MaximumBatchingWindowInSeconds", 0)
        yield from check_visibility(queue, timeout=timeout, window=window, runs_library=runs_library)
        if runs_library:
            yield from check_long_timeout(queue, timeout=timeout, window=window)


# --- Aliases and versions --------------------------------------------------------------------------------------------


def _check_aliases(
    function: Resource, qualified: Sequence[Resource], mappings: Sequence[Resource], *, is_pipeline: bool
) -> Iterator[Finding]:
    """Check that a consumer's canary, provisioned concurrency, and SnapStart apply to its messages.

    ``qualified`` has the function's aliases and versions.
    """
    templates = function.templates
    invoked = {_qualifier_in(templates, mapping.raw("FunctionName")) for mapping in mappings}
    for alias in [resource for resource in qualified if resource.type == ALIAS and _qualifier_of(resource) in invoked]:
        routing = str([alias.raw("FunctionVersion"), alias.raw("RoutingConfig")])
        invoked |= {_qualifier_of(version) for version in qualified if version.reference("Version") in routing}
    fix = (
        "pass the alias or version to the pipeline's add_consumer()"
        if is_pipeline
        else "set ingest.event_source.node.default_child.function_name to the function_name of the alias or version"
    )
    for resource in qualified:
        features = " and ".join(_features_of(templates, resource))
        if features and _qualifier_of(resource) not in invoked:
            limit = "the queue doesn't invoke this alias or version, so that has no effect on messages"
            yield Finding("idle-alias", resource, f"has {features}", limit, fix)
    if function.raw("SnapStart") == {"ApplyOn": "PublishedVersions"} and invoked <= {"", "$LATEST"}:
        limit = "it applies only to an alias or version, and the queue invokes the function itself"
        yield Finding("idle-alias", function, "has SnapStart", limit, fix)


def _qualifier_of(resource: Resource) -> str:
    return str(resource.raw("Name")) if resource.type == ALIAS else resource.reference("Version")


def _qualifier_in(templates: Templates, function_name: object) -> str:
    """Return the alias name or version number in a function's name or ARN, or an empty string if it has none."""
    name, _, qualifier = str(function_name).rpartition(":function:")[2].partition(":")
    resource = templates.referenced(name, ALIAS, VERSION)
    return qualifier if resource is None else _qualifier_of(resource)


def _features_of(templates: Templates, resource: Resource) -> Iterator[str]:
    if "CodeDeployLambdaAliasUpdate" in resource.body.get("UpdatePolicy", {}):
        yield "a deployment group"
    targets = templates.of_type("AWS::ApplicationAutoScaling::ScalableTarget")
    is_scaled = any(resource.reference() in str(target.raw("ResourceId")) for target in targets)
    if is_scaled or resource.raw("ProvisionedConcurrencyConfig"):
        yield "provisioned concurrency"
