"""On the emulator, one FIFO topic feeds an ordered consumer and an unordered one, and both can dead-letter."""

import json
import shutil
import textwrap

import pytest

from claim_check import Event, Producer
from claim_check_ops.cli.init import PROJECT
from claim_check_ops.local import EmbeddedAws
from demo.waiting import wait_until
from tests.support.deployed import command_environment, deploy, run_command
from tests.support.projects import SHARED_BUILDS, synthesize_project
from tests.support.settling import settle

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

        def group_of_dead_letter(pipeline):
            (url,) = (url for url in aws.sqs.list_queues()["QueueUrls"] if f"{pipeline}QueueDeadLetter" in url)
            (message,) = aws.sqs.receive_message(QueueUrl=url, AttributeNames=["All"])["Messages"]
            return message["Attributes"].get("MessageGroupId")

        with command_environment(aws):
            producer = Producer.from_stack("Invoices", topic="Bookings")
            producer.publish(events[0])
            producer.publish_batch(events[1:])
        wait_until(lambda: sum(map(len, booked().values())) >= 10, what="five bookings in each consumer")
        settle(aws)

        assert booked()["ledger"] == [0, 1, 2, 4, 5]
        assert sorted(booked()["invoices"]) == [0, 1, 2, 4, 5]
        assert dead_letters("ledger") == dead_letters("invoices") == ["b-3"]
        assert group_of_dead_letter("Ledger") == "acme#cash"
        assert group_of_dead_letter("Pipeline") is None
