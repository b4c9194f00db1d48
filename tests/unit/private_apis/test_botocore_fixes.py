"""A response that cannot be parsed is an outage, in each protocol, and never an empty result."""

import pytest
from botocore.exceptions import ClientError

from claim_check.aws.failures import kind_of
from claim_check.aws.session import shared
from claim_check.messages.payload_kinds import UnverifiedClaim
from claim_check.private_apis.botocore_fixes import UnreadableResponse
from claim_check_ops.operations.dlq.role import ConsumerRole
from tests.support.scripted_aws import scripted_aws

PAGE = b"<!DOCTYPE html>\n<html><body>Blocked<br></body></html>"
WELL_FORMED_PAGE = b'<?xml version="1.0"?>\n<html><body>Blocked</body></html>'

CALLS = {
    "cloudformation": lambda client: client.describe_stacks(),
    "cloudwatch": lambda client: client.describe_alarms(),
    "dynamodb": lambda client: client.put_item(TableName="inbox", Item={}),
    "iam": lambda client: client.list_roles(),
    "lambda": lambda client: client.list_functions(),
    "s3": lambda client: client.list_objects_v2(Bucket="payloads"),
    "sqs": lambda client: client.receive_message(QueueUrl="q"),
}


@pytest.fixture(scope="module")
def aws():
    with pytest.MonkeyPatch.context() as monkeypatch, scripted_aws(monkeypatch) as server:
        yield server


@pytest.mark.partly_slow(keep_every=11)
@pytest.mark.parametrize("service", CALLS)
@pytest.mark.parametrize("body", [PAGE, WELL_FORMED_PAGE, b"Blocked", b"\xff\xfe", b'{"Messages": [', b"[1]"])
@pytest.mark.parametrize("status", [200, 403, 502])
def test_an_unparsable_response_raises_a_botocore_error(aws, service, body, status):
    aws.respond = lambda _: (status, {}, body)
    with pytest.raises((UnreadableResponse, ClientError)) as raised:
        CALLS[service](shared().client(service))
    if status != 403:
        assert kind_of(raised.value) == "transient"


def test_an_s3_object_that_is_an_html_page_is_read_normally(aws):
    aws.respond = lambda _: (200, {}, PAGE)
    assert shared().s3.get_object(Bucket="payloads", Key="key")["Body"].read() == PAGE


@pytest.mark.parametrize("body", [b"", b"{}", b'{"NewField": 1}'])
def test_a_valid_empty_response_is_not_an_error(aws, body):
    aws.respond = lambda _: (200, {}, body)
    assert shared().sqs.receive_message(QueueUrl="q").keys() == {"ResponseMetadata"}


@pytest.mark.parametrize("status", [200, 403])
def test_an_html_response_from_iam_leaves_the_consumers_permissions_unknown(aws, status):
    aws.respond = lambda _: (status, {}, PAGE)
    role = ConsumerRole("arn:aws:iam::111122223333:role/consumer")
    assert role.may_read(UnverifiedClaim(bucket="payloads", key="key", content_type=None, content_length=None)) is None
    assert "iam:SimulatePrincipalPolicy failed with UnreadableResponse" in str(role)
