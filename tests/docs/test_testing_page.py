"""The checks that the pages on testing and on CI recommend catch the mistakes that they name."""

import os
import re
import shlex
import subprocess
import sys

import pytest
from aws_cdk.assertions import Template
from constructs import Construct

from claim_check import Table
from claim_check.testing import run
from claim_check_cdk import ClaimCheckPipeline
from claim_check_ops.cli.init import PROJECT
from tests.support.examples import load
from tests.support.pages import DOCS, ROOT, blocks
from tests.support.templates import HANDLER, PACKAGE, findings, make_stack, resources

APP_WITH_A_STAGE = """
import aws_cdk as cdk
from cdk_nag import AwsSolutionsChecks

app = cdk.App()
cdk.Stack(app, "Tools")
stack = cdk.Stack(cdk.Stage(app, "Production"), "Invoices")
cdk.Annotations.of(cdk.aws_s3.Bucket(stack, "Bucket")).add_warning_v2("planted", "a planted warning")
cdk.Validations.of(app).add_plugins(AwsSolutionsChecks(app))
app.synth()
"""


def test_a_new_projects_workflow_reports_the_findings_of_a_stack_in_a_stage(tmp_path, embedded_aws):
    (arguments,) = re.findall(r"aws-cdk@2 (.+)", (PROJECT / ".github" / "workflows" / "test.yml").read_text())
    (tmp_path / "app.py").write_text(APP_WITH_A_STAGE)
    app = shlex.join([sys.executable, "app.py"])
    command = [ROOT / "node_modules" / ".bin" / "cdk", *shlex.split(arguments), "--app", app, "--no-notices"]
    offline = {"CDK_DISABLE_CLI_TELEMETRY": "true", "AWS_EC2_METADATA_DISABLED": "true"}
    variables = os.environ | embedded_aws.environment() | offline
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)
    assert "a planted warning" in done.stdout + done.stderr
    assert "AwsSolutions-S1" in done.stdout + done.stderr
    assert done.returncode == 1


def test_the_page_on_ci_shows_the_commands_of_a_new_projects_workflow():
    workflow = (PROJECT / ".github" / "workflows" / "test.yml").read_text()
    first = next(block for block in blocks() if block.page == DOCS / "deploy" / "ci.md")
    assert first.text.splitlines() == re.findall(r"- run: (.+)", workflow)


def test_the_stack_test_fails_for_a_finding_that_is_only_a_warning(monkeypatch):
    example = load("quickstart/test_stack.py")
    create = example.ClaimCheckPipeline

    def with_a_finding(*arguments, **options):
        queue = create(*arguments, **options).queue.queue
        queue.node.default_child.add_property_override("VisibilityTimeout", 1)

    monkeypatch.setattr(example, "ClaimCheckPipeline", with_a_finding)
    with pytest.raises(RuntimeError, match="claim-check:visibility"):
        example.test_the_stack_has_no_findings_and_retries_a_failed_message_alone()


def test_wrapping_a_pipeline_as_default_keeps_its_data_but_renames_every_alarm():
    code = {"handler": HANDLER, "handler_package": PACKAGE, "consumer_name": "Pipeline"}
    plain, wrapped = make_stack(bundling=False), make_stack(bundling=False)
    ClaimCheckPipeline(plain, "Pipeline", **code)
    ClaimCheckPipeline(Construct(wrapped, "Pipeline"), "Default", **code)
    before, after = Template.from_stack(plain), Template.from_stack(wrapped)

    for kind in ("AWS::SQS::Queue", "AWS::S3::Bucket", "AWS::DynamoDB::Table"):
        assert resources(after, kind) == resources(before, kind) != {}
    old, new = resources(before, "AWS::CloudWatch::Alarm"), resources(after, "AWS::CloudWatch::Alarm")
    assert {new[alarm]["AlarmName"] == old[alarm]["AlarmName"] for alarm in old} == {False}


def test_an_early_return_skips_only_its_item_with_or_without_interruptions():
    def save(keys, tx):
        for key in keys:
            if key == "skipped":
                return
            tx.put(Table("rows", "id"), {"id": key})

    def handle(_message, tx):
        tx.load(["a", "skipped", "c", "d"], save)

    assert len(run(handle).rows("rows")) == 3
    assert len(run(handle, interruptions=0).rows("rows")) == 3


@pytest.mark.parametrize("name", ["customers", "groups"])
def test_a_small_load_examples_test_fails_if_the_rest_of_a_batch_is_dropped(name):
    example = load(f"loads/test_load_{name}.py")
    save = example.save
    example.save = lambda items, tx: save(items[:1], tx)
    (test,) = [function for key, function in vars(example).items() if key.startswith("test_")]
    with pytest.raises(AssertionError):
        test()


# --- Testing a stack --------------------------------------------------------------------------------------------------
# The page on testing a stack. Its included examples run in `test_examples.py` and `tests/integration/installs`.


def test_the_documented_example_suppresses_the_cdk_nag_finding_about_s3_access_logs() -> None:
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Pipeline")
    Template.from_stack(stack)
    assert [rule for rule, _ in findings(stack)] == ["AwsSolutions-S1"]
    load("quickstart/accept_finding.py").accept_missing_access_logs(pipeline)
    assert findings(stack) == []
