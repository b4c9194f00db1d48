"""``claim-check dlq list`` and ``dlq show``: what they print, and their exit codes."""

import json
import os
import re
import shlex
import signal
from dataclasses import replace
from unittest.mock import Mock, patch

import pytest

from claim_check import RetryLater
from claim_check.errors import AccessDenied, ErrorCode, ReadRefused, ReceiveRefused, Unavailable
from claim_check.foreign import Decoded
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.shell.text import iso
from tests.support import status_world
from tests.support.dlq_command import FAST, Command
from tests.support.dlq_world import DlqWorld
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.harness import EVENT_TYPE, documents
from tests.support.other_producers import SENDER


def test_list_prints_a_table_or_json_with_a_working_redrive_command(command: Command) -> None:
    command.world.dead(3)
    table = command.run("list", "--messages")
    assert "HandlerFailed" in table
    assert "Read 3 messages." in table
    document = command.run("list", "--json")
    assert (document["seen"], document["about"], document["complete"]) == (3, {"queue": 3}, True)
    assert document["groups"][0]["next"] in " ".join(table.split())
    url = ("--dlq-url", command.world.dlq_url)
    following = shlex.split(command.run("list", "--json", *url)["groups"][0]["next"])
    assert following[:3] == ["claim-check", "dlq", "redrive"]
    assert "3 messages" in command.run(*following[2:])


def test_list_with_a_limit_says_how_many_messages_were_not_read(command: Command) -> None:
    command.world.dead(5)
    assert "About 3 more" in command.run("list", "--limit", "2")
    assert command.run("list", "--limit", "2", "--all", "--json")["seen"] == 5


@pytest.mark.parametrize(
    "fifo, limit, expected", [(True, 100, (10, 15, True)), (False, 100, (25, 0, True)), (False, 20, (20, 5, False))]
)
def test_list_counts_the_unseen_messages_in_json(fifo, limit, expected, tmp_path, monkeypatch) -> None:
    command = Command(DlqWorld(fifo=fifo), tmp_path, monkeypatch)
    command.world.dead(25)
    document = command.run("list", "--limit", str(limit), "--json")
    assert (document["seen"], document["unseen"], document["complete"]) == expected


def test_dlq_list_exits_with_1_when_it_cannot_make_a_listed_message_visible_again(
    command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    command.world.dead()
    monkeypatch.setattr(command.world.queue, "change_visibility", lambda _, changes: list(changes))
    monkeypatch.setattr(command.world, "all_visible", lambda: True)
    assert "1 message stays hidden" in command.run("list", code=1)


@pytest.mark.parametrize("error", [Unavailable("no"), ReceiveRefused("no")], ids=["no answer", "refused"])
def test_list_exits_with_1_if_the_queue_cannot_be_read(command: Command, error: Exception) -> None:
    command.world.dead()
    command.world.faults.fail("receive_batch", error, times=99)
    assert type(error).__name__ in command.run("list", code=1)


@pytest.fixture
def _without_nohup():
    """Under ``nohup``, SIGHUP is ignored, and the command leaves it so."""
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGHUP, before)


@pytest.mark.usefixtures("_without_nohup")
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_list_exits_with_130_if_interrupted(
    command: Command, monkeypatch: pytest.MonkeyPatch, number: signal.Signals
) -> None:
    command.world.dead(20)
    monkeypatch.setattr(FakeInboxReader, "rows", lambda *_: signal.raise_signal(number))
    assert "Interrupted" in command.run("list", code=130)


def test_the_no_archive_flag_overrides_the_archive_bucket_option(command: Command) -> None:
    command.run("list", "--no-archive", "--archive-bucket", "b")
    command.run("list", "--archive-bucket", "b")
    assert command.archive_buckets == [None, "b"]


def test_list_counts_a_message_once_if_it_is_in_both_queue_and_archive(command: Command) -> None:
    command.world.dead(2)
    command.world.archive_all()
    document = command.run("list", "--json")
    assert document["about"] == {"archive": 2, "queue": 2}
    assert document["seen"] == 2, "both are in both places"


def test_an_unreadable_archived_message_is_listed_and_does_not_block_others(command: Command) -> None:
    sent = command.world.dead(3)
    objects = command.world.archive_all().objects
    command.world.queue._queue(command.world.dlq_url).messages.clear()
    spoiled = min(objects)
    objects[spoiled] = b"secret"
    rows = command.run("list", "--json")["messages"]
    name = spoiled.rpartition("/")[2]
    assert [one["reason"] for one in rows] == ["Unreadable", *[ErrorCode.HANDLER_FAILED] * 2]
    assert rows[0]["sqsMessageId"] == name
    assert rows[0]["ageSeconds"] == rows[1]["ageSeconds"]
    assert "content is no JSON" in command.run("show", name, "--json")["messages"][0]["refusal"]["text"]
    assert "dlq delete" not in command.run("show", name)
    assert "content is no JSON" in command.run("redrive", "--json", code=1)["plan"][0]["text"]
    command.world.work_with(documents)
    report = command.run("redrive", "--go", "--json", *FAST, code=1)
    assert [(one["sqsMessageId"], one["why"]) for one in report["stayed"]] == [(name, "Unreadable")]
    assert sum(command.world.effects(one) for one in sent) == 2
    assert objects == {spoiled: b"secret"}


def test_list_applies_filters_and_includes_them_in_the_suggested_redrive(command: Command) -> None:
    (old,) = command.world.dead()
    command.world.clock.advance(7200)
    first, _ = command.world.dead(2)
    command.world.put_dead("no envelope")
    for filters, expected in (
        (("--older-than", "60 min"), 1),
        (("--since", "1.5 h", "--reason", "HandlerFailed"), 2),
        (("--since", iso(command.world.clock.now() - 3600), "--reason", "HandlerFailed"), 2),
        (("--id", first.envelope.message_id, "--id", old.sqs_message_id), 2),
        (("--tenant", "t-1", "--type", "DocumentUploaded", "--error", "RuntimeError"), 3),
    ):
        listed = command.run("list", "--json", *filters)
        (group,) = listed["groups"]
        assert (listed["seen"], listed["selected"], len(listed["messages"])) == (4, expected, expected)
        assert command.run(*shlex.split(group["next"])[2:], "--json")["messages"] == expected
    assert "0 messages match. Read 4 messages." in command.run("list", "--tenant", "nobody")


def test_list_flags_the_message_whose_payload_is_missing(command):
    lost, kept = command.world.dead(2)
    command.world.lose_payload(lost)
    assert command.run("list", "--messages").count("payload missing") == 1
    listed = command.run("list", "--messages", "--json")["messages"]
    days = {message["messageId"]: message["retentionLeftDays"] for message in listed}
    assert days[lost.envelope.message_id] == 0 < days[kept.envelope.message_id]


def test_a_missing_payload_gets_a_replace_suggestion_and_no_retention_date(command):
    (sent,) = command.world.dead()
    commands = [("list",), ("show", sent.sqs_message_id, "--details")]
    for words in commands:
        printed = command.run(*words)
        assert "retention ends" in printed.lower()
        assert "dlq redrive" in printed
        assert "stateIsKnown" not in printed
    command.world.lose_payload(sent)
    for words in commands:
        printed = command.run(*words)
        assert "retention ends" not in printed.lower()
        assert "dlq redrive" not in printed
        assert re.search(r"^ +claim-check dlq replace \S+ FILE$", printed, re.MULTILINE)


def test_show_finds_a_message_by_its_sqs_id_or_event_id(command: Command) -> None:
    (sent,) = command.world.dead()
    assert sent.envelope.message_id in command.run("show", sent.sqs_message_id)
    (shown,) = command.run("show", sent.envelope.message_id, "--json")["messages"]
    assert shown["envelope"]["payload"]["keyHash"]
    command.run("show", "nobody", code=1)


def test_show_prints_a_summary_unless_details_or_reveal_is_passed(command: Command) -> None:
    (sent,) = command.world.dead()
    lines = command.run("show", sent.sqs_message_id).splitlines()
    assert lines[0].startswith("HandlerFailed: builtins.RuntimeError at dlq_world.py:")
    assert len(lines) < 20
    assert "inbox: state" in command.run("show", sent.sqs_message_id, "--details")
    assert "payloadRef" not in "".join(lines)
    assert "payloadRef" in command.run("show", sent.sqs_message_id, "--reveal")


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
