"""`make fork` copies a small package that works where this project isn't installed."""

import json
import os
import subprocess
import sys
import sysconfig
import tomllib

import pytest

from tests.support.pages import ROOT

pytestmark = pytest.mark.slow

APP = """
import aws_cdk as cdk
from aws_cdk import aws_iam as iam, aws_kms as kms
from {package} import FifoOptions, MessageQueue, PayloadBucket

app = cdk.App(outdir={output!r})
stack = cdk.Stack(app, "Shop")
key = kms.Key(stack, "Key")
fifo = FifoOptions(on_poison="dead-letter")
queue = MessageQueue(stack, "Queue", fifo=fifo, encryption_key=key, retention=cdk.Duration.days(7))
bucket = PayloadBucket(stack, "Bucket", encryption_key=key)
bucket.retain_for(queue)
role = iam.Role(stack, "Role", assumed_by=iam.AccountRootPrincipal())
queue.grant_consume(role)
bucket.grant_read(role)
app.synth()
"""
NOT_INSTALLED = """
from importlib.util import find_spec
assert not find_spec("claim_check") and not find_spec("claim_check_cdk")
"""


def fork(target):
    command = ["make", "fork", f"TO={target}", f"PYTHON={sys.executable}"]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


def test_a_vendored_copy_of_the_constructs_synthesizes_the_same_template_without_the_library(tmp_path):
    assert fork(tmp_path / "claims").returncode == 0
    assert len(list(tmp_path.rglob("*.py"))) < 45
    program = NOT_INSTALLED + APP.format(package="claims", output="copy")
    environment = os.environ | {"PYTHONPATH": sysconfig.get_path("purelib")}  # -S skips the editable install there
    subprocess.run([sys.executable, "-S", "-c", program], cwd=tmp_path, env=environment, check=True)
    exec(APP.format(package="claim_check_cdk", output=str(tmp_path / "original")), {})  # noqa: S102 - our own

    copy, original = ((tmp_path / name / "Shop.template.json").read_text() for name in ("copy", "original"))
    assert json.loads(copy) == json.loads(original)
    assert '"ExpirationInDays": 45' in copy


def test_an_app_that_mixes_the_copy_with_the_package_is_told_what_to_do(tmp_path):
    assert fork(tmp_path / "claims").returncode == 0
    program = APP.format(package="claims", output="copy").replace("app.synth()", "")
    program += "import claim_check_cdk\nclaim_check_cdk.MessageQueue(stack, 'Other')"
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode != 0
    assert "Fix: use only one" in done.stderr


def test_the_command_and_the_copy_name_the_versions_that_the_copy_needs(tmp_path):
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    library, constructs, _ = extras["cdk"]
    sentence = f"The copy needs {library} and {constructs}."
    assert sentence in fork(tmp_path / "claims").stdout
    assert sentence in (tmp_path / "claims" / "__init__.py").read_text()


@pytest.mark.parametrize("name", ["edited", "my-claims", "constructs", "queue"])
def test_an_existing_folder_or_an_unusable_name_is_rejected(tmp_path, name):
    (tmp_path / "edited").mkdir()
    done = fork(tmp_path / name)
    assert done.returncode != 0
    assert "Fix:" in done.stderr
    assert list(tmp_path.rglob("*")) == [tmp_path / "edited"]
