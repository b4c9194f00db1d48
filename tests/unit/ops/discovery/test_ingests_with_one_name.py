"""Two ingests can have the same name and bucket, for example if each team's construct creates one."""

import pytest

from claim_check_ops.discovery.catalog import Catalog, Target
from claim_check_ops.discovery.components import Ledger
from claim_check_ops.discovery.inventory import DeploymentNotFound, Inventory
from claim_check_ops.shell import aws
from tests.support.fakes.aws_clients import FakeLambda, FakeSts


def reconciler(team):
    return {
        "CLAIM_CHECK_INGEST_NAME": "Files",
        "CLAIM_CHECK_INGEST_SERVICE": f"{team}/Files",
        "CLAIM_CHECK_INGEST_BUCKET": "drops",
        "CLAIM_CHECK_INGEST_QUEUE_URL": f"https://sqs/0/{team}",
        "CLAIM_CHECK_INGEST_LEDGER_TABLE": f"ledger-{team}",
        "CLAIM_CHECK_INGEST_EVERY_SECONDS": "86400",
    }


@pytest.fixture(autouse=True)
def two_ingests(monkeypatch):
    functions = {team: reconciler(team) for team in ("Sales", "Stock")}
    monkeypatch.setattr(aws, "client", lambda service: FakeSts() if service == "sts" else FakeLambda(functions))


@pytest.mark.parametrize("name", [None, "Files"])
def test_a_command_asks_which_ingest_is_meant_instead_of_taking_the_first(name):
    with pytest.raises(DeploymentNotFound, match=r"more than one ingest.*Sales/Files, Stock/Files"):
        Catalog(Inventory(), {}).one(Ledger, Target(name=name))
    assert Catalog(Inventory(), {}).one(Ledger, Target(name="Stock/Files")).settings.ledger_table == "ledger-Stock"


def test_status_covers_both_reconcilers():
    names = [[function.name for function in one.functions] for one in Catalog(Inventory(), {}).all()]
    assert names == [["Sales"], ["Stock"]]
