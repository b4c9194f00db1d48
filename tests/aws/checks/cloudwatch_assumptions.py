"""What the alarms' expressions assume about CloudWatch, and about the metrics that Lambda and SQS report."""

import json
from contextlib import suppress
from datetime import UTC, datetime, timedelta

from botocore.exceptions import ClientError

from claim_check.aws.failures import code_of
from claim_check.messages.delivery import queue_name
from claim_check.metrics import METRIC_DIMENSION, METRIC_NAMESPACE
from claim_check_ops.shell.aws import client, listed
from tests.aws.deployed_app import unique
from tests.aws.runner import Mismatch, Undecided, expect, needs_aws


@needs_aws
def sqs_reports_zeros_for_a_queue_that_was_never_used(app):
    """The alarms add up the metrics of a queue, and those of several queues of undelivered events."""
    names = (
        "ApproximateNumberOfMessagesVisible",
        "ApproximateNumberOfMessagesNotVisible",
        "NumberOfMessagesReceived",
        "NumberOfMessagesSent",
    )
    for name in names:
        expect(name, set(_await_values(app, _of_unused_queue(app, name))), {0})


@needs_aws
def lambda_reports_throttles_for_a_function_that_has_run(app):
    """Otherwise, ``errors + throttles`` would have an operand without any value."""
    app.eventually("an invocation", lambda: app.invoke_once("CannotStart", {}))
    _await_values(app, _of_function(app, "CannotStart", "Throttles"))


@needs_aws
def errors_plus_throttles_counts_a_function_that_has_never_run(app):
    """This holds if Lambda reports zero errors for a throttled request, or if an absent metric counts as zero."""
    function = app.outputs["NeverRuns"]
    try:
        app.lambda_.put_function_concurrency(FunctionName=function, ReservedConcurrentExecutions=0)
    except ClientError as error:
        raise Undecided(f"Lambda didn't accept a reserved concurrency of 0: {code_of(error)}") from error
    with suppress(Mismatch):  # which stands for the throttle
        app.invoke_once("NeverRuns", {})
    operands = {name.lower(): _of_function(app, "NeverRuns", name) for name in ("Errors", "Throttles")}
    _await_values(app, operands["throttles"])
    expect("whether the sum counts a throttle", any(_values("errors + throttles", **operands)), expected=True)


@needs_aws
def metric_math_ignores_a_metric_that_has_never_existed(app):
    """Otherwise, ``WorkAge`` and ``HalfOfRetention`` would be silent for a consumer that has never reported."""
    present = _of_unused_queue(app, "ApproximateNumberOfMessagesVisible")
    _await_values(app, present)
    absent = _metric(METRIC_NAMESPACE, "NeverEmitted", METRIC_DIMENSION, unique())
    values = _values("(absent >= 1) + (present >= 0)", present=present, absent=absent)
    expect("the expression's values", set(values), {1})


@needs_aws
def a_new_alarm_waits_for_its_first_data(app):
    """``OutboxLag`` counts missing data as breaching, except during its warm-up."""
    name = app.outputs["OutboxLagAlarm"]
    (alarm,) = client("cloudwatch").describe_alarms(AlarmNames=[name])["MetricAlarms"]
    expect("whether the alarm has a warm-up", "WarmUpConfiguration" in alarm, expected=True)

    def states():
        request = {"AlarmName": name, "HistoryItemType": "StateUpdate"}
        history = listed(client("cloudwatch"), "describe_alarm_history", "AlarmHistoryItems", **request)
        oldest_first = sorted(history, key=lambda item: item["Timestamp"])
        return [json.loads(item["HistoryData"])["newState"]["stateValue"] for item in oldest_first]

    expect("the first state", app.wait("the alarm's first state", states, only_on_aws=True)[0], "OK")


def _of_unused_queue(app, name):
    return _metric("AWS/SQS", name, "QueueName", queue_name(app.outputs["UnusedQueue"]))


def _of_function(app, function, name):
    return _metric("AWS/Lambda", name, "FunctionName", app.outputs[function])


def _metric(namespace, name, dimension, value):
    return {"Namespace": namespace, "MetricName": name, "Dimensions": [{"Name": dimension, "Value": value}]}


def _await_values(app, metric):
    return app.wait(f"a value of {metric['MetricName']}", lambda: _values("1 * only", only=metric), only_on_aws=True)


def _values(expression, **operands):
    """Return an expression's values for each minute of the last hour that has one."""
    queries = [
        {"Id": name, "MetricStat": {"Metric": metric, "Period": 60, "Stat": "Sum"}, "ReturnData": False}
        for name, metric in operands.items()
    ]
    now = datetime.now(UTC)
    response = client("cloudwatch").get_metric_data(
        MetricDataQueries=[{"Id": "result", "Expression": expression}, *queries],
        StartTime=now - timedelta(hours=1),
        EndTime=now,
    )
    return [value for result in response["MetricDataResults"] if result["Id"] == "result" for value in result["Values"]]
