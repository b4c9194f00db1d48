"""A new project gets a second consumer, and the errors' advice is enough to reach both, with IAM enforced."""

import json
import re
import shlex
import shutil
import textwrap

import pytest

from claim_check import Event, InvalidSetting, Producer
from claim_check_ops.cli.init import PROJECT
from claim_check_ops.local import EmbeddedAws
from tests.support.deployed import command_environment, deploy, run_command
from tests.support.programs import needs
from tests.support.projects import SHARED_BUILDS, synthesize_project
from tests.support.settling import settle
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.integration, needs("openssl")]

SECOND_CONSUMER = """
from aws_cdk import aws_iam as iam, aws_sns as sns

totals = DomainTable(self, "Totals").table
audit = ClaimCheckPipeline(
    self,
    "Audit",
    handler="invoices.audit:handle",
    handler_package=Path(__file__).parent / "invoices",
    handler_environment={"INVOICES_TABLE": totals.table_name},
    ARGUMENTS
)
topic = sns.Topic(self, "Uploads")
for subscriber, rows in [(pipeline, table), (audit, totals)]:
    subscriber.subscribe(topic)
    subscriber.grant_handler_table(rows, ["update"])

sender = iam.Role(self, "Sender", role_name="sender", assumed_by=iam.AccountRootPrincipal())
pipeline.grant_publish(sender, topic=topic)
lookups = ["cloudformation:DescribeStacks", "cloudformation:ListStacks"]
sender.add_to_policy(iam.PolicyStatement(actions=lookups, resources=["*"]))
"""

COUNTING_HANDLER = """
import os
from claim_check import Table

def handle(message, tx):
    table = Table(os.environ["INVOICES_TABLE"], partition_key="pk")
    tx.update(table, {"pk": message.message_id}, "ADD applied :rows", values={":rows": len(message.rows())})
"""


def synthesize(project, arguments=""):
    shutil.copytree(PROJECT, project)
    with (project / "invoices_stack.py").open("a") as stack:
        stack.write(textwrap.indent(SECOND_CONSUMER.replace("ARGUMENTS", arguments), " " * 8))
    for name in ("handler.py", "audit.py"):
        (project / "invoices" / name).write_text(COUNTING_HANDLER)
    return synthesize_project(project, project.with_suffix(".out"), SHARED_BUILDS)


def first_fix(error, pattern):
    """Return the code in an error's first sentence of advice."""
    return re.search(rf"Fix: [^.]*?pass ({pattern})", " ".join(str(error).split()))[1]


def applied(aws):
    """How many rows of each event each consumer has counted."""
    tables = [name for name in aws.dynamodb.list_tables()["TableNames"] if "Inbox" not in name]
    scans = (aws.dynamodb.scan(TableName=name)["Items"] for name in tables)
    return [{item["pk"]["S"]: int(item["applied"]["N"]) for item in items} for items in scans]


def test_following_the_errors_applies_each_event_once_in_each_consumer(tmp_path):
    with pytest.raises(RuntimeError, match="claim-check:topic-bucket") as different_buckets:
        synthesize(tmp_path / "first_try")
    argument = first_fix(different_buckets.value, r"bucket=\S+").replace("first_pipeline", "pipeline")
    assembly = synthesize(tmp_path / "second_try", argument)
    file = tmp_path / "july.csv"
    file.write_text("invoice,amount\n" + "A-1,5\n" * 1000)

    with EmbeddedAws(enforce_iam=True) as aws:
        deploy(aws, assembly)
        session = aws.session_as("sender")
        credentials = session.get_credentials()
        sender = {
            "AWS_ACCESS_KEY_ID": credentials.access_key,
            "AWS_SECRET_ACCESS_KEY": credentials.secret_key,
            "AWS_SESSION_TOKEN": credentials.token,
        }

        send = ["send", str(file), "--tenant", "acme", "--type", "InvoicesUploaded", "--id", "from-shell"]
        option = shlex.split(first_fix(run_command(aws, *send).stderr, r"--topic \w+"))
        for _ in range(2):
            sent = run_command(aws, *send, *option, **sender)
            assert sent.returncode == 0, sent.stderr

        with command_environment(aws):
            with pytest.raises(InvalidSetting) as several_pipelines:
                Producer.from_stack("Invoices", boto3_session=session)
            name, value = first_fix(several_pipelines.value, r'\w+="\w+"').split("=")
            producer = Producer.from_stack("Invoices", boto3_session=session, **{name: json.loads(value)})
            for _ in range(2):
                producer.publish(Event("InvoicesUploaded", tenant_id="acme", message_id="from-script", payload=file))

        wait_until(lambda: list(map(len, applied(aws))) == [2, 2], what="both events in both tables")
        settle(aws)
        assert applied(aws) == [{"from-shell": 1000, "from-script": 1000}] * 2
