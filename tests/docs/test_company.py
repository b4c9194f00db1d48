"""The company example has no cdk-nag findings, and processes a file using existing resources."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from claim_check import Event
from claim_check.aws.session import Clients
from claim_check.aws.wiring import producer
from claim_check.runtime import Runtime
from claim_check.settings import PRODUCER_OUTPUT, ProducerSettings
from claim_check_ops.local import EmbeddedAws
from claim_check_ops.local.embedded_aws import ACCOUNT_ID, REGION
from demo.waiting import wait_until
from tests.support.deployed import deploy
from tests.support.pages import EXAMPLES, run_app
from tests.support.templates import findings

pytestmark = pytest.mark.integration

AGENT = b"PK\5\6" + bytes(18)
"""An empty archive."""


def test_the_example_stack_for_preexisting_aws_resources_deploys_and_processes_a_file(
    embedded_aws: EmbeddedAws, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CDK_DEFAULT_ACCOUNT", ACCOUNT_ID)
    monkeypatch.setenv("CDK_DEFAULT_REGION", REGION)
    names = run_app(EXAMPLES / "company" / "app.py", tmp_path)
    assert findings(names["stack"]) == []
    (template,) = tmp_path.glob("*.template.json")
    # W3005: the CDK lets a function wait for its role and the role's policy; the first is implied by the reference.
    program = "import gc; gc.disable(); from cfnlint.runner import main; main()"
    lint = ["-c", program, "--template", str(template), "--ignore-checks", "W3005"]
    linted = subprocess.run([sys.executable, *lint], capture_output=True, check=False, text=True)
    assert linted.stdout == ""

    for name in ("invoices", "invoices-dlq"):
        embedded_aws.sqs.create_queue(QueueName=name, Attributes={"VisibilityTimeout": "1080"})
    embedded_aws.s3.create_bucket(Bucket="company-files")
    embedded_aws.dynamodb.create_table(
        TableName="invoices",
        AttributeDefinitions=[{"AttributeName": "pk", "AttributeType": "S"}],
        KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
        BillingMode="PAY_PER_REQUEST",
    )
    embedded_aws.lambda_.publish_layer_version(LayerName="agent", Content={"ZipFile": AGENT})
    (stack,) = deploy(embedded_aws, tmp_path).values()
    (environment,) = (value for name, value in stack.outputs.items() if PRODUCER_OUTPUT in name)
    settings = ProducerSettings.from_environment(json.loads(environment))
    event = Event(
        tenant_id="acme",
        event_type="Invoice",
        message_id="1",
        payload=b"id\n" + b"a\n" * 100_000,
        content_type="text/csv",
    )
    producer(settings, clients=Clients(embedded_aws.session), runtime=Runtime()).publish(event)
    rows = wait_until(lambda: embedded_aws.dynamodb.scan(TableName="invoices")["Items"], what="the row")
    assert [row["rows"] for row in rows] == [{"N": "100000"}]
