"""Template checks for the Lambda functions and ECS tasks that run the library."""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final

from claim_check import settings
from claim_check.errors import InvalidSetting
from claim_check.spec.environment import SETTING_PREFIX, Settings
from claim_check.spec.limits import (
    FUNCTION_BASE_MEMORY_MIB,
    LAMBDA_MAX_ENV_BYTES,
    LAMBDA_MIN_TEMP_MIB,
    MIB,
    START_SECONDS,
    STOP_SECONDS,
)
from claim_check_cdk.base.findings import Severity
from claim_check_cdk.base.templates import PLACEHOLDER, Resource, Templates, UnknownValueError
from claim_check_cdk.functions.function_options import LAMBDA_DEFAULT_SECONDS
from claim_check_cdk.functions.function_records import ConfiguredFunction
from claim_check_cdk.rules.deployed_names import sample_of
from claim_check_cdk.rules.deployments import FUNCTION, Deployment
from claim_check_cdk.rules.findings import Finding, warns_if_unknown
from claim_check_cdk.rules.pack import rule
from claim_check_cdk.rules.runtimes import check_producer_runtime, check_runtime

_LAMBDA_DEFAULT_MEMORY_MIB: Final = 128

_ENTRY_POINTS: Final = "claim_check.handlers."

_SETTINGS_OF_HANDLERS: Final = (settings.OutboxSettings, settings.WebhookSettings)
"""The settings that a user's handler loads itself. They're checked if the function has variables with their prefix."""

_FIRST_STAND_IN: Final = 900_000_001
"""The first of the numbers that stand in for deploy-time values. A number is valid for name settings too."""

_FEWER_DESTINATIONS: Final = (
    "give the outbox fewer destinations, but keep those that you've deployed, because they may have unsent rows. "
    "Replace several new ones with one that has a topic, to which each pipeline subscribes with its own event_types. "
    "Or move new ones to a second Outbox, if the functions that stage their events don't need the first"
)

_LOG_GROUP: Final = "AWS::Logs::LogGroup"
_DEV: Final = "POWERTOOLS_DEV"
_DISABLED: Final = "POWERTOOLS_METRICS_DISABLED"
_TRUE: Final = frozenset({"1", "y", "yes", "t", "true", "on"})
"""The strings that Powertools treats as true."""


@rule(ConfiguredFunction)
def check_variables(templates: Templates, configured: ConfiguredFunction) -> Iterator[Finding]:
    if function := templates.resource_of(configured.function):
        yield from _check_settings(function, configured)
        yield from _check_variables_size(function)


@warns_if_unknown
def _check_settings(function: Resource, configured: ConfiguredFunction) -> Iterator[Finding]:
    """Check that a function's environment variables are valid for the settings classes that it loads.

    A function that has none of the library's variables is skipped, unless a construct has set them. In that case, an
    override has removed them all.
    """
    stand_ins: dict[str, str] = {}

    def with_stand_ins(value: object) -> str:
        return PLACEHOLDER.sub(
            lambda match: stand_ins.setdefault(match[0], str(_FIRST_STAND_IN + len(stand_ins))), str(value)
        )

    given: dict[str, object] = function.get("Environment.Variables", {})
    variables = {name: with_stand_ins(value) for name, value in given.items() if value is not None}
    loaded: list[type[Settings]] = [own for own in _SETTINGS_OF_HANDLERS if _has_variables(variables, own.prefix)]
    if configured.settings and (configured.is_configured or _has_variables(variables, SETTING_PREFIX)):
        loaded.append(configured.settings)
    for kind in loaded:
        try:
            kind.from_environment(variables)
        except InvalidSetting as error:
            is_about_a_token = any(re.search(f"= '?{text}'?:", str(error)) for text in stand_ins.values())
            if not is_about_a_token:
                fix = "correct the corresponding argument"
                yield Finding("settings", function, "The function would not start", str(error), fix)


def _check_variables_size(function: Resource) -> Iterator[Finding]:
    """Check that a function's environment variables fit Lambda's size limit.

    Lambda measures the variables as JSON, so each quotation mark in a value is escaped and counts as two bytes.
    """
    try:
        given: dict[str, object] = function.get("Environment.Variables", {})
    except UnknownValueError:  # `_check_settings` reports it.
        return
    variables = {name: sample_of(function.template, value) for name, value in given.items() if value is not None}
    size = len(json.dumps(variables, separators=(",", ":"), ensure_ascii=False).encode())
    if size > LAMBDA_MAX_ENV_BYTES:
        largest = max(variables, key=lambda name: len(variables[name]))
        limit = f"Lambda allows {LAMBDA_MAX_ENV_BYTES}. The largest is {largest}"
        fix = "shorten it, for example by listing fewer tenants or event types"
        cause = None
        if largest == settings.ConsumerSettings.variable("load_from"):
            fix = "shorten the prefixes and tenant IDs in load_from(), or use a second pipeline"
        elif largest == settings.OutboxSettings.variable("destinations"):
            fix = _FEWER_DESTINATIONS
            cause = variables[largest]  # The relay, the sweep, and each function that stages events have the same.
        value = f"The environment variables have about {size} bytes"
        yield Finding("settings", function, value, limit, fix, least=size, cause=cause)


def _has_variables(variables: Mapping[str, str], prefix: str) -> bool:
    return any(name.startswith(prefix) for name in variables)


def check_host(deployment: Deployment) -> Iterator[Finding]:
    host = deployment.host
    kind = deployment.consumes
    if host is None:
        return
    if host.type != FUNCTION:
        if kind is not None:
            yield from _check_task_memory(deployment, host, kind)
        return
    if kind is not None:
        yield from _check_memory(deployment, host, kind)
        yield from _check_storage(deployment, host, kind)
        yield from _check_timeout(host)
    if kind is not None or runs_entry_point(host):
        yield from check_runtime(host, runs_entry_point=runs_entry_point(host))
        yield from _check_log_level(host)
        yield from _check_modes(host, consumes=kind is not None)
        return
    yield from check_producer_runtime(host)
    if deployment.emits_metrics:
        yield from (replace(finding, severity=Severity.WARNING) for finding in _check_log_level(host))


def runs_entry_point(function: Resource) -> bool:
    return str(function.raw("Handler")).startswith(_ENTRY_POINTS)


@warns_if_unknown
def _check_memory(deployment: Deployment, function: Resource, kind: type[Settings]) -> Iterator[Finding]:
    budget = deployment.number(kind, "memory_budget_bytes") or 0
    memory = function.get("MemorySize", _LAMBDA_DEFAULT_MEMORY_MIB)
    if settings.memory_for_payloads(memory) < budget:
        limit = f"must be at least {budget // MIB + FUNCTION_BASE_MEMORY_MIB} MiB, from which its budget was computed"
        fix = "raise it, or pass memory_size_mib to the pipeline or ingest"
        yield Finding("function-size", function, f"MemorySize = {memory} MiB", limit, fix)


@warns_if_unknown
def _check_task_memory(deployment: Deployment, task: Resource, kind: type[Settings]) -> Iterator[Finding]:
    budget = (deployment.number(kind, "memory_budget_bytes") or 0) // MIB
    memory = task.get("Memory", 0)
    if 0 < memory <= budget:
        limit = f"must be more than the {budget} MiB that the worker uses for payloads"
        fix = "pass memory_limit_mib to the task definition instead"
        yield Finding("function-size", task, f"Memory = {memory} MiB", limit, fix)


@warns_if_unknown
def _check_storage(deployment: Deployment, function: Resource, kind: type[Settings]) -> Iterator[Finding]:
    budget = (deployment.number(kind, "temp_budget_bytes") or 0) // MIB
    storage = function.get("EphemeralStorage.Size", LAMBDA_MIN_TEMP_MIB)
    if storage < budget:
        limit = f"must be at least {budget} MiB, which it uses for payloads"
        fix = "raise it, or pass ephemeral_storage to the pipeline or ingest"
        yield Finding("function-size", function, f"EphemeralStorage = {storage} MiB", limit, fix)


@warns_if_unknown
def _check_timeout(function: Resource) -> Iterator[Finding]:
    seconds = function.get("Timeout", LAMBDA_DEFAULT_SECONDS)
    least = START_SECONDS + STOP_SECONDS
    if seconds <= least:
        limit = f"must be more than {least} s, or messages are dead-lettered without an attempt"
        yield Finding("function-size", function, f"Timeout = {seconds} s", limit, "pass timeout instead")


@warns_if_unknown
def _check_log_level(function: Resource) -> Iterator[Finding]:
    level = function.get("LoggingConfig.ApplicationLogLevel", "INFO")
    if level in {"WARN", "ERROR", "FATAL"}:
        limit = "must be INFO or lower: Lambda treats metric lines as INFO and drops them, so alarms stay silent"
        yield Finding("log-level", function, f"ApplicationLogLevel = {level}", limit, "leave it out")


def _check_modes(function: Resource, *, consumes: bool) -> Iterator[Finding]:
    reasons = {"DurableConfig": "a durable function needs a qualified ARN and a handler of the durable execution SDK"}
    if function.raw("Handler") != f"{_ENTRY_POINTS}producer":  # A producer's callers can pass a tenant ID.
        reasons["TenancyConfig"] = "each invocation would need a tenant ID, which its event source does not send"
    if consumes:
        reasons["CapacityProviderConfig"] = (
            "on Managed Instances, processes share memory and /tmp, and each would use all of it for payloads"
        )
    for name, reason in reasons.items():
        if function.raw(name) is not None:
            yield Finding(
                "function-options", function, f"{name} is set", f"must not be set, because {reason}", "leave it out"
            )


# --- Metrics, without which most alarms can never trigger ------------------------------------------------------------


def check_metrics_arrive(deployment: Deployment) -> Iterator[Finding]:
    host = deployment.host
    if host is None or not deployment.emits_metrics:
        return
    yield from _check_switches(deployment, host)
    with suppress(UnknownValueError):  # A log group that is chosen at deployment can't be checked.
        yield from _check_log_class(deployment, host)


def _check_switches(deployment: Deployment, host: Resource) -> Iterator[Finding]:
    name = _DISABLED if _DISABLED in deployment.variables else _DEV
    value = str(deployment.variables.get(name))
    if value.lower() in _TRUE:
        limit = "turns off the library's metrics, so the alarms on them stay silent"
        fix = f"leave it out, or set {_DISABLED} to false"
        yield Finding("silenced-metrics", host, f"{name} = {value}", limit, fix)


def _check_log_class(deployment: Deployment, host: Resource) -> Iterator[Finding]:
    names = _log_group_names(deployment, host)
    for group in deployment.templates.of_type(_LOG_GROUP):
        log_class = group.raw("LogGroupClass")
        is_used = group.reference() in names or group.raw("LogGroupName") in names
        if is_used and log_class in ("INFREQUENT_ACCESS", "DELIVERY"):
            limit = "must be STANDARD: other classes don't extract the library's metrics, so their alarms stay silent"
            fix = "use a log group of the Standard class"
            yield Finding("silenced-metrics", group, f"LogGroupClass = {log_class}", limit, fix)


def _log_group_names(deployment: Deployment, host: Resource) -> list[object]:
    """Return every form in which the template could write the log group name of a function or task definition."""
    if host.type == FUNCTION:
        if chosen := host.raw("LoggingConfig.LogGroup"):
            return [chosen]
        return [f"/aws/lambda/{name}" for name in (host.reference(), host.raw("FunctionName")) if name]
    for container in host.objects("ContainerDefinitions"):
        match container:
            case {"Environment": [*entries], "LogConfiguration": {"Options": {"awslogs-group": name}}}:
                if all({"Name": key, "Value": value} in entries for key, value in deployment.variables.items()):
                    return [name]
    return []
