"""The README's example, deployed to the emulator with the CDK CLI. It's the only deployment that `make test` makes."""

import json
import shutil
import subprocess
import sys
from decimal import Decimal
from functools import partial

from claim_check import Event, Producer
from claim_check_ops.local import CdkCli
from tests.support.deployed import run_command
from tests.support.pages import EXAMPLES
from tests.support.projects import SHARED_BUILDS
from tests.support.waiting import wait_until


def test_a_deployed_pipeline_counts_a_file_once_and_dead_letters_a_bad_one(embedded_aws, tmp_path, monkeypatch):
    aws = embedded_aws
    for name, value in aws.environment().items():
        monkeypatch.setenv(name, value)
    shutil.copytree(EXAMPLES / "readme", tmp_path, dirs_exist_ok=True)
    (tmp_path / "july.csv").write_text("amount\n2\n3\n")
    cli = CdkCli(aws, tmp_path, app="python app.py", context=SHARED_BUILDS)
    cli.bootstrap()
    cli.deploy()

    (queue,) = (url for url in aws.sqs.list_queues()["QueueUrls"] if "dead" not in url.lower())
    drain = partial(wait_until, lambda: not aws.hidden_until(queue), what="an empty queue")
    for _ in range(2):
        subprocess.run([sys.executable, "publish.py"], cwd=tmp_path, check=True)
        drain()  # a duplicate that arrives during the first attempt would wait for its lease to end
    bad = Event("SalesReported", tenant_id="acme", message_id="bad", payload=b"amount\nmany\n", content_type="text/csv")
    semicolons = b"shop;amount\na;1.250,50\nb;2.000,00\n"
    same_id = Event(
        "SalesReported", tenant_id="globex", message_id="2026-07", payload=semicolons, content_type="text/csv"
    )
    for event in (bad, same_id):
        Producer.from_stack("Sales").publish(event)
    drain()

    (table,) = (name for name in aws.dynamodb.list_tables()["TableNames"] if "Totals" in name)
    totals = {row["pk"]["S"]: Decimal(row["amount"]["N"]) for row in aws.dynamodb.scan(TableName=table)["Items"]}
    assert totals == {"acme": 5, "globex": Decimal("3250.50")}
    (bucket,) = (one["Name"] for one in aws.s3.list_buckets()["Buckets"] if one["Name"].startswith("sales-"))
    assert aws.s3.list_objects_v2(Bucket=bucket, Prefix="payloads/")["KeyCount"] == 3, "one for each event"
    listed = json.loads(run_command(aws, "dlq", "list", "--json").stdout)
    assert [(message["messageId"], message["reason"]) for message in listed["messages"]] == [("bad", "InvalidPayload")]
