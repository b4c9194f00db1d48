"""What `local up` deploys is what the user's own ``cdk diff`` compares with."""

import json
import subprocess

import pytest

from claim_check_ops.local.cdk_cli import CdkCli
from tests.support.pages import ROOT

APP = """
import aws_cdk as cdk

app = cdk.App()
cdk.CfnResource(cdk.Stack(app, "Plain"), "Queue", type="AWS::SQS::Queue")
app.synth()
"""


@pytest.mark.slow
def test_local_template_is_identical_to_that_of_plain_cdk_synth(embedded_aws, tmp_path):
    (tmp_path / "app.py").write_text(APP, encoding="utf-8")
    (tmp_path / "cdk.json").write_text('{"app": "python app.py"}', encoding="utf-8")
    cli = CdkCli(embedded_aws, tmp_path)
    command = [ROOT / "node_modules" / ".bin" / "cdk", "synth", "--quiet", "--no-notices"]
    subprocess.run(command, cwd=tmp_path, env=cli.environment(), capture_output=True, check=True)
    ours, theirs = (folder / "Plain.template.json" for folder in (cli.synth(), tmp_path / "cdk.out"))
    assert json.loads(ours.read_bytes()) == json.loads(theirs.read_bytes())
