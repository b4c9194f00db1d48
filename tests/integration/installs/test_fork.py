"""`make fork` copies a small package that works where this project isn't installed."""

import json
import os
import shutil
import subprocess
import sys
import sysconfig
import tomllib

import pytest

from claim_check_cdk.packaging.uv import find_uv
from claim_check_ops.shell.aws import listed
from tests.support.cloudformation import deploy_assembly
from tests.support.pages import EXAMPLES, ROOT, synthesize
from tests.support.settling import settle
from tests.support.waiting import wait_until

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
    program = NOT_INSTALLED + APP.format(package="claims", output="copy")
    environment = os.environ | {"PYTHONPATH": sysconfig.get_path("purelib")}  # -S skips the editable install there
    subprocess.run([sys.executable, "-S", "-c", program], cwd=tmp_path, env=environment, check=True)
    exec(APP.format(package="claim_check_cdk", output=str(tmp_path / "original")), {})  # noqa: S102 - our own

    copy, original = ((tmp_path / name / "Shop.template.json").read_text() for name in ("copy", "original"))
    assert json.loads(copy) == json.loads(original)
    assert '"ExpirationInDays": 45' in copy


def deploy_the_example(aws, folder):
    """Package and deploy the fork page's consumer. The library and its copy must give it the same template."""
    shutil.copytree(EXAMPLES / "one_construct", folder, dirs_exist_ok=True)
    assert fork(folder / "claims").returncode == 0
    install = [find_uv(), "pip", "install", "--python", sys.executable, "--target", "function", "aws-lambda-powertools"]
    subprocess.run([*install, "--constraint", (ROOT / "requirements-dev.txt").as_uri()], cwd=folder, check=True)
    app = folder / "app.py"
    original = synthesize(app, folder / "original")
    app.write_text(app.read_text().replace("claim_check_cdk", "claims"))
    assert synthesize(app, folder / "cdk.out") == original
    return deploy_assembly(aws, folder / "cdk.out")["Orders"]


def test_the_example_consumer_dead_letters_a_failing_message_but_not_its_neighbor(embedded_aws, tmp_path):
    aws = embedded_aws
    stack = deploy_the_example(aws, tmp_path)
    queue = stack.outputs["QueueUrl"]
    dlq = stack.physical_id("OrdersDeadLetterQueue", resource_type="AWS::SQS::Queue")
    function = stack.physical_id("Worker", resource_type="AWS::Lambda::Function")

    aws.sqs.set_queue_attributes(QueueUrl=queue, Attributes={"VisibilityTimeout": "1"})
    # Both messages must arrive in one batch, which must be finished before they're received again.
    aws.lambda_.put_function_concurrency(FunctionName=function, ReservedConcurrentExecutions=0)
    for body in ("not JSON", '{"id": "order-7"}'):
        aws.sqs.send_message(QueueUrl=queue, MessageBody=body)
    aws.lambda_.put_function_concurrency(FunctionName=function, ReservedConcurrentExecutions=1)
    settle(aws, queue)

    def logged(text):
        events = listed(aws.logs, "filter_log_events", "events", logGroupName=f"/aws/lambda/{function}")
        return sum(event["message"].count(text) for event in events)

    dead_letters = aws.sqs.receive_message(QueueUrl=dlq, MaxNumberOfMessages=10).get("Messages", [])
    assert [message["Body"] for message in dead_letters] == ["not JSON"]
    wait_until(lambda: logged("An order failed") >= 5, what="the log of the last attempt", timeout=60)
    assert (logged("An order failed"), logged("order-7")) == (5, 1)
    alarm_name = stack.physical_id("DeadLetters")
    (alarm,) = aws.client("cloudwatch").describe_alarms(AlarmNames=[alarm_name])["MetricAlarms"]
    assert alarm["Dimensions"] == [{"Name": "QueueName", "Value": dlq.rpartition("/")[2]}]
    assert alarm["AlarmActions"] == [stack.physical_id("Alerts", resource_type="AWS::SNS::Topic")]


def test_the_command_and_the_copy_name_the_versions_that_the_copy_needs(tmp_path):
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    library, constructs, *_ = extras["cdk"]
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
