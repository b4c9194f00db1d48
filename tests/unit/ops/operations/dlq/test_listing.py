"""What ``dlq list`` and ``dlq show`` say about several consumers, completed events, settings, and waiting handlers."""

import json
import os
import re
import shlex
from dataclasses import replace
from unittest.mock import Mock, patch

import pytest

from claim_check import RetryLater
from claim_check.errors import AccessDenied, ReadRefused
from claim_check.foreign import Decoded
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from tests.support import status_world
from tests.support.dlq_command import FAST, Command
from tests.support.dlq_world import DlqWorld
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.harness import EVENT_TYPE
from tests.support.other_producers import SENDER

# --- Several consumers ------------------------------------------------------------------------------------------------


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


# --- An event that has since been completed ---------------------------------------------------------------------------


@pytest.fixture
def command(tmp_path, monkeypatch):
    return Command(DlqWorld(), tmp_path, monkeypatch)


def complete(world, events):
    for sent in events:
        world.send(sent.envelope)
    world.settle(world.consumer)


@pytest.mark.parametrize("count", [1, 12])
def test_messages_of_completed_events_are_listed_as_obsolete(command, count):
    complete(command.world, command.world.dead(count))
    assert "It is obsolete" in command.run("show", command.world.dead_ids()[0])
    listed = command.run("list")
    assert "obsolete messages (AlreadyCompleted)" in listed
    assert "Can be redriven" not in listed
    (group,) = command.run("list", "--json")["groups"]
    assert group["obsolete"]
    command.run(*group["next"].split()[2:], "--go")
    assert (command.world.dead_ids(), command.world.queued()) == ([], [])


@pytest.mark.parametrize(
    "is_lost, verdict",
    [
        (False, "Some can be redriven (AlreadyCompleted)"),
        (True, "Cannot be redriven (AlreadyCompleted, MissingPayload)"),
    ],
)
def test_completed_events_do_not_hide_an_unfinished_one_with_the_same_cause(command, is_lost, verdict):
    *completed, unfinished = command.world.dead(12)
    command.world.table.rows.clear()  # a recorded error would give the unfinished event another cause
    complete(command.world, completed)
    if is_lost:
        command.world.lose_payload(unfinished)
    assert verdict in command.run("list")
    assert command.run("list", "--json")["groups"][0]["canBeSentBack"] == ("no" if is_lost else "yes")


# --- An event that a setting excludes ---------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "setting, value",
    [
        ("event_types", {"Other": (1,)}),
        ("event_types", {EVENT_TYPE: (2,)}),
        ("content_types", ("image/png",)),
        ("tenants", ("other",)),
    ],
    ids=["type", "version", "content type", "tenant"],
)
def test_an_excluded_event_names_the_setting_and_is_redriven_once_that_is_corrected(command, setting, value):
    world = command.world
    sent = world.send()
    world.settle(lambda: world.consumer(**{setting: value}))
    (identity,) = world.dead_ids()
    dlq = world.dlq()
    with patch.object(world, "dlq", lambda: replace(dlq, settings=replace(dlq.settings, **{setting: value}))):
        shown = " ".join(command.run("show", identity).split())
        listed = " ".join(command.run("list").split())
        (group,) = command.run("list", "--json")["groups"]

    assert re.search(f"Fix: .*pipeline's {setting}, deploy, and redrive", group["error"])
    assert f"pipeline's {setting}" in shown
    assert "cannot be redriven" not in shown
    assert f"dlq redrive --id {identity}" in shown.partition("dlq delete")[0]
    assert ("#untrustedreference" in shown) == ("#untrustedreference" in listed) == (setting == "tenants")
    assert "Cannot be redriven (" not in listed
    world.work_with()
    command.run("redrive", "--id", identity, "--go", *FAST)
    assert (world.dead_ids(), world.effects(sent)) == ([], 1)


# --- A handler that waits ---------------------------------------------------------------------------------------------


def wait(_message, _tx):
    raise RetryLater("not yet", seconds=1, waiting=True)


def decode(message):
    return Decoded(message_id=message.body, event_type="Job", payload=message.body)


def after_too_many_waits(*, decoded=False, fifo=False):
    world = DlqWorld(fifo=fifo)
    world.queue.create(world.queue_url, dlq=world.dlq_url, max_receive_count=8)
    if decoded:
        world.foreign = replace(SENDER, decode="not_installed:decode")
        world.send_body("job-7")
    else:
        world.send()
    world.settle(lambda: world.consumer(wait, foreign=world.foreign, decoder=decode))
    return world


@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("decoded", [False, True])
def test_show_says_that_the_message_was_waiting(decoded, fifo, tmp_path, monkeypatch):
    world = after_too_many_waits(decoded=decoded, fifo=fifo)
    output = Command(world, tmp_path, monkeypatch).run("show", *world.dead_ids())
    assert "Waiting: the handler was still waiting" in output


def test_a_role_that_cannot_search_the_inbox_still_sees_the_message(monkeypatch):
    world = after_too_many_waits(decoded=True)
    monkeypatch.setattr(FakeInboxReader, "open_rows", Mock(side_effect=ReadRefused))
    assert [message.reason for message in world.dlq().sample().messages] == ["Untraced"]


def test_a_canary_that_waits_has_not_failed():
    world = after_too_many_waits()
    check = Mock(side_effect=[RetryLater("not yet", seconds=1, waiting=True)] * 2 + [None])
    report = world.redrive_with(lambda *_: check())
    assert (report.outcomes(), report.stopped) == ({"completed": 1}, None)
