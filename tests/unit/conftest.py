"""The default fakes for the consumer's unit tests. A test file can override `world`."""

import pytest

from tests.support.frozen_time import configure_freezegun
from tests.support.harness import Fakes

configure_freezegun()


@pytest.fixture
def world() -> Fakes:
    return Fakes()


@pytest.fixture
def fifo() -> Fakes:
    return Fakes(fifo=True)
