"""The emulator finds the same protocol for a service as botocore does."""

from types import SimpleNamespace

import pytest
from botocore.loaders import Loader

from claim_check_ops.local.inside.answers import read_only_protocols


@pytest.fixture
def responses():
    module = SimpleNamespace(_BOTOCORE_NAME={"monitoring": "cloudwatch"}, _service_model=lambda name: f"all of {name}")
    read_only_protocols(module)
    return module


@pytest.mark.parametrize(
    "service,name", [("sqs", "sqs"), ("s3", "s3"), ("lambda", "lambda"), ("monitoring", "cloudwatch")]
)
def test_service_metadata_matches_botocore(responses, service, name):
    assert responses._service_model(service).metadata == Loader().load_service_model(name, "service-2")["metadata"]


def test_unknown_service_falls_back_to_the_original_model_loader(responses):
    assert responses._service_model("sqz") == "all of sqz"
