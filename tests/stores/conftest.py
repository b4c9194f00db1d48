"""Fixtures that run the same tests against the in-memory fakes, and the DynamoDB and PostgreSQL adapters."""

from collections.abc import Iterator
from typing import Any

import boto3
import pytest

from claim_check.aws.session import Clients
from claim_check_ops.local import EmbeddedAws
from tests.support.tables import REGION

ITEMS = ["fake", pytest.param("real", marks=pytest.mark.integration, id="dynamodb")]
"""The names of the fixtures whose stores keep their rows as DynamoDB items."""


@pytest.fixture(scope="session")
def kept_emulator() -> Iterator[EmbeddedAws]:
    with EmbeddedAws() as aws:
        yield aws


@pytest.fixture(scope="module")
def embedded_aws(kept_emulator: EmbeddedAws) -> Iterator[EmbeddedAws]:
    """An empty emulator for each module. Starting a new one would take longer than most of these modules' tests."""
    yield kept_emulator
    kept_emulator.reset()


@pytest.fixture(scope="module")
def clients(embedded_aws: EmbeddedAws) -> Clients:
    """The library's own clients, which find the emulator through environment variables."""
    with pytest.MonkeyPatch.context() as patch:
        for name, value in embedded_aws.environment().items():
            patch.setenv(name, value)
        found = Clients(boto3.Session(region_name=REGION))
        made = (found.s3, found.sqs, found.sqs_polling, found.dynamodb, found.client("sns"), found.client("events"))
    assert all(client.meta.endpoint_url == embedded_aws.endpoint_url for client in made)
    return found


@pytest.fixture(scope="module", params=[*ITEMS, pytest.param("postgres", marks=pytest.mark.integration)])
def case(request: pytest.FixtureRequest) -> Any:
    """Each store of inbox or outbox rows in turn."""
    return request.getfixturevalue(request.param)


@pytest.fixture(scope="module", params=ITEMS)
def items(request: pytest.FixtureRequest) -> Any:
    return request.getfixturevalue(request.param)
