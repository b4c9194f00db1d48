"""The example of a pipeline with ``alarms=False``: it has only its own alarms, and the CLI still finds problems."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from claim_check_ops.local import EmbeddedAws
from tests.support.deployed import deploy, run_command
from tests.support.pages import EXAMPLES, run_app


@pytest.fixture(scope="module")
def assembly(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("assembly")
    run_app(EXAMPLES / "own_alarms" / "app.py", folder)
    return folder


def test_only_your_alarms_are_created(assembly: Path) -> None:
    (template,) = assembly.glob("*.template.json")
    resources = json.loads(template.read_text())["Resources"].values()
    alarms = [resource["Properties"] for resource in resources if resource["Type"] == "AWS::CloudWatch::Alarm"]
    watched = {alarm["MetricName"]: alarm["Period"] for alarm in alarms}
    assert watched == {"ApproximateNumberOfMessagesVisible": 300, "Retried": 3600}


@pytest.mark.integration
def test_status_reports_dead_letters_without_an_alarm(embedded_aws: EmbeddedAws, assembly: Path) -> None:
    deploy(embedded_aws, assembly)
    healthy = run_command(embedded_aws, "status")
    assert healthy.returncode == 0, healthy.stdout + healthy.stderr

    (function,) = embedded_aws.lambda_.list_functions()["Functions"]
    dead_letter_queue = function["Environment"]["Variables"]["CLAIM_CHECK_DLQ_URL"]
    embedded_aws.sqs.send_message(QueueUrl=dead_letter_queue, MessageBody="failed")
    findings = json.loads(run_command(embedded_aws, "status", "--json").stdout)["findings"]
    assert [finding["what"] for finding in findings] == ["dead-lettered messages: 1"]
