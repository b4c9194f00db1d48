"""The contract that every reconciliation checkpoint must meet."""

import uuid
from collections.abc import Callable

import pytest

from claim_check.aws.session import Clients
from claim_check.errors import ReadRefused
from claim_check.reconciliation.checkpoints import DynamoDbCheckpoint
from claim_check.reconciliation.runs import Checkpoint
from claim_check.spec.tables import ledger_checkpoint_key
from tests.support.fakes.reconciliation import FakeCheckpoint
from tests.support.ledger_table import create_ledger

NOW = 1_783_332_930.25

Make = Callable[[str], Checkpoint]


@pytest.fixture(params=["fake", pytest.param("aws", marks=pytest.mark.integration)])
def make(request: pytest.FixtureRequest) -> Make:
    if request.param == "fake":
        return lambda _: FakeCheckpoint()
    clients = request.getfixturevalue("clients")
    table = f"ledger-{uuid.uuid4()}"
    create_ledger(clients, table)
    return lambda name: DynamoDbCheckpoint(clients.dynamodb, table, ledger_checkpoint_key(name))


def test_only_the_lease_holder_can_save_the_checkpoint(make: Make) -> None:
    checkpoint = make("n")
    assert checkpoint.take(owner="a", now=NOW, until=NOW + 10) == ""
    assert checkpoint.save('{"x":"é"}', owner="a", until=NOW + 20)
    assert checkpoint.take(owner="b", now=NOW + 19, until=NOW + 30) is None
    assert checkpoint.take(owner="b", now=NOW + 20, until=NOW + 30) == '{"x":"é"}'
    assert not checkpoint.save("late", owner="a", until=NOW + 40)
    assert checkpoint.save("b's", owner="b", until=0)
    assert checkpoint.take(owner="c", now=NOW + 21, until=NOW + 30) == "b's"


def test_taking_the_lease_again_succeeds_after_a_lost_response(make: Make) -> None:
    checkpoint = make("n")
    for _ in range(2):
        assert checkpoint.take(owner="a", now=NOW, until=NOW + 10) == ""


def test_two_owners_can_lease_different_checkpoints_at_the_same_time(make: Make) -> None:
    assert make("n").take(owner="a", now=NOW, until=NOW + 10) == ""
    assert make("m").take(owner="b", now=NOW, until=NOW + 10) == ""


@pytest.mark.integration
def test_a_missing_table_is_an_error(clients: Clients) -> None:
    with pytest.raises(ReadRefused):
        DynamoDbCheckpoint(clients.dynamodb, "nobody", {"pk": "n"}).take(owner="a", now=NOW, until=NOW)
