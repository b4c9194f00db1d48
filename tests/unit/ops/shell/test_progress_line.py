"""Progress never hides a line or a prompt, on the screen of a real terminal."""

import json
import shlex
import sys
import threading
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.programs import needs
from tests.support.screen import CLI, Screen
from tests.support.scripted_aws import scripted_aws
from tests.support.waiting import wait_until

pytestmark = [needs("tmux"), pytest.mark.integration]
slow = pytest.mark.slow

SEND = "send --tenant t --type Sent --bucket bucket --queue-url $AWS_ENDPOINT_URL/111122223333/queue"
MFA_PROFILE = """
[profile keys]
aws_access_key_id = test
aws_secret_access_key = test
[profile mfa]
source_profile = keys
role_arn = arn:aws:iam::111122223333:role/operator
mfa_serial = my-own-phone
"""
MFA_PROMPT = "Enter MFA code for my-own-phone:"
PROGRAM = """
import getpass
from rich.console import Console
from claim_check_ops.shell import terminal
with terminal.progress() as show:
    show("Working " + "\\u65e5\\t" * 50)
    open("continue").read()
    {}
"""


def respond(request):
    if request.service == "sqs":
        entries = json.loads(request.body)["Entries"]
        return 200, {}, json.dumps({"Successful": [{"Id": one["Id"], "MessageId": "1"} for one in entries]}).encode()
    if request.service == "s3" and request.body != b"denied":
        return 200, {"ETag": '"1"'}, b""
    return 403, {}, b"<Error><Code>AccessDenied</Code></Error>"


@pytest.fixture
def aws(monkeypatch):
    with scripted_aws(monkeypatch) as server:
        server.respond = respond
        yield server


@pytest.fixture
def screen(aws, tmp_path, monkeypatch):  # noqa: ARG001 - the terminal inherits the variables of `aws`
    monkeypatch.chdir(tmp_path)
    for name in ("first", "denied", "last"):
        Path(name).write_text(name)
    with closing(Screen(tmp_path)) as opened:
        yield opened


@pytest.fixture
def release(aws):
    """Holds every response until the test calls the returned function."""
    released = threading.Event()
    aws.respond = lambda request: released.wait() and respond(request)
    yield released.set
    released.set()


@pytest.mark.parametrize("ending", ["", "| tee log", pytest.param("--debug", marks=slow)])
def test_send_leaves_every_result_and_error_but_no_bar(screen, release, ending):
    screen.run(f"{CLI} {SEND} first denied last {ending}")
    screen.wait_for("/15 bytes")
    assert "\n" not in screen.text()
    release()
    code, lines = screen.result()
    text = "\n".join(lines)
    assert [line.split()[-1] for line in lines if "  claim  " in line] == ["first", "last"]
    assert (code, "not sent: denied" in text, "AccessDenied" in text) == (1, True, True)
    assert "/15 bytes" not in text
    assert ("debug: s3.PutObject" in text) == (ending == "--debug")


@slow
@pytest.mark.usefixtures("release")
def test_ctrl_c_leaves_only_the_unsent_files(screen):
    screen.run(f"{CLI} {SEND} first --id event-1 | tee log")
    screen.wait_for("/5 bytes")
    screen.press("C-c")
    screen.wait_for("event-1  first")
    assert screen.text().startswith("Interrupted.")


@slow
@pytest.mark.parametrize("words", ["find", "catch-up", "ingest reconcile", f"{SEND} first"], ids=lambda w: w.split()[0])
def test_the_mfa_prompt_stays_until_it_is_answered(screen, aws, monkeypatch, words):
    Path("config").write_text(MFA_PROFILE)
    monkeypatch.setenv("AWS_CONFIG_FILE", "config")
    screen.run(f"{CLI} {words} --profile mfa")
    screen.assert_stays(MFA_PROMPT)
    screen.press("123456", "Enter")
    assert b"TokenCode=123456" in wait_until(lambda: aws.requests, what="the request to STS")[0].body


@slow
@pytest.mark.parametrize("files", ["-", "first -"])
def test_the_prompt_of_a_program_that_feeds_send_stays(screen, files):
    # The pipe holds less than this output, so the prompt appears only once `send` is reading.
    screen.run(f"(head -c 2000000 /dev/zero; read -p 'Continue? ') | {CLI} {SEND} {files}")
    screen.assert_stays("Continue?")
    screen.press("yes", "Enter")
    code, lines = screen.result()
    assert (code, lines[-2], lines[-1].endswith("2.0 MB  -")) == (0, "Continue? yes", True)


def interrupt_spinner(screen, statement, *, ending=""):
    """Run a statement while a spinner with an overlong text is on the screen."""
    Path("program.py").write_text(PROGRAM.format(statement))
    screen.run(f"mkfifo continue; echo before; {shlex.quote(sys.executable)} program.py {ending}")
    screen.wait_for("Working")
    Path("continue").write_text("")


@slow
def test_a_prompt_for_a_secret_stays_even_after_the_work_has_begun(screen):
    interrupt_spinner(screen, "getpass.getpass('New code:')")
    screen.assert_stays("New code:")


@slow
@pytest.mark.parametrize("ending", ["", "| tee log"])
def test_lines_between_reports_are_all_that_remains(screen, ending):
    interrupt_spinner(screen, "for number in range(500): terminal.echo(str(number)); show('Working')", ending=ending)
    assert screen.result() == (0, ["before", *map(str, range(500))])
