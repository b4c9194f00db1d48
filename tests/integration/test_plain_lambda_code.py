"""Habits that are right in a plain Lambda function are right in a project from ``init``, on the emulator."""

import fcntl
import json
import sqlite3
from contextlib import closing

import pytest

from claim_check import Event, Producer
from claim_check_ops.shell.aws import listed
from tests.support.deployed import MAX_ATTEMPTS, deploy, run_command
from tests.support.projects import SHARED_BUILDS, synthesize_project
from tests.support.settling import settle
from tests.support.waiting import wait_until

HANDLER = """
import fcntl, os, re, signal, sqlite3, subprocess, tempfile
from pathlib import Path

from claim_check import InvalidPayload, Table

FOLDER = Path({folder!r})
DATABASE = sqlite3.connect(FOLDER / "rows.db")
DATABASE.execute("CREATE TABLE IF NOT EXISTS lines (text)")
LINES = []


def handle(message, tx):
    if message.event_type == "Hang":
        hang(message.message_id)
    signal.signal(signal.SIGALRM, signal.default_int_handler)
    os.chdir(tempfile.mkdtemp(dir=FOLDER))
    message.download(FOLDER / "input")
    subprocess.run(f"sleep 0.1; cp {{FOLDER}}/input output", shell=True, check=True)
    LINES.clear()
    LINES.extend(Path("output").read_text().split())
    with DATABASE:
        DATABASE.executemany("INSERT INTO lines VALUES (?)", [[line] for line in LINES])
        if "bad" in LINES:
            raise InvalidPayload("a bad file")
    tx.put(Table(os.environ["INVOICES_TABLE"], partition_key="pk"), {{"pk": message.tenant_id, "text": LINES[0]}})


def hang(how):
    lock = open(FOLDER / "lock", "w")
    fcntl.flock(lock, fcntl.LOCK_EX)
    os.rename(lock.name, FOLDER / how)
    if how == "subprocess":
        subprocess.run(["sleep", "600"], stdout=lock)
    re.match("(a+)+$", "a" * 99 + "b")
"""


@pytest.fixture(scope="module", autouse=True)
def folder(embedded_aws, tmp_path_factory):
    """Deploy the project, and return the folder that its handler uses in place of ``/tmp``."""
    folder = tmp_path_factory.mktemp("plain")
    project = folder / "project"
    run_command(embedded_aws, "init", str(project)).check_returncode()
    (project / "invoices" / "handler.py").write_text(HANDLER.format(folder=str(folder)))
    deploy(embedded_aws, synthesize_project(project, folder / "assembly", SHARED_BUILDS))
    return folder


@pytest.fixture
def producer(embedded_aws, monkeypatch):
    for name, value in embedded_aws.environment().items():
        monkeypatch.setenv(name, value)
    return Producer.from_stack("Invoices")


def queue_of(aws):
    (queue,) = (url for url in aws.sqs.list_queues()["QueueUrls"] if "dead" not in url.lower())
    return queue


def test_30_messages_sent_together_each_have_the_process_and_its_files(embedded_aws, folder, producer):
    aws = embedded_aws
    good = [f"tenant-{number:02}" for number in range(29)]
    tenants = [*good[:15], "bad", *good[15:]]
    producer.publish_batch([Event("File", tenant_id=name, message_id="1", payload=name.encode()) for name in tenants])
    settle(aws)
    (table,) = (name for name in aws.dynamodb.list_tables()["TableNames"] if "Inbox" not in name)
    rows = {row["pk"]["S"]: row["text"]["S"] for row in aws.dynamodb.scan(TableName=table)["Items"]}
    assert rows == {name: name for name in good}
    with closing(sqlite3.connect(folder / "rows.db")) as database:
        assert sorted(text for (text,) in database.execute("SELECT text FROM lines")) == good


@pytest.mark.parametrize("how", ["subprocess", "regex"])
def test_the_timeout_ends_a_handler_that_hangs_and_its_message_is_dead_lettered(embedded_aws, folder, producer, how):
    aws = embedded_aws
    functions = listed(aws.lambda_, "list_functions", "Functions")
    (function,) = (one for one in functions if one["Handler"] == "claim_check.handlers.consumer")
    variables = function["Environment"]["Variables"] | {MAX_ATTEMPTS: "1", "CLAIM_CHECK_RETRY_FOR_SECONDS": "0"}
    aws.lambda_.update_function_configuration(
        FunctionName=function["FunctionName"], Timeout=8, Environment={"Variables": variables}
    )
    # The regex may begin before the consumer has shortened the visibility timeout, and blocks all threads.
    aws.sqs.set_queue_attributes(QueueUrl=queue_of(aws), Attributes={"VisibilityTimeout": "15"})
    producer.publish(Event("Hang", tenant_id="acme", message_id=how, payload=b"x"))
    wait_until((folder / how).exists, what="the hang")
    wait_until(lambda: is_unlocked(folder / how), what="the end of the function and its subprocess")
    settle(aws)
    dead = json.loads(run_command(aws, "dlq", "list", "--json").stdout)["messages"]
    assert how in [message["messageId"] for message in dead]


def is_unlocked(path):
    with path.open() as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
    return True
