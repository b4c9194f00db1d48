"""Histories: tests in which hours or weeks pass. `tests.support.simulation.account` explains how."""

import pytest

from tests.support.simulation.account import Account
from tests.support.simulation.invariants import Invariants
from tests.support.simulation.modes import ONE_MESSAGE, THREADS
from tests.support.simulation.shop import Shop


@pytest.fixture
def mode():
    """How consumers run. To test the other mode, parametrize this."""
    return THREADS


@pytest.fixture
def account(embedded_aws, monkeypatch, mode):
    account = Account(embedded_aws, monkeypatch, one_message=mode == ONE_MESSAGE)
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
