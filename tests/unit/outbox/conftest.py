"""The default fakes for the outbox's unit tests."""

import pytest

from tests.support.outbox_world import OutboxWorld


@pytest.fixture
def world() -> OutboxWorld:
    return OutboxWorld()


@pytest.fixture
def fifo() -> OutboxWorld:
    """An outbox for a FIFO queue, where what cannot be sent stops its group."""
    return OutboxWorld(fifo=True)
