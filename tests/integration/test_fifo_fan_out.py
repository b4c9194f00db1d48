"""On the emulator, one FIFO topic feeds an ordered consumer and an unordered one, and both can dead-letter.

The ordered one keeps its dead letters for 30 days, so it has an archive.
"""

import json
import shutil
import textwrap

import pytest

from claim_check import Event, Producer
from claim_check.settings import DeadLetterSettings
from claim_check_ops.cli.init import PROJECT
from claim_check_ops.local import EmbeddedAws
from tests.support.deployed import command_environment, deploy, run_command
from tests.support.projects import SHARED_BUILDS, synthesize_project
from tests.support.settling import settle
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration

SUBSCRIBERS = """
from aws_cdk import aws_sns as sns
from claim_check_cdk import FifoOptions

ledger = ClaimCheckPipeline(
    self,
    "Ledger",
    consumer_name="ledger",
    handler="invoices.handler:handle",
    handler_package=Path(__file__).parent / "invoices",
    handler_environment={"INVOICES_TABLE": table.table_name},
    fifo=FifoOptions(on_poison="dead-letter"),
    event_types=["Booked"],
    dead_letter_retention=cdk.Duration.days(30),
    access_logs_bucket=self.node.find_child("AccessLogs").bucket,
    bucket=pipeline.bucket,
    alarm_topic=alarm_topic,
)
topic = sns.Topic(self, "Bookings", fifo=True)
for subscriber in (pipeline, ledger):
    subscriber.subscribe(topic)
    subscriber.grant_handler_table(table, ["update"])
"""

HANDLER = """
import os
from claim_check import PermanentError, Table

def handle(message, tx):
    number = message.json()["number"]
    if number == 3:
        raise PermanentError("unreadable")
    table = Table(os.environ["INVOICES_TABLE"], partition_key="pk")
    append = "SET numbers = list_append(if_not_exists(numbers, :none), :new)"
    tx.update(table, {"pk": os.environ["CLAIM_CHECK_CONSUMER"]}, append, values={":none": [], ":new": [number]})
"""


def archive_everything(aws):
    """Run the only monitor, with a setting that archives dead letters after a second."""
    (monitor,) = (one for one in aws.lambda_.list_functions()["Functions"] if one["Handler"].endswith("dead_letters"))
    variables = monitor["Environment"]["Variables"] | {DeadLetterSettings.variable("archive_after_seconds"): "1"}
    aws.lambda_.update_function_configuration(
        FunctionName=monitor["FunctionName"], Environment={"Variables": variables}
    )
    answer = aws.lambda_.invoke(FunctionName=monitor["FunctionName"], Payload=b"{}")
    assert not answer.get("FunctionError"), answer["Payload"].read()


def test_an_ordered_consumer_works_beside_an_unordered_one(tmp_path):
    project = tmp_path / "project"
    shutil.copytree(PROJECT, project)
    with (project / "invoices_stack.py").open("a") as stack:
        stack.write(textwrap.indent(SUBSCRIBERS, " " * 8))
    (project / "invoices" / "handler.py").write_text(HANDLER)
    assembly = synthesize_project(project, tmp_path / "out", SHARED_BUILDS)
    events = [
        Event.json({"number": number}, event_type="Booked", tenant_id="acme", message_id=f"b-{number}", group_id="cash")
        for number in range(6)
    ]

    with EmbeddedAws() as aws:
        table = deploy(aws, assembly)["Invoices"].outputs["TableName"]

        def booked():
            items = aws.dynamodb.scan(TableName=table)["Items"]
            return {item["pk"]["S"]: [int(one["N"]) for one in item["numbers"]["L"]] for item in items}

        def dead_letters(consumer):
            listed = run_command(aws, "dlq", "list", "--consumer", consumer, "--json")
            assert listed.returncode == 0, listed.stderr
            return [one["messageId"] for one in json.loads(listed.stdout)["messages"]]

        def groups_in_dlq(pipeline):
            (url,) = (url for url in aws.sqs.list_queues()["QueueUrls"] if f"{pipeline}QueueDeadLetter" in url)
            received = aws.sqs.receive_message(QueueUrl=url, AttributeNames=["All"], VisibilityTimeout=0)
            return [message["Attributes"].get("MessageGroupId") for message in received.get("Messages", [])]

        with command_environment(aws):
            producer = Producer.from_stack("Invoices", topic="Bookings")
            producer.publish(events[0])
            producer.publish_batch(events[1:])
        wait_until(lambda: sum(map(len, booked().values())) >= 10, what="five bookings in each consumer")
        settle(aws)

        assert booked()["ledger"] == [0, 1, 2, 4, 5]
        assert sorted(booked()["invoices"]) == [0, 1, 2, 4, 5]
        assert dead_letters("ledger") == dead_letters("invoices") == ["b-3"]
        assert groups_in_dlq("Ledger") == ["acme#cash"]
        assert groups_in_dlq("Pipeline") == [None]

        wait_until(lambda: archive_everything(aws) or not groups_in_dlq("Ledger"), what="an empty DLQ")
        assert dead_letters("ledger") == ["b-3"]
