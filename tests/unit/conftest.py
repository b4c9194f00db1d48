"""The default fakes for the consumer's unit tests. A test file can override `world`."""

import pytest

from tests.support.harness import Fakes


@pytest.fixture
def world() -> Fakes:
    return Fakes()


@pytest.fixture
def fifo() -> Fakes:
    return Fakes(fifo=True)
