"""``dlq list`` without a name, in an account that has several consumers."""

import json
import os
import shlex

import pytest

from claim_check.errors import AccessDenied
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from tests.support import status_world
from tests.support.dlq_world import DlqWorld


@pytest.fixture
def worlds():
    return {"orders": DlqWorld(), "audit": DlqWorld()}


@pytest.fixture
def account(worlds, monkeypatch):
    """Two consumers with one and two dead letters, and one without a dead-letter queue."""
    command = status_world.Command(monkeypatch)
    for name in [name for name in os.environ if name.startswith("CLAIM_CHECK_")]:
        monkeypatch.delenv(name)
    functions = {
        name: {**status_world.VARIABLES, "CLAIM_CHECK_CONSUMER": name, "CLAIM_CHECK_SERVICE": f"Shop/{name}"}
        for name in (*worlds, "ledger")
    }
    del functions["ledger"]["CLAIM_CHECK_DLQ_URL"]
    functions["ledger"]["CLAIM_CHECK_QUEUE_URL"] += ".fifo"
    command.services.functions.functions = functions
    worlds["orders"].dead(1)
    worlds["audit"].dead(2)
    monkeypatch.setattr(DeadLetterQueue, "of", lambda settings, **_: worlds[settings.consumer].dlq())
    return command


def test_each_consumer_is_listed_as_it_is_alone(account, worlds):
    code, out, _ = account.run("dlq", "list", "--json")
    audit, ledger, orders = json.loads(out)["consumers"]
    assert (code, audit["seen"], ledger, orders["seen"]) == (0, 2, {"name": "Shop/ledger", "error": None}, 1)
    alone = json.loads(account.run("dlq", "list", "--json", "--consumer", "Shop/audit")[1])
    assert (audit.keys() - alone.keys(), audit["groups"]) == ({"name", "error"}, alone["groups"])
    assert shlex.split(orders["groups"][0]["next"])[-2:] == ["--consumer", "Shop/orders"]
    assert all(world.all_visible() for world in worlds.values())


def test_a_consumer_that_cannot_be_read_is_named_and_the_others_are_listed(account, worlds, monkeypatch):
    def denied():
        raise AccessDenied("no access")

    monkeypatch.setattr(worlds["audit"], "dlq", denied)
    code, out, err = account.run("dlq", "list", "--id", "unknown")
    assert code == 1
    assert "Consumer Shop/audit could not be read. AccessDenied: no access" in out
    assert "Consumer Shop/ledger has no dead-letter queue" in out
    assert "Consumer Shop/orders:\n0 messages match. Read 1 message." in out
    assert "--id unknown: is not among the messages that were read." in err


@pytest.mark.parametrize("words", ["list --source-queue former", "redrive", "delete --reason HandlerFailed --go"])
def test_a_command_about_one_queue_still_needs_a_name(account, words):
    code, _, err = account.run("dlq", *words.split())
    assert (code, "There is more than one consumer" in err) == (2, True)
