"""The upload API's request counter, on the emulator."""

import json
import uuid
from dataclasses import replace

import pytest

from claim_check.aws.session import Clients
from claim_check.settings import UploadSettings
from claim_check.testing.clock import ManualClock
from claim_check.uploads import wiring
from claim_check.uploads.api import GRANT_ROUTE
from claim_check.uploads.quota import HOUR_SECONDS, hourly_quota
from tests.support.upload_world import declaration


@pytest.fixture
def table(clients: Clients) -> str:
    table = f"inbox-{uuid.uuid4()}"
    clients.dynamodb.create_table(
        TableName=table,
        KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "pk", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )
    return table


@pytest.mark.integration
def test_the_quota_is_per_tenant_and_resets_every_hour(clients: Clients, table: str) -> None:
    clock = ManualClock()
    take = hourly_quota(clients.dynamodb, table, 2, now=clock.now)
    assert [take("t-1"), take("t-1"), take("t-1"), take("t-2")] == [True, True, False, True]
    clock.advance(HOUR_SECONDS)
    assert take("t-1")
    take = hourly_quota(clients.dynamodb, table, 1, now=clock.now)
    assert [take("t-3"), take("t-3")] == [True, False]
    assert clients.dynamodb.get_item(TableName=table, Key={"pk": {"S": f"@uploads#t-3#{int(clock.now()) // 3600}"}})[
        "Item"
    ]


@pytest.mark.integration
def test_apis_that_share_a_table_count_separately(clients: Clients, table: str) -> None:
    bucket = f"payloads-{uuid.uuid4()}"
    clients.s3.create_bucket(Bucket=bucket)
    shared = UploadSettings(
        bucket=bucket, queue_url="unused", before_send_seconds=3600, upload_quota=1, upload_quota_table=table
    )
    runtime = ManualClock().runtime()
    request = {"routeKey": GRANT_ROUTE, "body": json.dumps(declaration())}
    for name in ("", "Partners"):
        api = wiring.upload_api(replace(shared, upload_quota_name=name), clients=clients, runtime=runtime)
        assert [api.handle(request)["statusCode"] for _ in range(2)] == [201, 429]
