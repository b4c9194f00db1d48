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
from tests.support.cli import run_cli
from tests.support.pages import EXAMPLES, run_app
from tests.support.projects import SHARED_BUILDS

pytestmark = [pytest.mark.integration, pytest.mark.slow]

ENV = 'env=cdk.Environment(account="111122223333", region="eu-west-1")'
WARNING = "A long warning. " * 20 + "\nIts second line."


@pytest.fixture(autouse=True)
def _project(tmp_path, monkeypatch):
    shutil.copytree(PROJECT, tmp_path, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)
    Path("cdk.context.json").write_text(json.dumps(SHARED_BUILDS))


def up(*statements, options=(), while_running=lambda: None):
    Path("app.py").write_text("\n".join(["import aws_cdk as cdk", "app = cdk.App()", *statements, "app.synth()"]))
    return local_up(options, while_running)


def local_up(options, while_running):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(commands, "_interrupt", lambda: nullcontext(SimpleNamespace(wait=while_running)))
        return run_cli("local", "up", *options)


def send():
    Path("july.csv").write_text("invoice\n" + "1\n" * 1000)
    arguments = ["--local", "send", "july.csv", "--tenant", "t-1", "--type", "InvoicesUploaded", "--wait"]
    subprocess.run([sys.executable, "-m", "claim_check_ops", *arguments], check=True)


def test_local_up_runs_a_stack_with_an_explicit_region_and_prints_a_cdk_warning_once():
    done = up(
        "from invoices_stack import InvoicesStack",
        f"stack = InvoicesStack(app, 'Invoices', {ENV})",
        f"cdk.Annotations.of(stack).add_warning_v2('long', {WARNING!r})",
        options=["--enforce-iam"] if shutil.which("openssl") else [],
        while_running=send,
    )
    assert done.exit_code == 0, done.output
    assert "export AWS_REGION=eu-west-1" in done.stdout
    assert done.stderr.count(WARNING) == 1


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
        assert "lookups for a real account" in deploy(f"{start}stack.availability_zones; app.synth()").stderr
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


def test_stacks_in_two_regions_are_rejected_with_the_fix():
    done = up(f"cdk.Stack(app, 'Europe', {ENV})", "cdk.Stack(app, 'America', env=cdk.Environment(region='us-west-2'))")
    assert done.exit_code == 1
    assert "America: aws://111122223333/us-west-2" in done.stderr
    assert "Fix: leave out env=" in done.stderr
    assert "bootstrap" not in done.output


def test_context_lookup_for_a_real_account_fails_and_is_not_cached():
    done = up(f"cdk.Stack(app, 'Network', {ENV}).availability_zones")
    assert done.exit_code == 1
    assert "real account: availability-zones:account=111122223333" in done.stderr
    assert json.loads(Path("cdk.context.json").read_text()) == SHARED_BUILDS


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


def test_a_stage_is_named_once_before_only_the_other_stacks_are_deployed():
    done = up(
        f"stacks = cdk.Stack(app, 'Shared', {ENV}), cdk.Stack(cdk.Stage(app, 'Production'), 'Invoices')",
        "for stack in stacks: cdk.CfnOutput(stack, 'Id', value=cdk.CfnWaitConditionHandle(stack, 'Handle').ref)",
    )
    assert done.exit_code == 0, done.output
    assert done.stderr.count("stages: Production.") == 1
    assert done.output.index("stages: Production.") < done.output.index("Preparing the emulator")
    assert "Shared.Id = " in done.stdout
    assert "Invoices" not in done.stdout


def test_stages_are_also_named_when_the_other_stacks_need_two_regions():
    """CDK Pipelines adds a support stack for each Region that it deploys to."""
    done = up(
        f"cdk.Stack(cdk.Stage(cdk.Stack(app, 'Delivery', {ENV}), 'Production'), 'Invoices')",
        "cdk.Stack(app, 'Support', env=cdk.Environment(region='us-west-2'))",
    )
    assert done.exit_code == 1
    assert done.stderr.count("stages: Delivery/Production.") == 1


def test_the_cdk_pipelines_example_processes_a_message_on_the_emulator():
    Path("app.py").write_text(f"import runpy; runpy.run_path({str(EXAMPLES / 'stages' / 'app.py')!r})")
    done = local_up(options=(), while_running=send)
    assert done.exit_code == 0, done.output
    assert "stages:" not in done.stderr


def test_the_cdk_pipelines_example_deploys_its_stage_on_aws(tmp_path):
    example = run_app(EXAMPLES / "stages" / "app.py", tmp_path / "out", {"aws:cdk:bundling-stacks": []})
    (delivery,) = example["app"].synth().stacks
    assert '"StackName": "Production-Invoices"' in json.dumps(delivery.template)


def test_an_app_with_a_profile_and_its_own_bootstrap_qualifier_is_deployed():
    Path("cdk.json").write_text(json.dumps({"app": "python app.py", "profile": "company"}))
    done = up(
        "stack = cdk.Stack(app, 'Shop', synthesizer=cdk.DefaultStackSynthesizer(qualifier='shop'))",
        "cdk.CfnOutput(stack, 'Id', value=cdk.CfnWaitConditionHandle(stack, 'Handle').ref)",
    )
    assert "Shop.Id = " in done.stdout, done.stderr
