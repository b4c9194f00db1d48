"""A function that consumes a queue, in a pipeline or an ingest: its size, its event source, checks of its settings."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from aws_cdk import Annotations, Duration, Size, Stack, Token
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_sqs as sqs
from constructs import Construct

from claim_check.limits import (
    DEFAULT_MAX_ATTEMPTS,
    DEFAULT_MAX_PAYLOAD_BYTES,
    LAMBDA_MIN_TEMP_MIB,
    MIB,
    SQS_MAX_BATCH_ENTRIES,
    START_SECONDS,
    STOP_SECONDS,
)
from claim_check.retry import Backoff, receive_count_for
from claim_check.settings import PayloadAccess, memory_for_payloads
from claim_check_cdk.pipeline.message_queue import VISIBILITY_FACTOR
from claim_check_cdk.pipeline.parts import PipelineQueue
from claim_check_cdk.pipeline.payload_bucket import check_names
from claim_check_cdk.pipeline.sizing import Sizing
from claim_check_cdk.shared.acknowledgements import acknowledge
from claim_check_cdk.shared.bundling import has_function
from claim_check_cdk.shared.exclusive import consume_alone
from claim_check_cdk.shared.postgres_store import PostgresStore
from claim_check_cdk.shared.validation import Mistakes, describe, known, known_bytes, known_seconds, validate_at_synth

_HANDLER: Final = re.compile(r"[A-Za-z_]\w*(\.[A-Za-z_]\w*)*:[A-Za-z_]\w*", re.ASCII)
_MAX_BATCH: Final = 10_000
_MAX_CONCURRENCY: Final = 10
_MAX_CONCURRENCY_OF_STORE: Final = 4
"""With PostgreSQL each message takes a connection, and a deployment doubles the functions for some minutes."""

_MAX_POLLERS: Final = 200
"""Maximum of provisioned pollers where none is set."""

_INVOCATIONS_PER_POLLER: Final = 10
_LAMBDA_SECONDS: Final = 3
"""Timeout of a function for which none is set."""

_LAMBDA_MEMORY_MIB: Final = 128
"""Memory of a function for which none is set."""
_CONTENT_TYPE: Final = re.compile(r"[a-z0-9!#$&^_.+-]+/([a-z0-9!#$&^_.+-]+|\*)", re.ASCII)


@dataclass(frozen=True, slots=True)
class FunctionSize:
    """Memory and temporary storage of a function, and what they were computed from."""

    sizing: Sizing
    memory_mib: int
    temp_mib: int

    def options(self) -> dict[str, Any]:
        """Arguments of `ClaimCheckFunction`."""
        return {"memory_size_mib": self.memory_mib, "ephemeral_storage": Size.mebibytes(self.temp_mib)}

    def settings(self) -> dict[str, object]:
        """Settings of the library that correspond to this size."""
        return {
            "payload_access": self.sizing.access,
            "memory_budget_bytes": memory_for_payloads(self.memory_mib),
            "temp_budget_bytes": self.temp_mib * MIB,
            "expansion": self.sizing.expansion,
            "concurrency": self.sizing.concurrent_records,
        }


def size_function(
    mistakes: Mistakes,
    *,
    access: PayloadAccess,
    largest: Size | None,
    expansion: float,
    concurrent_records: int | None,
    batch_size: int,
    memory_mib: int | None,
    storage: Size | None,
    argument: str = "max_payload",
) -> FunctionSize:
    """Compute what is not given; too little is noted with the sum. ``argument`` is what ``largest`` was given as."""
    given = {argument: largest, "concurrent_records": concurrent_records}
    given |= {"memory_size_mib": memory_mib, "ephemeral_storage": storage}
    tokens = [
        name
        for name, value in given.items()
        if (value.is_unresolved() if isinstance(value, Size) else Token.is_unresolved(value))
    ]
    for name in tokens:
        mistakes.add(name, "a token", "must be known at synth, where memory and storage are computed", "give a literal")
    records = min(batch_size, SQS_MAX_BATCH_ENTRIES) if concurrent_records is None else concurrent_records
    largest_bytes, storage_bytes = known_bytes(largest), known_bytes(storage)
    sizing = Sizing(
        access=access,
        max_payload=DEFAULT_MAX_PAYLOAD_BYTES if largest_bytes is None else largest_bytes,
        concurrent_records=records,
        expansion=expansion,
    )
    size = FunctionSize(
        sizing,
        memory_mib=memory_mib or sizing.computed_memory_mib,
        temp_mib=sizing.temp_mib if storage_bytes is None else storage_bytes // MIB,
    )
    if not tokens:
        mistakes.require_range(
            "concurrent_records", records, low=1, high=max(1, batch_size), fix="at most the batch size"
        )
        mistakes.require(
            expansion >= 1, "expansion_factor", expansion, "must be 1 or more", "1 means: as large as it is"
        )
        for name, value, limit in sizing.refusals(memory_mib=size.memory_mib, temp_mib=size.temp_mib):
            fix = f"give it more, or lower {argument}, concurrent_records or expansion_factor, or stream"
            mistakes.add(name, value, limit, fix)
    return size


def connect_queue(
    scope: Construct,
    queue: sqs.IQueue,
    function: lambda_.IFunction,
    *,
    batch_size: int,
    window: Duration | None,
    max_concurrency: int | None,
    pollers: lambda_.ProvisionedPollerConfig | None = None,
    store: PostgresStore | None = None,
    records: int = 1,
) -> lambda_.EventSourceMapping:
    """Create the child ``EventSource``, by which Lambda invokes the function; each message can fail on its own.

    The function takes as many connections to ``store`` as it processes ``records`` at once.
    """
    consume_alone(scope, queue, fix="make a pipeline for each consumer, publish to a topic, and subscribe() both to it")
    mistakes, made = Mistakes(describe(scope)), function.node.default_child
    mistakes.require(
        pollers is None or max_concurrency is None,
        "max_concurrency",
        max_concurrency,
        "cannot be combined with provisioned_pollers",
        "leave one of them out",
    )
    if max_concurrency is None and pollers is None:
        max_concurrency = _MAX_CONCURRENCY_OF_STORE if store else _MAX_CONCURRENCY
    pollers_most = known(pollers.maximum_pollers or _MAX_POLLERS) if pollers else None
    most = pollers_most * _INVOCATIONS_PER_POLLER if pollers_most else known(max_concurrency)
    if isinstance(made, lambda_.CfnFunction):
        reserved = known(made.reserved_concurrent_executions)
        limit = f"{_INVOCATIONS_PER_POLLER} x maximum_pollers" if pollers else "max_concurrency"
        mistakes.require(
            reserved is None or most is None or reserved >= most,
            "reserved_concurrent_executions",
            reserved,
            f"must be at least {limit} = {most:g}: SQS counts throttled invocations as receives, and dead-letters "
            "their messages unprocessed",
            "raise it, or lower the other",
        )
        reason = "SQS invokes it synchronously: what fails stays in the queue, or goes to its dead-letter queue."
        acknowledge(made, "Serverless-LambdaDLQ", reason=reason)
    mistakes.raise_all()
    if store and most:
        store.reserve(scope, int(most) * records)
    mapping = lambda_.EventSourceMapping(
        scope,
        "EventSource",
        target=function,
        event_source_arn=queue.queue_arn,
        batch_size=batch_size,
        max_batching_window=window,
        max_concurrency=max_concurrency,
        provisioned_poller_config=pollers,
        report_batch_item_failures=True,
    )
    acknowledge(
        mapping,
        "Serverless-LambdaEventSourceMappingDestination",
        reason="Mappings of SQS queues have no such destination: failed messages stay in the queue, or go to its DLQ.",
    )
    validate_at_synth(scope, lambda: _other_mappings(mapping, queue))
    return mapping


def _other_mappings(mapping: lambda_.EventSourceMapping, queue: sqs.IQueue) -> list[str]:
    """What is wrong with functions of the app that read the queue, too, without a construct of this library."""
    return [
        f"'{other.node.path}' receives messages of '{queue.node.path}', too, and each message goes to one function "
        "only. Fix: remove it or set enabled=False, or make a queue for each function."
        for other in mapping.node.root.node.find_all()
        if isinstance(other, lambda_.CfnEventSourceMapping)
        and other.event_source_arn == queue.queue_arn
        and other.enabled in {None, True}
        and not other.node.path.startswith(f"{mapping.node.path}/")
    ]


def set_environment(scope: Construct, function: lambda_.IFunction, variables: Mapping[str, str]) -> None:
    """Set environment variables, or add a warning if it is not possible here."""
    if isinstance(function, lambda_.Function):
        for name, value in variables.items():
            function.add_environment(name, value)
        return
    Annotations.of(scope).add_warning_v2(
        "claim-check:consumer-environment",
        f"The environment of '{function.node.path}' cannot be set here. Set the variables that consumer_environment() "
        "returns where the function is made, or it processes nothing.",
    )


# --- Checks ---------------------------------------------------------------------------------------------------------


def check_function(
    mistakes: Mistakes,
    scope: Construct,
    function: lambda_.IFunction,
    size: FunctionSize,
    *,
    timeout: Duration,
    store: PostgresStore | None,
) -> None:
    """Note a function that does not have what the pipeline assumes; of an imported one only the role is known."""
    mistakes.require(
        function.role is not None,
        "function",
        f"'{function.node.path}'",
        "must have a role here, which gets the permissions",
        "import it with lambda_.Function.from_function_attributes(..., role=...)",
    )
    made = function.node.default_child
    if not isinstance(made, lambda_.CfnFunction):
        return
    mistakes.require(
        Stack.of(made) is Stack.of(scope),
        "function",
        f"'{function.node.path}'",
        f"must be in the stack of '{scope.node.path}', since each refers to the other",
        "make the pipeline in the function's stack, and pass it queue, bucket and inbox of the other stack",
    )
    mistakes.require(
        store is None or store.vpc is None or made.vpc_config is not None,
        "function",
        f"'{function.node.path}'",
        "must be in the VPC of its database",
        "pass vpc to the function",
    )
    storage = made.ephemeral_storage
    seconds = _LAMBDA_SECONDS if made.timeout is None else made.timeout
    memory = _LAMBDA_MEMORY_MIB if made.memory_size is None else made.memory_size
    temp = LAMBDA_MIN_TEMP_MIB if storage is None else getattr(storage, "size", size.temp_mib)
    if None in {known(seconds), known(memory), known(temp), known_seconds(timeout)}:
        return
    mistakes.require(
        seconds == known_seconds(timeout) and memory >= size.memory_mib and temp >= size.temp_mib,
        "function",
        f"timeout {seconds:g} s, {memory:g} MiB of memory, {temp:g} MiB of temporary storage",
        f"must have the timeout of the pipeline, {known_seconds(timeout)} s, from which the queue's visibility timeout "
        f"follows, and at least {size.memory_mib} MiB of memory and {size.temp_mib} MiB of temporary storage",
        "change the function, or pass timeout, memory_size_mib and ephemeral_storage to the pipeline",
    )


def check_handler(
    mistakes: Mistakes,
    handler: str | None,
    *,
    handler_package: Path | None,
    requirements_lock: Path | None,
    argument: str = "handler",
) -> None:
    """Note a handler that the runtime could not import."""
    if handler is None or known(handler) is None:
        return
    if _HANDLER.fullmatch(handler) is None:
        fix = "name one, e.g. orders.events:handle"
        mistakes.add(argument, repr(handler), "must be package.module:function", fix)
        return
    mistakes.require(
        has_function(*handler.partition(":")[::2], handler_package, requirements_lock),
        argument,
        repr(handler),
        "the function's asset would hold no such module or function",
        "correct the name, or pass handler_package, the folder of the package that holds it",
    )


def check_filters(
    mistakes: Mistakes,
    *,
    event_types: Mapping[str, Collection[int]] | None,
    tenants: Collection[str] | None,
    content_types: Collection[str] | None,
) -> None:
    """Note invalid event types, tenants and content types."""
    check_names(mistakes, "event_types", event_types)
    check_names(mistakes, "tenants", tenants)
    for name, versions in (event_types or {}).items():
        mistakes.require(
            len(versions) > 0 and all(version >= 1 for version in versions),
            "event_types",
            f"{name}: {sorted(versions)}",
            "must name at least one version, from 1 up",
            "list the versions that the handler understands",
        )
    mistakes.require(
        content_types is None
        or (len(content_types) > 0 and all(_CONTENT_TYPE.fullmatch(content_type) for content_type in content_types)),
        "content_types",
        repr(content_types),
        "must be a collection of type/subtype or type/* in lower case, without parameters",
        "name them like application/pdf or image/*; leave it out for all",
    )


def check_batch(mistakes: Mistakes, batch_size: int, window: Duration | None, *, timeout: Duration, fifo: bool) -> None:
    """Note a batch that the type of the queue does not allow, or whose messages would never be started."""
    waits = window is not None and known_seconds(window) != 0
    mistakes.require(not (fifo and waits), "max_batching_window", window, "is for standard queues only", "leave it out")
    mistakes.require_range(
        "batch_size",
        batch_size,
        low=1,
        high=_MAX_BATCH if waits and not fifo else SQS_MAX_BATCH_ENTRIES,
        fix="for more than 10, use a standard queue and set max_batching_window",
    )
    seconds, least = known_seconds(timeout), START_SECONDS + STOP_SECONDS
    mistakes.require(
        seconds is None or seconds > least,
        "timeout",
        f"{seconds} s",
        f"must be more than {least} s: {START_SECONDS} s that must be left to start a message, and {STOP_SECONDS} s to "
        "record its outcome. Otherwise all messages are dead-lettered without an attempt",
        "leave it out for 3 min, or give the handler the time that it needs",
    )


def default_receive_count(max_attempts: int, *, fifo: bool) -> int:
    """The maxReceiveCount of a queue; on FIFO a message is also received with each attempt at those ahead of it."""
    return receive_count_for(Backoff(), attempts_ahead=max(max_attempts, DEFAULT_MAX_ATTEMPTS) if fifo else 0)


def check_attempts(mistakes: Mistakes, max_attempts: int, *, max_receive_count: int, fifo: bool) -> None:
    """Note a number of attempts that comes close to the queue's maxReceiveCount."""
    counted = "the attempts at up to nine messages ahead in the group" if fifo else "deferrals"
    mistakes.require_range(
        "max_attempts",
        max_attempts,
        low=1,
        high=max_receive_count // (SQS_MAX_BATCH_ENTRIES if fifo else 2),
        fix=f"stay well below the queue's maxReceiveCount = {max_receive_count}, which also counts {counted}",
    )


def check_given_queue(
    mistakes: Mistakes,
    queue: PipelineQueue,
    *,
    timeout: Duration,
    window: Duration | None,
    settings: Mapping[str, object],
) -> None:
    """Note a visibility timeout that is too short for this function, and ``settings`` that a given queue ignores."""
    mistakes.refuse_unused("queue", settings)
    visibility, seconds = known_seconds(queue.visibility_timeout), known_seconds(timeout)
    if visibility is None or seconds is None:
        return
    least = VISIBILITY_FACTOR * seconds + (known_seconds(window) or 0)
    mistakes.require(
        visibility >= least,
        "queue",
        f"visibility timeout {visibility} s",
        f"must be at least 6 x timeout + max_batching_window = {least} s",
        "pass function_timeout and max_batching_window to the MessageQueue, or shorten timeout",
    )
