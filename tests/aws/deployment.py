"""Deploys the run's stack with the CDK CLI, as a user would."""

import os
import subprocess
from pathlib import Path

from botocore.exceptions import ClientError

from claim_check_ops.shell.aws import listed
from tests.aws.clients import persistent_client
from tests.aws.output import say

_CDK = Path(__file__).parents[2] / "node_modules" / ".bin" / "cdk"


class DeploymentFailed(Exception):
    """The stack wasn't created or updated."""


def deploy(name, assembly):
    """Create or update the stack, and return its outputs."""
    expected = "UPDATE_COMPLETE" if find_stack(name) else "CREATE_COMPLETE"
    last_line = _run_cdk(assembly, "deploy", name, "--require-approval", "never")
    stack = find_stack(name)
    if stack is None or stack["StackStatus"] != expected:
        raise DeploymentFailed((stack and _first_failure(stack)) or last_line)
    return {output["OutputKey"].removeprefix("Test"): output["OutputValue"] for output in stack["Outputs"]}


def find_stack(name):
    """Return a stack's description, or None if it doesn't exist."""
    try:
        (stack,) = persistent_client("cloudformation").describe_stacks(StackName=name)["Stacks"]
    except ClientError as error:
        if "does not exist" in str(error):  # CloudFormation has no error code for this
            return None
        raise
    return None if stack["StackStatus"] == "DELETE_COMPLETE" else stack


def stack_resources(stack, kind):
    resources = listed(
        persistent_client("cloudformation"), "list_stack_resources", "StackResourceSummaries", StackName=stack
    )
    return [resource for resource in resources if resource["ResourceType"] == kind]


def is_busy(stack):
    """Return whether CloudFormation is working on a stack. One under review is only waiting for its change set."""
    return stack["StackStatus"].endswith("_IN_PROGRESS") and stack["StackStatus"] != "REVIEW_IN_PROGRESS"


def _run_cdk(assembly, *arguments):
    """Run the CDK CLI, show its output, and return the last line. It never outlives this call."""
    command = [_CDK, *arguments, "--app", assembly, "--progress", "errors-only", "--no-notices", "--no-color", "--ci"]
    last_line = ""
    with subprocess.Popen(
        command,
        cwd=assembly,  # away from the example app's cdk.json
        env=os.environ | {"CDK_DISABLE_CLI_TELEMETRY": "true", "CDK_DISABLE_VERSION_CHECK": "1"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            for line in process.stdout:
                say(line.rstrip())
                last_line = line.strip() or last_line
        finally:
            process.kill()
    return last_line


def _first_failure(stack):
    events = listed(
        persistent_client("cloudformation"), "describe_stack_events", "StackEvents", StackName=stack["StackId"]
    )
    for event in reversed(events):
        if event["ResourceStatus"] in {"CREATE_FAILED", "UPDATE_FAILED"}:
            return f"{event['LogicalResourceId']}: {event.get('ResourceStatusReason')}"
    return None
