"""Histories: tests in which hours or weeks pass. `tests.support.simulation.account` explains how.

Nothing expires on the emulator, so these tests run the real entry points and the CLI on a simulated clock, with the
settings of a synthesized template. ``tests/support/simulation`` models how AWS expires messages, objects, and rows, and
its ``invariants.py`` has what every history must satisfy.

``test_deadlines.py`` is a good model for a new history. To run one with one message at a time too, parametrize
its ``mode`` fixture with ``MODES``.
"""

import pytest

from tests.support.simulation.account import Account
from tests.support.simulation.invariants import Invariants
from tests.support.simulation.modes import THREADS
from tests.support.simulation.shop import Shop


@pytest.fixture
def mode():
    """How consumers run. To test the other mode, parametrize this."""
    return THREADS


@pytest.fixture
def account(embedded_aws, monkeypatch, mode):
    account = Account(embedded_aws, monkeypatch, mode=mode)
    yield account
    assert not account.unknown_calls, "add these calls to the simulation"


@pytest.fixture
def shop(account, monkeypatch):
    """An application to deploy there, whose invariants are checked as time passes."""
    shop = Shop(account, monkeypatch)
    shop.invariants = Invariants(shop)
    account.checks.append(shop.invariants.check)
    yield shop
    shop.invariants.check()
