"""Summarizes the errors in the functions' logs, which are deleted with the stack."""

import json
from collections import Counter

from claim_check_ops.shell.aws import client, listed
from tests.aws.deployment import stack_resources

_PATTERN = '{ $.errorCode = "*" || $.errorType = "*" }'


def logged_errors(app):
    """Return one line for each kind of error in each log group, with a count and the latest message."""
    counts = Counter()
    messages = {}
    for resource in stack_resources(app.name, "AWS::Logs::LogGroup"):
        search = {"logGroupName": resource["PhysicalResourceId"], "startTime": int(1000 * app.logs_since)}
        for event in listed(client("logs"), "filter_log_events", "events", **search, filterPattern=_PATTERN):
            line = json.loads(event["message"]) if event["message"].startswith("{") else {}
            if code := line.get("errorCode") or line.get("errorType"):
                kind = f"{resource['LogicalResourceId'].partition('LogGroup')[0]}, {code}"
                counts[kind] += 1
                messages[kind] = line.get("message") or line.get("errorMessage")
    return [f"{kind} ({count}): {messages[kind]}" for kind, count in counts.items()]
