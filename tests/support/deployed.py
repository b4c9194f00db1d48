"""Helpers that deploy test apps to the emulator, and run the CLI against them."""

import os
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from functools import lru_cache
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch

from claim_check.aws.session import Clients, shared
from claim_check.spec.limits import DEFAULT_RETRY_SECONDS
from claim_check_ops.local import EmbeddedAws
from claim_check_ops.shell.aws import event_source_mappings, listed
from tests.support.cli import run_cli
from tests.support.cloudformation import DeployedStack, deploy_assembly

MAX_ATTEMPTS: Final = "CLAIM_CHECK_MAX_ATTEMPTS"
ATTEMPTS: Final = "3"
_DEFAULT_RETRY: Final = ("CLAIM_CHECK_RETRY_FOR_SECONDS", str(DEFAULT_RETRY_SECONDS))


def deploy(aws: EmbeddedAws, assembly: Path, *, stacks: Sequence[str] | None = None) -> dict[str, DeployedStack]:
    """Deploy an assembly whose consumers make three attempts, because the backoff for five takes half a minute.

    They don't go on for the default ``retry_for``, just as if the app had been synthesized for the emulator.
    At most two batches of a queue are handled at a time: each has a process, whose start takes a second of CPU time.
    Schedules are off: tests invoke their functions.

    Args:
        aws: The emulator.
        assembly: The folder of a synthesized application.
        stacks: The names of the stacks to deploy; by default all.

    Returns:
        What was deployed, by the name of the stack.
    """
    deployed = deploy_assembly(aws, assembly, stacks=stacks)
    for mapping in event_source_mappings(aws.lambda_):
        if ":sqs:" in mapping["EventSourceArn"]:
            aws.lambda_.update_event_source_mapping(UUID=mapping["UUID"], ScalingConfig={"MaximumConcurrency": 2})
    events = aws.client("events")
    for rule in listed(events, "list_rules", "Rules"):
        if rule.get("ScheduleExpression"):
            events.disable_rule(Name=rule["Name"])
    for page in aws.lambda_.get_paginator("list_functions").paginate():
        for function in page["Functions"]:
            variables = function.get("Environment", {}).get("Variables", {})
            quick = dict(variable for variable in variables.items() if variable != _DEFAULT_RETRY)
            if MAX_ATTEMPTS in quick:
                quick[MAX_ATTEMPTS] = ATTEMPTS
            if quick != variables:
                aws.lambda_.update_function_configuration(
                    FunctionName=function["FunctionName"],
                    Environment={"Variables": quick},
                )
    return deployed


def release(aws: EmbeddedAws, queue_url: str, messages: Sequence[Mapping[str, Any]]) -> None:
    """Make received messages visible again."""
    entries: list[Any] = [
        {"Id": str(number), "ReceiptHandle": message["ReceiptHandle"], "VisibilityTimeout": 0}
        for number, message in enumerate(messages)
    ]
    for start in range(0, len(entries), 10):
        answer = aws.sqs.change_message_visibility_batch(QueueUrl=queue_url, Entries=entries[start : start + 10])
        assert not answer.get("Failed")


@lru_cache(maxsize=1)
def _clients_of(_aws_variables: frozenset[tuple[str, str]]) -> Clients:
    """Share clients between consecutive commands with the same AWS settings, because they're slow to create."""
    return Clients()


def command_environment(aws: EmbeddedAws, **variables: str) -> AbstractContextManager[object]:
    """Set the environment of `run_command` for a whole block, so that commands don't change it while threads run."""
    return patch.dict(os.environ, aws.process_environment() | variables, clear=True)


def run_command(aws: EmbeddedAws, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run ``claim-check`` with a clean environment. It runs in this process, which saves a second of CPU time.

    Args:
        aws: The emulator.
        arguments: The command's arguments.
        variables: More environment variables.
    """
    wanted = aws.process_environment() | variables
    clients = _clients_of(frozenset(item for item in wanted.items() if item[0].startswith("AWS_")))
    shared.cache_clear()
    with patch("claim_check.aws.session.Clients", return_value=clients):
        shared()
    try:
        done = run_cli(*arguments, env={name: wanted.get(name) for name in {*os.environ, *wanted}})
    finally:
        shared.cache_clear()
    return subprocess.CompletedProcess(arguments, done.exit_code, done.stdout, done.stderr)
