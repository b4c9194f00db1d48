"""Alarms with metric math or a warm-up deploy to the emulator, and ``claim-check status`` reports them."""

import json
from pathlib import Path

import aws_cdk as cdk

from claim_check_cdk import ClaimCheckPipeline, Outbox
from claim_check_ops.local import EmbeddedAws
from tests.support.deployed import deploy, run_command
from tests.support.templates import flags, make_stack


def test_status_links_a_stopped_consumer_to_the_runbook(embedded_aws: EmbeddedAws, tmp_path: Path) -> None:
    app = cdk.App(context=flags(), outdir=str(tmp_path))
    stack = make_stack(app=app)
    Outbox(stack, "Outbox", destinations={"orders": ClaimCheckPipeline(stack, "Pipeline")})
    app.synth()
    deploy(embedded_aws, tmp_path)
    name = "ConsumerStopped Stack/Pipeline/Alarms"
    embedded_aws.cloudwatch.set_alarm_state(AlarmName=name, StateValue="ALARM", StateReason="test")

    status = run_command(embedded_aws, "status", "--json").stdout
    assert f"{name} is in ALARM" in [finding["what"] for finding in json.loads(status)["findings"]]
    assert "runbook.md#alarm-consumerstopped" in status
