"""The options of every construct that has a function, and the defaults and checks for ``function_options``."""

import inspect
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any, Final, TypedDict

from aws_cdk import PhysicalName
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_logs as logs
from aws_cdk import aws_sns as sns
from constructs import Construct

from claim_check.settings import OutboxSettings, ProducerSettings
from claim_check.spec.environment import SETTING_PREFIX
from claim_check_cdk.base.arguments import Default
from claim_check_cdk.base.validation import Mistakes
from claim_check_cdk.functions.python_runtime import (
    NEEDS_PYTHON,
    PYTHON_RUNTIME,
    USE_PYTHON_RUNTIME,
    is_supported_python,
)
from claim_check_cdk.stores.postgres_store import PostgresStore

_DESTINATIONS: Final = {
    "topic_arn": "SnsDestination(topic)",
    "event_bus_arn": "EventBridgeDestination(bus)",
    "function_arn": "LambdaDestination(function)",
    "bucket_arn": "S3Destination(bucket)",
}
"""The destination for each kind of target other than a queue, keyed by an attribute that identifies the kind."""

LAMBDA_DEFAULT_SECONDS: Final = 3


class FunctionProps(TypedDict, total=False):
    """The options of every construct that creates a Lambda function."""

    tracing: Annotated[bool, Default(value=True)]
    """Whether to turn on X-Ray active tracing. Lambda does the sampling, so your function imports nothing extra."""
    log_retention: Annotated[logs.RetentionDays, Default(logs.RetentionDays.ONE_MONTH)]
    """How long CloudWatch Logs keeps the logs. Defaults to one month."""
    function_options: Mapping[str, Any] | None
    """Additional arguments for ``aws_lambda.Function``, such as ``vpc``, ``layers``, ``architecture``, ``runtime``
    (Python 3.15 or newer), or ``log_group``, which keeps its own retention. By default, a function runs Python 3.15
    (``claim_check_cdk.PYTHON_RUNTIME``) on arm64, outside a VPC."""


class ExtensionProps(FunctionProps, total=False):
    """The options of the constructs that run the library's own code beside a pipeline."""

    handler_package: Path | str | None
    """Pass the pipeline's ``handler_package`` to have the functions share one asset. By default, the asset contains
    only the library."""
    alarm_topic: sns.ITopic | None
    """An SNS topic to notify when an alarm goes into ALARM and when it returns to OK. Defaults to that of the first
    pipeline whose topic is in the same stack."""


def function_arguments(props: Mapping[str, Any], *, is_first: bool = True) -> dict[str, Any]:
    """Return those of a construct's options that it passes on to a `ClaimCheckFunction`.

    Only a construct's first function gets a fixed ``function_name``, because two functions can't share one.
    """
    names = (*FunctionProps.__annotations__, "handler_package", "requirements_lock")
    options = dict(props.get("function_options") or {})
    if not is_first and options.get("function_name") != PhysicalName.GENERATE_IF_NEEDED:
        options.pop("function_name", None)
    return {name: props[name] for name in names if name in props} | {"function_options": options}


def default_options(store: PostgresStore | None) -> dict[str, Any]:
    return {
        "runtime": PYTHON_RUNTIME,
        "architecture": lambda_.Architecture.ARM_64,
        "logging_format": lambda_.LoggingFormat.JSON,
        **({"vpc": store.vpc} if store and store.vpc else {}),
    }


def with_environment(options: Mapping[str, Any], variables: Mapping[str, str]) -> dict[str, Any]:
    """Return the options with these environment variables added, and with the log level that they call for."""
    environment = {"POWERTOOLS_TRACER_CAPTURE_RESPONSE": "false", **(options.get("environment") or {}), **variables}
    merged = {**options, "environment": environment}
    wants_debug = str(environment.get("POWERTOOLS_LOG_LEVEL")).upper() == "DEBUG"
    is_json = options["logging_format"] == lambda_.LoggingFormat.JSON
    if wants_debug and is_json and "application_log_level" not in options:
        # With JSON logs, Lambda drops lines below its own application log level, which is INFO by default.
        merged.setdefault("application_log_level_v2", lambda_.ApplicationLogLevel.DEBUG)
    return merged


def check_environment(mistakes: Mistakes, argument: str, environment: Mapping[str, str]) -> None:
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
        if name.startswith(SETTING_PREFIX) and not name.startswith(OutboxSettings.prefix):
            limit = (
                f"must not begin with {SETTING_PREFIX}, which is reserved for the library and "
                "Outbox.stage_environment()"
            )
            mistakes.add(argument, repr(name), limit, "rename it, or use the corresponding argument of this construct")


def check_options(mistakes: Mistakes, options: Mapping[str, Any]) -> None:
    for name in sorted(options.keys() - inspect.signature(lambda_.Function.__init__).parameters.keys()):
        mistakes.add("function_options", repr(name), "is not an argument of aws_lambda.Function", "correct its name")
    if not isinstance(architecture := options["architecture"], lambda_.Architecture):
        fix = "use lambda_.Architecture.ARM_64 or X86_64"
        mistakes.add("architecture", repr(architecture), "must be a lambda_.Architecture", fix)
    if (log_group := options.get("log_group")) is not None and not hasattr(log_group, "log_group_arn"):
        fix = "pass a logs.LogGroup, or import one with logs.LogGroup.from_log_group_name()"
        mistakes.add("log_group", repr(log_group), "must be a logs.ILogGroup", fix)
    runtime = options["runtime"]
    if not isinstance(runtime, lambda_.Runtime):
        mistakes.add("runtime", repr(runtime), "must be a lambda_.Runtime", USE_PYTHON_RUNTIME)
    elif not is_supported_python(runtime.name):
        mistakes.add("runtime", runtime.name, NEEDS_PYTHON, USE_PYTHON_RUNTIME)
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
