"""The worlds that most unit tests of the consumer run in; a test file may have a `world` of its own."""

from __future__ import annotations

import pytest

from tests.support.harness import Fakes


@pytest.fixture
def world() -> Fakes:
    return Fakes()


@pytest.fixture
def fifo() -> Fakes:
    return Fakes(fifo=True)
