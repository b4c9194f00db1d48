"""``claim-check webhooks add`` on the emulator."""

import uuid

import pytest

from claim_check.settings import WebhookSettings
from claim_check.webhooks.table import DynamoDbEndpoints
from tests.support.deployed import run_command
from tests.support.shared_pipelines import SharedPipelines

pytestmark = pytest.mark.slow


@pytest.fixture
def add(embedded_aws):
    """A function that runs the command, and returns its exit code and the event types of each endpoint."""
    name = uuid.uuid4().hex
    embedded_aws.dynamodb.create_table(
        TableName=name,
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": "sk", "KeyType": "RANGE"}],
        AttributeDefinitions=[{"AttributeName": key, "AttributeType": "S"} for key in ("pk", "sk")],
    )
    embedded_aws.session.client("secretsmanager").create_secret(Name=name, SecretString="x" * 64)
    variables = SharedPipelines(embedded_aws, None).variables("orders")
    variables |= WebhookSettings.to_environment(table=name, secret=name)

    def run(host, *options):
        done = run_command(embedded_aws, "webhooks", "add", "acme", f"https://{host}/hooks", *options, **variables)
        return done.returncode, [one.event_types for one in DynamoDbEndpoints(embedded_aws.dynamodb, name).of("acme")]

    return run


def test_an_endpoint_keeps_its_event_types_until_others_are_named(add):
    assert add("shop.example", "--type", "Paid") == (0, [("Paid",)])
    assert add("shop.example") == (0, [("Paid",)])
    assert add("shop.example", "--type", "Sent") == (0, [("Sent",)])
    assert add("shop.example", "--type", "*") == (0, [()])


def test_only_a_host_that_would_turn_into_another_domain_needs_its_ascii_form(add):
    assert add("straße.example") == (2, [])
    assert add("xn--strae-oqa.example") == (0, [()])
    assert add("Müller.example") == (0, [(), ()])
