"""The defaults and checks for ``function_options``, which constructs pass on to ``aws_lambda.Function``."""

from __future__ import annotations

import inspect
import re
from collections.abc import Mapping
from typing import Any, Final

from aws_cdk import PhysicalName
from aws_cdk import aws_lambda as lambda_
from constructs import Construct

from claim_check.settings import OutboxSettings, ProducerSettings
from claim_check.spec.environment import SETTING_PREFIX
from claim_check_cdk.base.cdk_versions import DEFAULT_RUNTIME
from claim_check_cdk.base.validation import Mistakes
from claim_check_cdk.stores.postgres_store import PostgresStore

_PYTHON: Final = re.compile(r"python(3\.(?:1[1-9]|[2-9][0-9]))")

_DESTINATIONS: Final = {
    "topic_arn": "SnsDestination(topic)",
    "event_bus_arn": "EventBridgeDestination(bus)",
    "function_arn": "LambdaDestination(function)",
    "bucket_arn": "S3Destination(bucket)",
}
"""The destination for each kind of target other than a queue, keyed by an attribute that identifies the kind."""


def default_options(store: PostgresStore | None) -> dict[str, Any]:
    """Return the options that apply unless the user overrides them."""
    return {
        "runtime": getattr(lambda_.Runtime, DEFAULT_RUNTIME),
        "architecture": lambda_.Architecture.ARM_64,
        "logging_format": lambda_.LoggingFormat.JSON,
        **({"vpc": store.vpc} if store and store.vpc else {}),
    }


def with_environment(options: Mapping[str, Any], variables: Mapping[str, str]) -> dict[str, Any]:
    """Return the options with these environment variables added, and with the log level that they call for."""
    merged = {
        **options,
        "environment": {
            "POWERTOOLS_TRACER_CAPTURE_RESPONSE": "false",
            **(options.get("environment") or {}),
            **variables,
        },
    }
    return _log_level_options(merged) | merged


def without_fixed_name(options: Mapping[str, Any] | None) -> dict[str, Any]:
    """Return the options for a construct's further functions, which can't share the first one's name."""
    remaining = dict(options or {})
    if remaining.get("function_name") != PhysicalName.GENERATE_IF_NEEDED:
        remaining.pop("function_name", None)
    return remaining


def _log_level_options(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options that lower Lambda's log level if Powertools logs at DEBUG.

    With JSON logs, Lambda drops lines below its own application log level, which is INFO by default.
    """
    wants_debug = str(options["environment"].get("POWERTOOLS_LOG_LEVEL")).upper() == "DEBUG"
    is_json = options["logging_format"] == lambda_.LoggingFormat.JSON
    if wants_debug and is_json and "application_log_level" not in options:
        return {"application_log_level_v2": lambda_.ApplicationLogLevel.DEBUG}
    return {}


def is_supported_python(runtime: lambda_.Runtime) -> bool:
    """Return whether the library supports a Lambda runtime."""
    return _PYTHON.fullmatch(runtime.name) is not None


def check_environment(mistakes: Mistakes, argument: str, environment: Mapping[str, str]) -> None:
    """Record a mistake for each environment variable that is reserved for the library."""
    if all(ProducerSettings.variable(field) in environment for field in ("bucket", "queue_url")):
        mistakes.add(
            argument,
            "the variables of a pipeline's producer_environment()",
            "cannot be set here, because the function's own settings have the same names",
            "to publish to another pipeline, create Outbox(…, destinations={name: pipeline}), pass "
            "outbox.stage_environment() instead, call outbox.grant_stage(function), and call outbox.stage(event, tx) "
            "in the handler",
        )
        return
    for name in environment:
        mistakes.require(
            not name.startswith(SETTING_PREFIX) or name.startswith(OutboxSettings.prefix),
            argument,
            repr(name),
            f"must not begin with {SETTING_PREFIX}, which is reserved for the library and Outbox.stage_environment()",
            "rename it, or use the corresponding argument of this construct",
        )


def check_options(mistakes: Mistakes, options: Mapping[str, Any]) -> None:
    """Record a mistake for each unknown option, and for an invalid architecture, log group, runtime, or destination."""
    known_options = inspect.signature(lambda_.Function.__init__).parameters
    for name in options:
        if name not in known_options:
            mistakes.add(
                "function_options", repr(name), "is not an argument of aws_lambda.Function", "correct its name"
            )
    mistakes.require(
        isinstance(options["architecture"], lambda_.Architecture),
        "architecture",
        repr(options["architecture"]),
        "must be a lambda_.Architecture",
        "use lambda_.Architecture.ARM_64 or X86_64",
    )
    log_group = options.get("log_group")
    mistakes.require(
        log_group is None or hasattr(log_group, "log_group_arn"),
        "log_group",
        repr(log_group),
        "must be a logs.ILogGroup",
        "pass a logs.LogGroup, or import one with logs.LogGroup.from_log_group_name()",
    )
    runtime = options["runtime"]
    is_runtime = isinstance(runtime, lambda_.Runtime)
    mistakes.require(
        is_runtime and is_supported_python(runtime),
        "runtime",
        runtime.name if is_runtime else repr(runtime),
        "the runtime library needs Python 3.11 or newer",
        f"use lambda_.Runtime.{DEFAULT_RUNTIME}",
    )
    for name in ("on_failure", "on_success"):
        _check_destination(mistakes, name, options.get(name))


def _check_destination(mistakes: Mistakes, option: str, target: object) -> None:
    if not target or hasattr(target, "bind"):
        return
    call = next((call for name, call in _DESTINATIONS.items() if hasattr(target, name)), "SqsDestination(queue)")
    mistakes.add(
        option,
        f"the construct '{target.node.path}'" if isinstance(target, Construct) else repr(target),
        "must be a Lambda destination",
        f"pass {call}, from aws_cdk.aws_lambda_destinations",
    )
