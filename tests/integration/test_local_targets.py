"""``claim-check local up`` with stacks that name an account and a Region, or that are in a stage."""

import json
import os
import shutil
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from claim_check_ops.cli.init import PROJECT
from claim_check_ops.local import commands
from claim_check_ops.local.cdk_cli import LOCAL_CONTEXT
from claim_check_ops.local.target import stage_warning
from tests.support.cli import run_cli
from tests.support.cloudformation import deploy_assembly
from tests.support.deployed import run_command
from tests.support.pages import EXAMPLES, run_app
from tests.support.projects import SHARED_BUILDS

pytestmark = [pytest.mark.integration, pytest.mark.slow]

ENV = 'env=cdk.Environment(account="111122223333", region="eu-west-1")'
WARNING = "A long warning. " * 20 + "\nIts second line."
SEND = ("send", "july.csv", "--tenant", "t-1", "--type", "InvoicesUploaded", "--wait")


@pytest.fixture(autouse=True)
def _project(tmp_path, monkeypatch):
    shutil.copytree(PROJECT, tmp_path, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)
    Path("cdk.context.json").write_text(json.dumps(SHARED_BUILDS))
    Path("july.csv").write_text("invoice\n" + "1\n" * 1000)


def up(*statements, options=(), while_running=lambda: None):
    Path("app.py").write_text("\n".join(["import aws_cdk as cdk", "app = cdk.App()", *statements, "app.synth()"]))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(commands, "_interrupt", lambda: nullcontext(SimpleNamespace(wait=while_running)))
        return run_cli("local", "up", *options)


def send():
    subprocess.run([sys.executable, "-m", "claim_check_ops", "--local", *SEND], check=True)


def test_local_up_runs_an_app_with_its_own_region_profile_and_qualifier_and_warns_once():
    settings = json.loads(Path("cdk.json").read_text())
    Path("cdk.json").write_text(json.dumps(settings | {"profile": "company"}))
    done = up(
        "from invoices_stack import InvoicesStack",
        f"stack = InvoicesStack(app, 'Invoices', {ENV}, synthesizer=cdk.DefaultStackSynthesizer(qualifier='shop'))",
        f"cdk.Annotations.of(stack).add_warning_v2('long', {WARNING!r})",
        "staged = cdk.Stack(cdk.Stage(app, 'Production'), 'Staged')",
        "cdk.CfnOutput(staged, 'Id', value=cdk.CfnWaitConditionHandle(staged, 'Handle').ref)",
        options=["--enforce-iam"] if shutil.which("openssl") else [],
        while_running=send,
    )
    assert done.exit_code == 0, done.output
    assert "export AWS_REGION=eu-west-1" in done.stdout
    assert done.stderr.count(WARNING) == done.stderr.count("stages: Production.") == 1
    assert done.output.index("stages: Production.") < done.output.index("Preparing the emulator")
    assert "Invoices.TableName = " in done.stdout
    assert "Staged" not in done.stdout


def test_local_deploy_updates_the_emulator_from_any_shell_and_saved_handlers_still_reload():
    shell = os.environ | {"AWS_PROFILE": "production", "AWS_ENDPOINT_URL_CLOUDFORMATION": "http://127.0.0.1:1"}
    handler = Path("invoices/handler.py")
    working_handler = handler.read_text()

    def deploy(source):
        Path("app.py").write_text(source)
        command = [sys.executable, "-m", "claim_check_ops", "local", "deploy"]
        return subprocess.run(command, env=shell, capture_output=True, text=True, check=False)

    def edit_and_deploy():
        start = Path("app.py").read_text().removesuffix("app.synth()")
        refused = deploy(f"{start}stack.availability_zones; app.synth()")
        assert refused.returncode == 1
        assert "lookups for a real account: availability-zones:account=111122223333" in refused.stderr
        assert "ZeroDivisionError" in deploy("1 / 0").stderr
        handler.write_text("import claim_check\ndef handle(message, tx): raise claim_check.PermanentError")
        deployed = deploy(f"{start}cdk.CfnOutput(stack, 'Added', value='yes'); app.synth()")
        assert "Invoices.Added = yes" in deployed.stdout, deployed.stderr
        handler.write_text(working_handler)
        send()

    done = up(
        "from invoices_stack import InvoicesStack",
        f"stack = InvoicesStack(app, 'Invoices', {ENV})",
        while_running=edit_and_deploy,
    )
    assert "deploy it:\n  claim-check local deploy\n" in done.stdout
    assert json.loads(Path("cdk.context.json").read_text()) == SHARED_BUILDS


def test_stacks_in_two_regions_are_rejected_with_the_fix_and_their_stages_are_named():
    """CDK Pipelines adds a support stack for each Region that it deploys to."""
    done = up(
        f"cdk.Stack(cdk.Stage(cdk.Stack(app, 'Delivery', {ENV}), 'Production'), 'Invoices')",
        "cdk.Stack(app, 'Support', env=cdk.Environment(region='us-west-2'))",
    )
    assert done.exit_code == 1
    assert "Support: aws://111122223333/us-west-2" in done.stderr
    assert "Fix: leave out env=" in done.stderr
    assert "bootstrap" not in done.output
    assert done.stderr.count("stages: Delivery/Production.") == 1


def test_an_app_with_every_stack_in_a_stage_is_rejected_with_the_fix():
    done = up(
        "cdk.Stack(cdk.Stage(app, 'Test'), 'Invoices')",
        "cdk.Stack(cdk.Stage(cdk.Stage(app, 'Production'), 'Europe'), 'Invoices')",
        "cdk.Stage(app, 'Empty')",
    )
    assert done.exit_code == 1
    assert "stages: Test, Production/Europe.\nFix: " in done.stderr
    assert "claim-check:local" in done.stderr
    assert "Preparing the emulator" not in done.output


def test_the_cdk_pipelines_example_processes_a_message_on_the_emulator(own_aws, tmp_path):
    assembly = tmp_path / "out"
    run_app(EXAMPLES / "stages" / "app.py", assembly, LOCAL_CONTEXT | SHARED_BUILDS)
    assert stage_warning(assembly) == []
    assert deploy_assembly(own_aws, assembly).keys() == {"Invoices"}
    sent = run_command(own_aws, *SEND)
    assert sent.returncode == 0, sent.stdout + sent.stderr


def test_the_cdk_pipelines_example_deploys_its_stage_on_aws(tmp_path):
    example = run_app(EXAMPLES / "stages" / "app.py", tmp_path / "out", {"aws:cdk:bundling-stacks": []})
    (delivery,) = example["app"].synth().stacks
    assert '"StackName": "Production-Invoices"' in json.dumps(delivery.template)
