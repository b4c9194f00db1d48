"""Real Extended Clients and our library, on one emulator."""

import pytest

from claim_check_ops.local import EmbeddedAws
from tests.support.extended_clients import Pipeline


@pytest.fixture
def pipeline(embedded_aws: EmbeddedAws) -> Pipeline:
    """A pipeline of its own for each test."""
    return Pipeline(embedded_aws)


@pytest.fixture
def fifo(embedded_aws: EmbeddedAws) -> Pipeline:
    return Pipeline(embedded_aws, fifo=True)
