"""What the library changes in botocore."""

import json

import pytest
from botocore.exceptions import ClientError, UnknownServiceError
from botocore.loaders import Loader

from claim_check.aws.failures import kind_of
from claim_check.aws.session import Clients, shared
from claim_check.messages.payload_kinds import UnverifiedClaim
from claim_check.private_apis.botocore_fixes import ServiceModels, UnreadableResponse
from claim_check_ops.operations.dlq.role import ConsumerRole
from tests.support.scripted_aws import scripted_aws

# --- Responses --------------------------------------------------------------------------------------------------------
# A response that cannot be parsed is an outage, in each protocol, and never an empty result.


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


# --- Service models ---------------------------------------------------------------------------------------------------
# Clients are created from the same descriptions as botocore's, without a scan of all services.


@pytest.fixture(autouse=True)
def _region(monkeypatch):
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-east-1")


@pytest.mark.parametrize("kind", ["service-2", "endpoint-rule-set-1", "paginators-1"])
def test_the_service_model_is_the_same_as_botocores(kind):
    stock = Loader()
    assert ServiceModels(stock.search_paths).load_service_model("s3", kind) == stock.load_service_model("s3", kind)


def test_a_client_is_created_without_listing_all_services(monkeypatch):
    monkeypatch.setattr(Loader, "list_available_services", lambda *_: pytest.fail("all services were listed"))
    assert Clients().sqs.meta.service_model.service_name == "sqs"


def test_an_unknown_service_raises_botocores_usual_error():
    with pytest.raises(UnknownServiceError, match=r"Valid service names are: .*\bsqs\b"):
        Clients().client("sqz")


def test_the_boto3_session_still_has_all_services_and_resources():
    session = Clients().session
    assert {"s3", "sqs", "kinesis"} <= set(session.get_available_services())
    assert session.resource("dynamodb").Table("orders").name == "orders"


def test_a_model_in_aws_data_path_takes_precedence(tmp_path, monkeypatch):
    model = Loader().load_service_model("sqs", "service-2")
    folder = tmp_path / "sqs" / model["metadata"]["apiVersion"]
    folder.mkdir(parents=True)
    (folder / "service-2.json").write_text(json.dumps(model | {"documentation": "changed"}))
    monkeypatch.setenv("AWS_DATA_PATH", str(tmp_path))
    assert Clients().sqs.meta.service_model.documentation == "changed"
