"""Clients are created from the same descriptions as botocore's, without a scan of all services."""

import json

import pytest
from botocore.exceptions import UnknownServiceError
from botocore.loaders import Loader

from claim_check.aws.service_models import ServiceModels
from claim_check.aws.session import Clients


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
