"""The recipes in the guide to S3 events: sharing a topic, and rebuilding a table."""

import json
import os
import subprocess
import sys

import aws_cdk as cdk

from claim_check.ingest.notifications import parse
from claim_check_cdk import DomainTable, LedgerTable, S3Ingest
from tests.support.deployed import deploy, run_command
from tests.support.pages import EXAMPLES, template_of
from tests.support.waiting import wait_until

LOCAL = {"claim-check:local": "true"}
COUNTING_HANDLERS = """
import os

from claim_check import Table

TABLE = Table(os.environ["TABLE"], partition_key="key")

def add(change, stream, tx):
    tx.update(TABLE, {"key": change.key.text}, "ADD cents :cents", values={":cents": int(stream.read()) * FACTOR})

def remove(change, tx):
    tx.delete(TABLE, {"key": change.key.text})
"""
PUBLISH_IN_MOTO = """
import json, sys
import boto3, moto

attributes, records = json.load(sys.stdin)
with moto.mock_aws():
    session = boto3.Session(region_name="us-east-1")
    topic = session.resource("sns").create_topic(Name="events")
    queue = session.resource("sqs").create_queue(QueueName="ingest")
    subscription = topic.subscribe(Protocol="sqs", Endpoint=queue.attributes["QueueArn"])
    for name, value in attributes.items():
        subscription.set_attributes(AttributeName=name, AttributeValue=value)
    for record in records:
        topic.publish(Message=json.dumps({"Records": [record]}))
    print(json.dumps([message.body for message in queue.receive_messages(MaxNumberOfMessages=10)]))
"""


def test_the_filter_policy_delivers_only_the_ingests_bucket_and_prefix(tmp_path):
    """The emulator's filters don't look inside lists. Importing moto in this process would affect other tests."""
    resources = template_of(EXAMPLES / "ingest" / "shared_topic.py", tmp_path)["Resources"].values()
    subscriptions = [resource["Properties"] for resource in resources if resource["Type"] == "AWS::SNS::Subscription"]
    (subscription,) = (one for one in subscriptions if one["Protocol"] == "sqs")
    attributes = {
        "FilterPolicyScope": subscription["FilterPolicyScope"],
        "FilterPolicy": json.dumps(subscription["FilterPolicy"]),
    }
    records = [
        {"eventName": "ObjectCreated:Put", "s3": {"bucket": {"name": bucket}, "object": {"key": encoded_key}}}
        for bucket, encoded_key in [
            ("other-reports", "daily+reports/region%3Deu/a.csv"),
            ("shared-reports", "daily+reports/region%3Dus/b.csv"),
            ("shared-reports", "daily%2Breports/region%3Deu/c.csv"),
            ("shared-reports", "daily+reports/region%3Deu/d.csv"),
        ]
    ]
    printed = subprocess.check_output(
        [sys.executable, "-c", PUBLISH_IN_MOTO],
        input=json.dumps([attributes, records]).encode(),
        env=os.environ | {"AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "true"},
    )
    keys = [event.key.text for body in json.loads(printed) for event in parse(body)]
    assert keys == ["daily reports/region=eu/d.csv"]


def start_over(stack):
    table = DomainTable(stack, "Rows2", partition_key="key").table  # empty, or your counters would double
    ledger = LedgerTable(stack, "Ledger2")  # pass it to the ingest as ledger=ledger
    return table, ledger


def deploy_counter(aws, folder, *, factor, is_rebuilt=False):
    package = folder / "counting"
    package.mkdir(parents=True)
    (package / "__init__.py").write_text(COUNTING_HANDLERS.replace("FACTOR", str(factor)))
    app = cdk.App(context=LOCAL, outdir=str(folder / "out"))
    stack = cdk.Stack(app, "Counter")
    table = DomainTable(stack, "Rows", partition_key="key").table
    ledger = None
    if is_rebuilt:
        table, ledger = start_over(stack)
    ingest = S3Ingest(
        stack,
        "Amounts",
        apply_put="counting:add",
        apply_delete="counting:remove",
        handler_package=package,
        handler_environment={"TABLE": table.table_name},
        bucket_name="amounts",
        ledger=ledger,
    )
    ingest.grant_handler_table(table, ["update", "delete"])
    cdk.CfnOutput(stack, "Table", value=table.table_name)
    app.synth()
    return deploy(aws, folder / "out")["Counter"].outputs["Table"]


def test_a_new_ledger_rebuilds_an_empty_table_and_counts_each_object_once(embedded_aws, tmp_path):
    aws = embedded_aws

    def wait_for(table, expected):
        def rows():
            return {item["key"]["S"]: int(item["cents"]["N"]) for item in aws.dynamodb.scan(TableName=table)["Items"]}

        wait_until(lambda: rows() == expected, what=f"the rows {expected}")

    def differences(*arguments):
        done = run_command(aws, "ingest", "reconcile", "--ingest", "Amounts", "--grace", "0", "--json", *arguments)
        assert done.returncode == 0, done.stderr
        return sum(json.loads(done.stdout)[kind] for kind in ("new", "changed", "gone"))

    old_table = deploy_counter(aws, tmp_path / "bug", factor=10)
    for key in ("kept", "overwritten", "deleted"):
        aws.s3.put_object(Bucket="amounts", Key=key, Body=b"1")
    wait_for(old_table, {"kept": 10, "overwritten": 10, "deleted": 10})

    deploy_counter(aws, tmp_path / "fixed", factor=100)
    assert differences() == 0, "the old ledger has nothing to repeat"

    new_table = deploy_counter(aws, tmp_path / "rebuilt", factor=100, is_rebuilt=True)
    aws.s3.put_object(Bucket="amounts", Key="overwritten", Body=b"2")
    aws.s3.put_object(Bucket="amounts", Key="added", Body=b"3")
    aws.s3.delete_object(Bucket="amounts", Key="deleted")
    assert differences("--queue", "--restart") > 0
    wait_for(new_table, {"kept": 100, "overwritten": 200, "added": 300})
    assert differences() == 0
    wait_for(old_table, {"kept": 10, "overwritten": 10, "deleted": 10})
