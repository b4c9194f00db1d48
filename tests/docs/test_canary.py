"""The example of a canary deployment: what rolls it back, and that it runs on the emulator."""

import json

import pytest

from demo.waiting import wait_until
from tests.support.cloudformation import deploy_assembly
from tests.support.deployed import run_command
from tests.support.pages import EXAMPLES, synthesize
from tests.support.paging.evaluator import Sample, state_changes

pytestmark = pytest.mark.integration


def emitted(aws, log_group, alarm):
    """Return the sum of the values that a function has logged for an alarm's metric."""
    lines = [event["message"] for event in aws.logs.filter_log_events(logGroupName=log_group)["events"]]
    dimensions = {dimension["Name"]: dimension["Value"] for dimension in alarm["Dimensions"]}
    total = 0
    for record in (json.loads(line) for line in lines if "CloudWatchMetrics" in line):
        for group in record["_aws"]["CloudWatchMetrics"]:
            series = [{name: record[name] for name in names} for names in group["Dimensions"]]
            if group["Namespace"] == alarm["Namespace"] and dimensions in series:
                values = record.get(alarm["MetricName"], 0)
                total += sum(values) if isinstance(values, list) else values
    return total


def test_only_failing_messages_trigger_the_alarms_that_roll_back(embedded_aws, tmp_path):
    aws = embedded_aws
    resources = synthesize(EXAMPLES / "canary" / "app.py", tmp_path / "out")["Resources"]
    (group,) = (body["Properties"] for body in resources.values() if body["Type"].endswith("DeploymentGroup"))
    assert "DEPLOYMENT_STOP_ON_ALARM" in group["AutoRollbackConfiguration"]["Events"]
    retries, dead_letters, _ = (
        resources[alarm["Name"]["Ref"]]["Properties"] for alarm in group["AlarmConfiguration"]["Alarms"]
    )
    deploy_assembly(aws, tmp_path / "out")
    (function,) = aws.lambda_.list_functions()["Functions"]

    def fires(alarm):
        count = emitted(aws, function["LoggingConfig"]["LogGroup"], alarm)
        return bool(state_changes(alarm, lambda _: [Sample(1, count)], until=10))

    def succeeds(*arguments):
        done = run_command(aws, *arguments)
        assert done.returncode == 0, done.stdout + done.stderr

    def send(content, *options):
        file = tmp_path / "invoices.csv"
        file.write_text(content)
        succeeds("send", str(file), "--tenant", "acme", "--type", "InvoicesUploaded", *options)

    succeeds("status")
    succeeds("status", "--function", f"{function['FunctionName']}:live")
    send("id,cents\n1,900\n", "--wait")
    assert not fires(retries)
    assert not fires(dead_letters)

    send("id,cents\n")
    wait_until(lambda: fires(dead_letters), what="the alarm on dead letters")

    name = function["FunctionName"]
    variables = function["Environment"]["Variables"]
    del variables["INVOICES_TABLE"]
    aws.lambda_.update_function_configuration(FunctionName=name, Environment={"Variables": variables})
    send("id,cents\n2,900\n", "--wait")  # the alias still points to the working version
    broken = aws.lambda_.publish_version(FunctionName=name)["Version"]
    aws.lambda_.update_alias(FunctionName=name, Name="live", FunctionVersion=broken)
    send("id,cents\n3,900\n")
    wait_until(lambda: fires(retries), what="the alarm on retries")

    aws.lambda_.update_alias(FunctionName=name, Name="live", FunctionVersion="1")
    succeeds("verify", "Invoices")  # last, because some of its events fail on purpose
