"""The example of the worker, deployed. Its container runs as a process, as ECS would start it."""

import json
import subprocess
import sys
import urllib.request
from contextlib import contextmanager
from pathlib import Path

import pytest
from aws_cdk.assertions import Template

from claim_check import Event, EventStates, Producer
from claim_check.aws.session import shared
from claim_check.errors import ERROR_CODES
from claim_check.metrics import METRIC_DIMENSION
from claim_check.settings import PRODUCER_OUTPUT, WORKER_OUTPUT
from claim_check_cdk.consumers.fargate_worker import HEALTH_FILE
from claim_check_ops.local.cdk_cli import LOCAL_CONTEXT
from claim_check_ops.ui.server import serve
from tests.support.cloudformation import deploy_assembly
from tests.support.demo_code import is_empty
from tests.support.deployed import ATTEMPTS, MAX_ATTEMPTS, run_command
from tests.support.pages import EXAMPLES, run_app
from tests.support.templates import only
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.slow]

EXAMPLE = EXAMPLES / "worker"
COMMAND = str(Path(sys.executable).with_name("claim-check"))


@pytest.fixture(scope="module")
def assembly(tmp_path_factory):
    folder = tmp_path_factory.mktemp("assembly")
    run_app(EXAMPLE / "app.py", folder, LOCAL_CONTEXT)
    return folder


@pytest.fixture(scope="module")
def stack(embedded_aws, assembly):
    return deploy_assembly(embedded_aws, assembly)["Worker"]


@pytest.fixture(scope="module")
def container(embedded_aws, assembly, stack):
    template = Template.from_string((assembly / "Worker.template.json").read_text())
    arn = stack.physical_id("Task", resource_type="AWS::ECS::TaskDefinition")
    definition = embedded_aws.client("ecs").describe_task_definition(taskDefinition=arn)["taskDefinition"]
    # The emulator returns a health check without its fields.
    (synthesized,) = only(template, "AWS::ECS::TaskDefinition")["ContainerDefinitions"]
    return definition["containerDefinitions"][0] | {"healthCheck": {"command": synthesized["HealthCheck"]["Command"]}}


@pytest.fixture
def as_user(embedded_aws, monkeypatch):
    for name, value in embedded_aws.process_environment().items():
        monkeypatch.setenv(name, value)
    shared.cache_clear()


def variables_of(container):
    return {entry["name"]: entry["value"] for entry in container["environment"]}


def table_variable(container):
    """A worker that doesn't run in the container needs this from its shell."""
    return {"SIZES_TABLE": variables_of(container)["SIZES_TABLE"]}


@contextmanager
def running(aws, log, arguments, variables, *, program=COMMAND):
    environment = aws.process_environment() | variables
    environment.pop("PYTHONUNBUFFERED", None)
    with log.open("w") as output:
        process = subprocess.Popen([program, *arguments], cwd=EXAMPLE, env=environment, stdout=output)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def stop(aws, process, container):
    """Stop a worker, and leave its queue empty.

    Messages end its last poll. It would last up to 20 seconds, even after a kill, and take a message of the next test.
    """
    producer = Producer.from_stack("Worker")

    def has_ended():
        producer.publish(Event(tenant_id="t-0", event_type="Scanned", payload=b"late"))
        return process.poll() is not None

    process.terminate()
    wait_until(has_ended, what="the end of the worker", interval=0.5)
    aws.sqs.purge_queue(QueueUrl=variables_of(container)["CLAIM_CHECK_QUEUE_URL"])
    assert process.returncode == 0


def printed(aws, *arguments, code=0):
    done = run_command(aws, *arguments)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout


def test_the_example_has_an_s3_endpoint_task_protection_and_an_alarm_for_a_worker_that_never_starts(assembly):
    template = Template.from_string((assembly / "Worker.template.json").read_text())
    endpoint = only(template, "AWS::EC2::VPCEndpoint")
    assert (endpoint["VpcEndpointType"], endpoint["ServiceName"]["Fn::Join"][1][-1]) == ("Gateway", ".s3")
    role, _ = only(template, "AWS::ECS::TaskDefinition")["TaskRoleArn"]["Fn::GetAtt"]
    policies = template.find_resources("AWS::IAM::Policy", {"Properties": {"Roles": [{"Ref": role}]}})
    assert "ecs:UpdateTaskProtection" in json.dumps(policies)
    (sizes,) = (name for name in template.to_json()["Resources"] if name.startswith("Sizes"))
    assert sizes in json.dumps(policies)
    assert any("ConsumerStopped" in name for name in template.find_resources("AWS::CloudWatch::Alarm"))


@pytest.mark.usefixtures("as_user")
def test_the_container_processes_messages_reports_metrics_and_stops(embedded_aws, container, tmp_path):
    program, *arguments = (
        word.replace(HEALTH_FILE, str(tmp_path / "healthy")) for word in container["entryPoint"] + container["command"]
    )
    assert program == "claim-check"
    form, check = container["healthCheck"]["command"]
    assert form == "CMD-SHELL"

    def is_healthy():
        line = check.replace(HEALTH_FILE, str(tmp_path / "healthy"))
        return subprocess.run(["/bin/sh", "-c", line], capture_output=True, check=False).returncode == 0

    log = tmp_path / "log"
    assert not is_healthy()
    event = Event(tenant_id="t-1", event_type="Scanned", payload=b"x" * 300_000)
    published = Producer.from_stack("Worker").publish(event)
    variables = variables_of(container) | {MAX_ATTEMPTS: ATTEMPTS}  # `verify` waits for all attempts of a message
    with running(embedded_aws, log, arguments, variables) as process:
        assert EventStates.from_stack("Worker").get(published, wait_seconds=60).status == "completed"
        (row,) = embedded_aws.dynamodb.scan(TableName=variables["SIZES_TABLE"])["Items"]
        assert row["bytes"] == {"N": "300000"}
        wait_until(is_healthy, what="the health check to pass")
        wait_until(lambda: '"Processed":' in log.read_text(), what="metrics while the worker runs")
        assert "5 of 5 checks passed" in printed(embedded_aws, "verify", "Worker")
        stop(embedded_aws, process, container)
    assert not is_healthy()

    documents = [json.loads(line) for line in log.read_text().splitlines() if line.startswith('{"_aws"')]
    metrics = next(document for document in documents if "Tampering" in document)
    (directive,) = metrics["_aws"]["CloudWatchMetrics"]
    (alarm,) = embedded_aws.cloudwatch.describe_alarms(AlarmNamePrefix="Tampering")["MetricAlarms"]
    assert alarm["Namespace"] == directive["Namespace"]
    assert directive["Dimensions"] == [[METRIC_DIMENSION]]
    assert alarm["Dimensions"] == [{"Name": METRIC_DIMENSION, "Value": metrics[METRIC_DIMENSION]}]


@pytest.mark.usefixtures("as_user")
def test_cli_commands_find_a_worker_that_runs_outside_lambda(embedded_aws, container, tmp_path):
    scan = tmp_path / "scan.txt"
    scan.write_text("page 1")
    embedded_aws.sqs.send_message(QueueUrl=variables_of(container)["CLAIM_CHECK_QUEUE_URL"], MessageBody="no event")
    on_a_laptop = ["worker", "--consumer", "Worker/Scans", "--handler", "scans:handle"]
    with running(embedded_aws, tmp_path / "log", on_a_laptop, table_variable(container)) as process:
        send = ["send", str(scan), "--tenant", "t-2", "--type", "Scanned", "--id", "scan-1", "--sensitive", "--wait"]
        assert "completed" in printed(embedded_aws, *send)
        wait_until(lambda: not is_empty(embedded_aws, variables_of(container)["CLAIM_CHECK_DLQ_URL"]), what="the DLQ")
        stop(embedded_aws, process, container)

    status = printed(embedded_aws, "status", code=1)
    assert "dead-lettered messages: 1" in status
    assert "no deployed consumer" not in status
    for selection in ([], ["--consumer", "Scans"], ["--consumer", "Worker/Scans"]):
        assert "InvalidEnvelope" in printed(embedded_aws, "dlq", "list", *selection)
    assert "COMPLETED" in printed(embedded_aws, "inbox", "show", "scan-1", "--tenant", "t-2")
    with serve(browser=False) as address:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(address) as overview:
            assert "consumer?function=Worker/Scans" in overview.read().decode()
        with opener.open(f"{address}consumer?function=Worker/Scans") as page:
            assert "InvalidEnvelope" in page.read().decode()
    for scope in ([], ["--stack", "Worker"]):
        deleted = json.loads(printed(embedded_aws, "erase", "--tenant", "t-2", "--json", *scope))["deleted"]
        assert sum(deleted.values()) == 2, "the row and the payload"


@pytest.mark.usefixtures("as_user")
def test_stopping_the_worker_during_a_job_does_not_count_as_a_crash(embedded_aws, container, tmp_path):
    (tmp_path / "slow.py").write_text(
        "import threading\ndef handle(message, tx):\n    print('started')\n    threading.Event().wait()\n"
    )
    log = tmp_path / "log"
    arguments = ["worker", "--handler", "slow:handle", "--grace", "6"]
    variables = variables_of(container) | {"PYTHONPATH": str(tmp_path)}
    published = Producer.from_stack("Worker").publish(Event(tenant_id="t-3", event_type="Scanned", payload=b"long"))
    with running(embedded_aws, log, arguments, variables) as process:
        wait_until(lambda: "started" in log.read_text().splitlines(), what="the handler to start")
        process.terminate()
        assert process.wait() == 0
    assert "hangs or crashes" not in run_command(embedded_aws, "status").stdout
    lines = [json.loads(line) for line in log.read_text().splitlines() if line.startswith("{")]
    assert [line for line in lines if line.get("level") == "ERROR" or line.keys() & {*ERROR_CODES, "Failing"}] == []
    with running(embedded_aws, log, ["worker", "--handler", "scans:handle"], variables) as process:
        state = EventStates.from_stack("Worker").get(published, wait_seconds=60)
        stop(embedded_aws, process, container)
    assert (state.status, state.attempts) == ("completed", 1)


@pytest.mark.usefixtures("as_user")
def test_the_worker_script_handles_a_published_event_and_stops(embedded_aws, stack, container, tmp_path):
    def output(part):
        return json.loads(next(value for name, value in stack.outputs.items() if part in name))

    log = tmp_path / "log"
    variables = output(WORKER_OUTPUT) | table_variable(container)
    with running(embedded_aws, log, ["scans.py"], variables, program=sys.executable) as process:
        subprocess.run(
            [sys.executable, EXAMPLES / "publishing" / "with_metrics.py"],
            env=embedded_aws.process_environment() | output(PRODUCER_OUTPUT),
            check=True,
        )
        wait_until(lambda: "doc-789-v3: 14 bytes" in log.read_text().splitlines(), what="the handler")
        stop(embedded_aws, process, container)
