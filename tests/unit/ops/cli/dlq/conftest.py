"""The default fakes for the ``claim-check dlq`` commands. A test file can override `world`."""

import pytest

from tests.support.dlq_command import Command
from tests.support.dlq_world import DlqWorld


@pytest.fixture
def world():
    return DlqWorld()


@pytest.fixture
def command(world, tmp_path, monkeypatch):
    return Command(world, tmp_path, monkeypatch)
