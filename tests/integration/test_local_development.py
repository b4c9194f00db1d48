"""A handler under development: `local up` runs it as saved and shows its output, and a failed start is reported."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from claim_check.settings import PRODUCER_OUTPUT
from claim_check_ops.discovery import start_check
from claim_check_ops.local.cdk_cli import CdkCli, default_output
from claim_check_ops.local.edits import Edits
from claim_check_ops.local.function_output import FunctionOutput, followed
from claim_check_ops.shell.aws import event_source_mappings
from tests.support.cli import run_cli
from tests.support.deployed import command_environment, deploy, run_command
from tests.support.pages import ROOT
from tests.support.projects import synthesize_project
from tests.support.waiting import wait_until

DEPLOYED = {
    "__init__.py": "",
    "codes.py": 'CODE = "Deployed"\n',
    "handler.py": """
from claim_check import PermanentError
from invoices.codes import CODE

class Answer(PermanentError):
    code = CODE

def handle(message, tx):
    raise Answer("the code tells which version ran")
""",
}


class Project:
    """A new project, deployed, with the parts of ``local up`` around it."""

    def __init__(self, aws, folder):
        self.aws = aws
        self.folder = folder
        self.package = folder / "invoices"
        assert run_command(aws, "init", str(folder)).returncode == 0
        self.restore()
        self.assembly = synthesize_project(folder, default_output(aws))
        (stack,) = deploy(aws, self.assembly).values()
        self.producer = next(json.loads(value) for name, value in stack.outputs.items() if PRODUCER_OUTPUT in name)
        (mapping,) = event_source_mappings(aws.lambda_)
        self.function = mapping["FunctionArn"].split(":")[6]
        aws.lambda_logs(self.function)  # creates the client now, as a thread can't while `send` removes variables

    def restore(self):
        shutil.rmtree(self.package)
        self.package.mkdir()
        for name, text in DEPLOYED.items():
            self.save(name, text)

    def save(self, name, text):
        (self.package / name).write_text(text)

    def send(self, *options):
        order = self.folder / "order.json"
        order.write_text('[{"cost": 2.5}]')
        who = ("--tenant", "acme", "--type", "Placed")
        return run_command(self.aws, "send", str(order), *who, "--wait", "--json", *options, **self.producer)

    def code(self):
        sent = self.send()
        assert sent.returncode == 1, sent.stderr
        return json.loads(sent.stdout)["files"][0]["state"]["code"]

    def invoke(self):
        return json.load(self.aws.lambda_.invoke(FunctionName=self.function, Payload='{"Records": []}')["Payload"])


@pytest.fixture(scope="module")
def deployed(embedded_aws, tmp_path_factory):
    return Project(embedded_aws, tmp_path_factory.mktemp("project"))


@pytest.fixture
def project(deployed, monkeypatch):
    monkeypatch.setattr(start_check, "PATIENCE_SECONDS", 1)
    monkeypatch.setattr(start_check, "RETRY_SECONDS", 0)
    deployed.aws.sqs.purge_queue(QueueUrl=deployed.producer["CLAIM_CHECK_QUEUE_URL"])
    deployed.restore()
    deployed.edits = Edits(deployed.aws, deployed.folder, assembly=deployed.assembly, deploy_command="cdk deploy")
    return deployed


def contents(*folders: Path):
    return {path: path.read_bytes() for folder in folders for path in folder.rglob("*") if path.is_file()}


@pytest.mark.integration
@pytest.mark.slow
def test_editing_the_handler_source_takes_effect_on_the_next_message_without_a_rebuild(project):
    built = contents(project.folder / ".build", project.assembly)
    assert project.code() == "Deployed"

    codes = project.package / "codes.py"
    before = codes.stat()
    project.save("codes.py", 'CODE = "SameSize"\n')
    os.utime(codes, ns=(before.st_atime_ns, before.st_mtime_ns))  # byte code would still count as current
    assert project.code() == "SameSize"

    project.save("added.py", 'CODE = "Added"\n')
    project.save("codes.py.tmp", "from invoices.added import CODE\n")
    (project.package / "codes.py.tmp").replace(codes)
    assert project.code() == "Added"

    assert sorted(path.name for path in project.package.iterdir()) == [
        "__init__.py",
        "added.py",
        "codes.py",
        "handler.py",
    ]
    assert contents(project.folder / ".build", project.assembly) == built


@pytest.mark.integration
@pytest.mark.slow
def test_the_local_handler_process_is_reused_while_the_source_code_is_unchanged(project):
    starts = project.folder / "starts.log"
    project.save("codes.py", f'CODE = "Warm"\nprint("x", end="", file=open({str(starts)!r}, "a"), flush=True)\n')
    assert project.invoke() == {"batchItemFailures": []}

    def is_warm():  # the function can have several processes, and each starts once
        before = starts.read_text()
        project.invoke()
        return starts.read_text() == before

    wait_until(is_warm, what="an invocation without a start")


@pytest.mark.integration
@pytest.mark.slow
def test_deleted_source_file_can_no_longer_be_imported(project):
    (project.package / "codes.py").unlink()
    assert "No module named 'invoices.codes'" in project.invoke()["errorMessage"]


@pytest.mark.integration
@pytest.mark.slow
def test_message_is_processed_once_a_syntax_error_is_fixed(project):
    project.save("codes.py", "CODE = (\n")
    assert list(project.edits.new_lines()) == ["invoices/codes.py has a syntax error: '(' was never closed (line 1)"]
    sent = project.send()
    assert sent.returncode == 3
    assert f"Function {project.function} cannot start: SyntaxError: '(' was never closed" in sent.stderr
    assert json.loads(sent.stdout)["files"][0]["state"]["status"] == "not-seen"

    project.save("codes.py", 'CODE = "Repaired"\n')
    (line,) = project.edits.new_lines()
    assert line.startswith("Changed invoices/codes.py. The next message runs the new code")
    wait_until(lambda: "Repaired" in "".join(project.aws.lambda_logs(project.function)), what="the next attempt")


@pytest.mark.integration
@pytest.mark.slow
@pytest.mark.parametrize(
    "source, reason",
    [
        ("import PIL_of_nobody", "No module named 'PIL_of_nobody'"),
        ("import os\nos.environ['TABLE']", "KeyError: 'TABLE' (invoices/codes.py:2)"),
        ("import os\nos._exit(1)", "Runtime.ExitError"),
    ],
    ids=["import", "variable", "crash"],
)
def test_send_reports_why_the_function_cannot_start(project, source, reason):
    project.save("codes.py", source)
    sent = project.send()
    assert sent.returncode == 3
    assert f"Function {project.function} cannot start: " in sent.stderr
    assert reason in sent.stderr


@pytest.mark.integration
@pytest.mark.slow
def test_send_and_status_report_a_failing_handler_while_it_is_retried(project):
    project.save("handler.py", "def handle(message, tx):\n    return [][0]\n")
    command = [sys.executable, "-m", "claim_check_ops", "send", __file__, "--tenant=acme", "--type=Placed", "--wait"]
    variables = project.aws.process_environment()
    with subprocess.Popen(command, env=variables, stderr=subprocess.PIPE, text=True) as sending:
        try:
            assert sending.stderr.readline().endswith("attempt failed, still waiting: IndexError at handler.py:2\n")
            # `status` reads each state separately, so it can miss a row whose attempt starts or ends meanwhile.
            wait_until(
                lambda: "IndexError at handler.py:2" in run_command(project.aws, "status").stdout,
                what="the error",
                timeout=30,
            )
            assert sending.poll() is None
            project.save("handler.py", "def handle(message, tx): ...")
            assert sending.wait(120) == 0
        finally:
            sending.kill()


@pytest.mark.integration
@pytest.mark.slow
def test_hanging_initialization_is_reported_as_a_timeout(project):
    project.save("codes.py", "import threading\nthreading.Event().wait()")
    timeout = project.aws.lambda_.get_function_configuration(FunctionName=project.function)["Timeout"]
    project.aws.lambda_.update_function_configuration(FunctionName=project.function, Timeout=1)
    try:
        sent = project.send()
    finally:
        project.aws.lambda_.update_function_configuration(FunctionName=project.function, Timeout=timeout)
    assert "cannot start: Sandbox.Timedout: Task timed out after 1.00 seconds" in sent.stderr


@pytest.mark.integration
@pytest.mark.slow
def test_send_and_verify_report_invalid_function_settings(project):
    functions = project.aws.lambda_
    before = functions.get_function_configuration(FunctionName=project.function)["Environment"]["Variables"]
    invalid = before | {"CLAIM_CHECK_MAX_ATTEMPTS": "many"}
    functions.update_function_configuration(FunctionName=project.function, Environment={"Variables": invalid})
    try:
        by_variables = project.send()
        by_lookup = run_command(project.aws, "send", __file__, "--tenant", "acme", "--type", "Placed", "--wait")
        verified = run_command(project.aws, "verify", "Invoices")
    finally:
        functions.update_function_configuration(FunctionName=project.function, Environment={"Variables": before})
    for result, exit_code, beginning in [
        (by_variables, 3, f"Function {project.function} cannot start: InvalidSetting"),
        (by_lookup, 2, f"{project.function} has invalid settings"),
        (verified, 2, f"{project.function} has invalid settings"),
    ]:
        assert (result.returncode, result.stderr[: len(beginning)]) == (exit_code, beginning)
        assert "CLAIM_CHECK_MAX_ATTEMPTS" in result.stderr


@pytest.mark.integration
@pytest.mark.slow
def test_verify_reports_a_start_failure_once_with_the_account_id_redacted(project):
    project.save("codes.py", "raise RuntimeError('no access to 123456789012')")
    done = run_command(project.aws, "verify", "Invoices", "--json")
    document = json.loads(done.stdout)
    assert done.returncode == 1
    assert {check["found"] for check in document["checks"]} == {"function cannot start"}
    assert document["start_failures"] == [
        f"Function {project.function} cannot start: RuntimeError: no access to ACCOUNT (invoices/codes.py:1)"
    ]


@pytest.mark.integration
@pytest.mark.slow
@pytest.mark.parametrize(
    "name, text, needs_deployment",
    [
        ("other_stack.py", "", True),
        ("uv.lock", "", True),
        ("invoices/requirements.txt", "pillow", True),
        ("invoices/stack.py", "import aws_cdk as cdk", True),
        ("test_other.py", "", False),
        ("result.csv", "", False),
        ("invoices/.handler.py.swp", "", False),
        ("invoices/handler.py~", "", False),
    ],
)
def test_watcher_reports_which_edits_need_a_deployment(project, name, text, needs_deployment):
    (project.folder / name).write_text(text)
    advice = [f"Changed {name}. If this affects the stack or its dependencies, deploy it:", "  cdk deploy"]
    assert list(project.edits.new_lines()) == (advice if needs_deployment else [])
    assert list(project.edits.new_lines()) == []


LOGGING = """
import asyncio, logging
from aws_lambda_powertools import Logger

logger = Logger()

def handle(message, tx):
    print("printed")
    print('{"level": 3}')
    logging.debug("of the root"); asyncio.new_event_loop().close()  # which logs a line of its own
    logging.getLogger(__name__).info("of a module")
    logger.debug("of Powertools", extra={"order": 7})
    logger.warning("a warning")
    message.logger.debug("of the message", total=3)
"""


@pytest.mark.integration
@pytest.mark.slow
def test_output_shows_handler_logs_at_every_level_but_no_library_debug_logs(project):
    output = FunctionOutput(project.aws)
    list(output.new_lines())
    project.save("handler.py", LOGGING)
    assert project.send("--sensitive", "--id", "logged").returncode == 0
    shown = []
    wait_until(lambda: shown.extend(output.new_lines()) or "printed" in shown, what="the log")
    assert [line for line in shown if line.startswith(("printed", "{", "DEBUG", "INFO", "WARNING"))] == [
        "printed",
        '{"level": 3}',
        "DEBUG root: of the root",
        "INFO invoices.handler: of a module",
        "DEBUG handler:12: of Powertools  order=7",
        "WARNING handler:13: a warning",
        "DEBUG handler:14: of the message  messageId=logged  total=3",
    ]
    assert not [line for line in shown if ": debug: " in line], "those are the library's"


FAILING = """
import logging

def handle(message, tx):
    print("adding prices\\n", end="")  # in one write, so that another thread's output can't split the line
    try:
        int(message.message_id)
    except ValueError:
        logging.exception("no number")
    sum(line["price"] for line in message.json())
"""


@pytest.mark.integration
@pytest.mark.slow
def test_output_shows_each_failed_attempt_but_each_traceback_only_once(project):
    project.save("handler.py", FAILING)
    shown = []
    with command_environment(project.aws, **project.producer), followed(project.aws, shown.append):
        project.send("--timeout", "0s")
        project.send("--timeout", "0s")
        wait_until(lambda: shown.count("  KeyError: 'price'") >= 3, what="three attempts")

    assert shown.count("adding prices") == sum("HandlerFailed: builtins.KeyError" in line for line in shown) >= 3
    assert sum(line.startswith("ValueError: invalid literal") for line in shown) >= 3
    assert shown.count('  File "invoices/handler.py", line 7, in handle') == 1
    assert shown.count('    File "invoices/handler.py", line 10, in handle') == 1
    assert not [line for line in shown if line.startswith(('{"_aws', "START"))]


@pytest.mark.integration
@pytest.mark.slow
def test_output_explains_why_a_breakpoint_fails(project):
    project.save("handler.py", "def handle(message, tx):\n    breakpoint()\n")
    shown = []
    with command_environment(project.aws, **project.producer), followed(project.aws, shown.append):
        project.send("--timeout", "0s")
        wait_until(lambda: "RuntimeError: breakpoint() needs a terminal" in "".join(shown), what="the error")
        wait_until(lambda: "RuntimeError at handler.py:2" in "".join(shown), what="the line")


# --- The folder -------------------------------------------------------------------------------------------------------
# ``claim-check local up`` with a wrong folder; `tests/integration/installs` has a project that it deploys.


@pytest.mark.integration
def test_local_up_rejects_a_folder_without_cdk_json(tmp_path: Path) -> None:
    done = run_cli("local", "up", "--project", str(tmp_path), env={"COLUMNS": "200"})
    assert done.exit_code == 2
    assert "has no cdk.json" in " ".join(done.stderr.replace("│", " ").split())


# --- The template -----------------------------------------------------------------------------------------------------
# What `local up` deploys is what the user's own ``cdk diff`` compares with.


APP = """
import aws_cdk as cdk

app = cdk.App()
cdk.CfnResource(cdk.Stack(app, "Plain"), "Queue", type="AWS::SQS::Queue")
app.synth()
"""


@pytest.mark.slow
def test_local_template_is_identical_to_that_of_plain_cdk_synth(own_aws, tmp_path):
    (tmp_path / "app.py").write_text(APP, encoding="utf-8")
    (tmp_path / "cdk.json").write_text('{"app": "python app.py"}', encoding="utf-8")
    cli = CdkCli(own_aws, tmp_path)
    command = [ROOT / "node_modules" / ".bin" / "cdk", "synth", "--quiet", "--no-notices"]
    subprocess.run(command, cwd=tmp_path, env=cli.environment(), capture_output=True, check=True)
    ours, theirs = (folder / "Plain.template.json" for folder in (cli.synth(), tmp_path / "cdk.out"))
    assert json.loads(ours.read_bytes()) == json.loads(theirs.read_bytes())
