"""A running pipeline moves to an alias on the emulator."""

import json
from uuid import uuid4

import aws_cdk as cdk
import pytest

from claim_check_cdk import ClaimCheckPipeline
from claim_check_ops.discovery import start_check
from claim_check_ops.local.edits import function_sources
from claim_check_ops.local.inside.saved_code import SOURCES
from tests.support.cloudformation import deploy_assembly
from tests.support.deployed import run_command

pytestmark = pytest.mark.integration

HANDLER = """
import os

def handle(message, tx):
    with open(os.environ["CALLS"], "a") as calls:
        print("first", os.environ["AWS_LAMBDA_FUNCTION_VERSION"], os.getpid(), file=calls)
"""


def test_messages_and_commands_follow_the_alias(embedded_aws, tmp_path, monkeypatch):
    aws = embedded_aws
    monkeypatch.setattr(start_check, "PATIENCE_SECONDS", 600)  # its invocation could take the one warm process
    calls, assembly, source = tmp_path / "calls", tmp_path / "out", tmp_path / "code" / "scans.py"
    source.parent.mkdir()
    source.write_text(HANDLER)

    def deploy(*, alias):
        app = cdk.App(outdir=str(assembly))
        pipeline = ClaimCheckPipeline(
            cdk.Stack(app, "Shop"),
            "Scans",
            handler="scans:handle",
            handler_package=source.parent,
            handler_environment={"CALLS": str(calls)},
            alarms=False,
        )
        if alias:
            live = pipeline.function.add_alias("live", provisioned_concurrent_executions=1)
            live.add_auto_scaling(max_capacity=2).scale_on_utilization(utilization_target=0.5)
            pipeline.add_consumer(live)
        app.synth()
        return deploy_assembly(aws, assembly)["Shop"].physical_id("ScansEventSource")

    def handled_by(count=1):
        """Send files, and return the code and version of the one process that handles all of them."""
        calls.write_text("")
        files = [tmp_path / f"{uuid4()}.txt" for _ in range(count)]
        for file in files:
            file.write_text(file.name)
        done = run_command(aws, "send", *map(str, files), "--tenant", "acme", "--type", "Scanned", "--wait")
        assert done.returncode == 0, done.stdout + done.stderr
        (process,) = set(calls.read_text().splitlines())
        return process.split()[:2]

    assert deploy(alias=False) == deploy(alias=True), "the mapping is updated in place"
    assert handled_by(6) == ["first", "1"]

    source.write_text(HANDLER.replace("first", "second"))
    deploy(alias=True)
    assert handled_by() == ["second", "2"]

    ((name, folders),) = function_sources(aws, assembly).items()
    (aws.folder / SOURCES).write_text(json.dumps({name: {"folders": folders, "files": [source.name]}}))
    source.write_text(HANDLER.replace("first", "saved"))
    assert handled_by() == ["saved", "2"]

    working = aws.lambda_.get_function_configuration(FunctionName=name)["Environment"]["Variables"]
    broken = working | {"CLAIM_CHECK_HANDLER": "absent:handle"}
    aws.lambda_.update_function_configuration(FunctionName=name, Environment={"Variables": broken})
    version = aws.lambda_.publish_version(FunctionName=name)["Version"]
    aws.lambda_.update_function_configuration(FunctionName=name, Environment={"Variables": working})
    aws.lambda_.update_alias(FunctionName=name, Name="live", FunctionVersion=version)
    monkeypatch.setattr(start_check, "PATIENCE_SECONDS", 0)
    done = run_command(aws, "verify", "Shop")
    assert f"{name}:live cannot start" in " ".join((done.stdout + done.stderr).split())

    deploy(alias=False)
    assert handled_by() == ["saved", "$LATEST"]
