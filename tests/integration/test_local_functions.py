"""What a function finds around it on the emulator."""

import io
import json
import os
import re
import uuid
import zipfile

import pytest

from claim_check_ops.local import EmbeddedAws
from tests.support.waiting import wait_until

# --- Streams ----------------------------------------------------------------------------------------------------------
# What a function on the emulator gets from its standard streams, from ``breakpoint()``, and from a queue.


def create_from(aws, code, variables):
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w") as archive:
        archive.writestr("index.py", code)
    return aws.lambda_.create_function(
        FunctionName=uuid.uuid4().hex,
        Runtime="python3.15",
        Role="arn:aws:iam::000000000000:role/function",
        Handler="index.handle",
        Code={"ZipFile": content.getvalue()},
        Timeout=60,
        Environment={"Variables": variables},
    )["FunctionName"]


def create(aws, statements, **variables):
    code = f"import multiprocessing, subprocess, sys\ndef handle(event, context): {statements}"
    return create_from(aws, code, variables)


def invoke(aws, function):
    return json.load(aws.lambda_.invoke(FunctionName=function, Payload="{}")["Payload"])


@pytest.mark.parametrize("read", ["sys.stdin.read()", "subprocess.check_output('cat', text=True)"])
def test_standard_input_is_empty(embedded_aws, read):
    function = create(embedded_aws, f"return [{read}]")
    assert [invoke(embedded_aws, function) for _ in range(2)] == [[""], [""]]


def test_the_output_of_a_subprocess_is_logged_and_leaves_the_response_intact(embedded_aws):
    function = create(embedded_aws, "return [subprocess.call(['printf', 'converted\\\\nno line break'])]")
    assert invoke(embedded_aws, function) == [0]
    wait_until(lambda: "converted" in "".join(embedded_aws.lambda_logs(function)), what="the log")


def test_a_spawned_process_runs_its_target_instead_of_waiting_for_invocations(embedded_aws):
    process = "multiprocessing.get_context('spawn').Process(target=sys.exit, args=[7])"
    function = create(embedded_aws, f"child = {process}; child.start(); child.join(); return [child.exitcode]")
    assert invoke(embedded_aws, function) == [7]


def test_breakpoint_raises_an_error_that_points_to_pytest(embedded_aws):
    error = invoke(embedded_aws, create(embedded_aws, "breakpoint()"))
    assert error["errorType"] == "RuntimeError"
    assert "pytest" in error["errorMessage"]


@pytest.mark.parametrize("hook, result", [("0", None), ("math.sqrt", 3)])
def test_the_functions_pythonbreakpoint_applies(embedded_aws, hook, result):
    function = create(embedded_aws, "return [breakpoint(9)]", PYTHONBREAKPOINT=hook)
    assert invoke(embedded_aws, function) == [result]


@pytest.mark.parametrize(
    "statement, kind, logged",
    [
        ("import missing", "Runtime.ImportModuleError", "ModuleNotFoundError: No module named 'missing'"),
        ("{}['TABLE']", "KeyError", 'index.py", line 2'),
        ("def handle(", "Runtime.UserCodeSyntaxError", "SyntaxError"),
        ("pass", "Runtime.HandlerNotFound", "no attribute 'handle'"),
        ("print('leaving'); os._exit(1)", "Runtime.ExitError", "leaving"),
    ],
)
def test_a_failed_start_is_reported_and_logged(embedded_aws, statement, kind, logged):
    function = create_from(embedded_aws, f"import os\n{statement}", {})
    assert invoke(embedded_aws, function)["errorType"] == kind
    wait_until(lambda: logged in "\n".join(embedded_aws.lambda_logs(function)), what="the log")


def test_a_batch_can_have_more_than_ten_messages(embedded_aws):
    function = create(embedded_aws, "print('batch of', len(event['Records']))")
    url = embedded_aws.sqs.create_queue(QueueName=function, Attributes={"VisibilityTimeout": "60"})["QueueUrl"]
    for number in range(37):
        embedded_aws.sqs.send_message(QueueUrl=url, MessageBody=str(number))
    arn = embedded_aws.sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
    embedded_aws.lambda_.create_event_source_mapping(
        EventSourceArn=arn, FunctionName=function, BatchSize=25, MaximumBatchingWindowInSeconds=1
    )

    def sizes():
        return sorted(map(int, re.findall(r"batch of (\d+)", "\n".join(embedded_aws.lambda_logs(function)))))

    wait_until(lambda: sum(sizes()) == 37, what="all messages")
    assert sizes() == [12, 25]


# --- Variables --------------------------------------------------------------------------------------------------------
# A function can't find the real account's credentials, in the user's files or in an instance's metadata.


@pytest.fixture(scope="module")
def variables_of_a_function(embedded_aws):
    return invoke(embedded_aws, create(embedded_aws, "import os; return dict(os.environ)"))


@pytest.mark.parametrize(
    "name, value",
    [
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("NO_PROXY", "127.0.0.1"),
        ("AWS_EXECUTION_ENV", "AWS_Lambda_python3.15"),
        ("CLAIM_CHECK_TRACEBACKS", "true"),
        ("CLAIM_CHECK_INGEST_TRACEBACKS", "true"),
        ("_HANDLER", "index.handle"),
    ],
)
def test_a_function_has_the_variable(variables_of_a_function, name, value):
    assert variables_of_a_function.get(name) == value


def test_a_functions_home_is_not_the_users(embedded_aws, variables_of_a_function):
    assert variables_of_a_function.get("HOME") == str(embedded_aws.folder)


# --- macOS ------------------------------------------------------------------------------------------------------------
# The emulator works with the behavior of macOS, as far as Linux can imitate it.


# As in urllib on macOS, the system is asked unless a variable names a proxy or an exception.
FIND_PROXY = """
import urllib.request
import botocore.utils

def ask_the_system():
    raise SystemError("this crashes a forked process")

def handle(event, context):
    botocore.utils.getproxies = lambda: urllib.request.getproxies_environment() or ask_the_system()
    return botocore.utils.get_environ_proxies("https://partner.test").get("https")
"""

MEASURE_PATH = """
import os

def handle(event, context):
    return len(os.environ["PATH"])
"""

PROXY = "http://proxy.test:3128"


def result_of(aws, code, variables):
    return invoke(aws, create_from(aws, code, variables))


@pytest.mark.parametrize(
    "variables, proxy",
    [
        ({}, None),
        ({"HTTPS_PROXY": PROXY}, PROXY),
        ({"HTTPS_PROXY": PROXY, "NO_PROXY": "partner.test"}, None),
        ({"https_proxy": PROXY, "no_proxy": "partner.test"}, None),
    ],
)
def test_a_function_takes_its_proxy_only_from_its_own_variables(embedded_aws, variables, proxy):
    assert result_of(embedded_aws, FIND_PROXY, variables) == proxy


def test_a_function_starts_with_more_variables_than_a_socket_delivers_at_once(monkeypatch):
    """That's 8 KiB on macOS, and about 36 KiB on Linux."""
    monkeypatch.setenv("PATH", os.environ["PATH"] + f":/{'long' * 50}" * 300)
    with EmbeddedAws() as aws:
        assert result_of(aws, MEASURE_PATH, {}) >= len(os.environ["PATH"])


def test_the_emulator_stops_although_zombies_cannot_be_signaled(monkeypatch):
    killpg = os.killpg

    def leave_only_zombies(group, number):
        killpg(group, number)
        raise PermissionError

    with EmbeddedAws() as aws:
        folder = aws.folder
        monkeypatch.setattr(os, "killpg", leave_only_zombies)
    assert not folder.exists()
