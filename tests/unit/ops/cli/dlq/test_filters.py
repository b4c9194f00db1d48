"""Every filter and limit, on every ``dlq`` command that takes it."""

import shlex
from dataclasses import replace

import pytest
from typer.main import get_command

from claim_check.inbox.rows import REPLACING, RERUN
from claim_check.messages.delivery import queue_name
from claim_check.testing.clock import START
from claim_check_ops.cli.dlq import app
from claim_check_ops.shell.text import iso
from tests.support.arrivals import CONDITIONS, Arrivals
from tests.support.dlq_world import DAY, DlqWorld, broken

HOUR = 3600
REDRIVE = "redrive --go --no-canary --settle 0s --rate 1000"
COMMANDS = ["list", "redrive", REDRIVE, "delete", "delete --go"]

FILTERS = {
    "--reason Timeout": "reason",
    "--reason Timeout --reason HandlerFailed": "plain tenant type reason error old",
    "--error orders.py:7": "error",
    "--error orders.py:7 --error slow": "error reason",
    "--cause {cause}": "error",
    "--tenant acme-eu": "tenant",
    "--tenant acme": "plain type reason error old",
    "--type Paid": "type",
    "--id plain --id old": "plain old",
    "--id {sqs_id}": "error",
    "--older-than 1h": "old",
    "--older-than 0s": "old",
    f"--older-than {iso(START + 2 * HOUR)}": "old",
    "--since 1h": "plain tenant type reason error",
    "--since 0s": "plain tenant type reason error",
    f"--since {iso(START + 2 * HOUR)}": "plain tenant type reason error",
    "--source-queue former --tenant acme": "queue",
    "--tenant acme --type Placed --reason HandlerFailed --since 1h": "plain error",
}
"""The events that each filter selects. An event is named for the way in which it differs from ``plain``."""


@pytest.fixture
def fifo():
    return False


@pytest.fixture
def world(fifo):
    return DlqWorld(fifo=fifo)


def moved_by_sqs(world, name, *, tenant="acme", event_type="Placed", after=0, **row):
    """Return the SQS ID of a new dead letter, whose last attempt failed ``after`` seconds after it was sent."""
    envelope = replace(world.envelope(b"{}", identity=name, inline=True), tenant_id=tenant, event_type=event_type)
    sent = world.send(envelope, group=name if world.fifo else None)
    world.clock.advance(after)
    failure = {"state": "FAILED", "last_code": "HandlerFailed", "last_message": "KeyError at orders.py:71"}
    world.seed_row(sent, **failure | {"updated_at": world.clock.now(), "ttl": int(START) + 60 * DAY} | row)
    world.moved_by_sqs(sent)
    return sent.sqs_message_id


def selected(command, words, options, code=0):
    """Return the SQS IDs that a command reports. With --go, exactly those must have left the queue."""
    before = set(command.world.dead_ids())
    queue = queue_name(command.world.queue_url)
    destination = f"--to {queue}" if words.startswith("redrive") and "--source-queue" in options else ""
    document = command.run(*shlex.split(f"{words} {options} {destination} --json"), code=code)
    entries = next(document[name] for name in ("plan", "moved", "messages") if name in document)
    ids = {entry if isinstance(entry, str) else entry["sqsMessageId"] for entry in entries}
    assert before - set(command.world.dead_ids()) == (ids if "--go" in words else set())
    assert len(command.world.queued()) == (len(ids) if words == REDRIVE else 0)
    return ids


CASES = [(words, one) for words in COMMANDS for one in FILTERS]


def fill_queue(world, options):
    """Add each event of `FILTERS`. Return the options with their values filled in, and the SQS IDs that they select."""
    ids = {"old": moved_by_sqs(world, "old")}
    world.clock.advance(2 * HOUR)
    differences = {
        "plain": {},
        "tenant": {"tenant": "acme-eu"},
        "type": {"event_type": "Paid"},
        "reason": {"last_code": "Timeout", "last_message": "too slow"},
        "error": {"last_message": "KeyError at orders.py:7"},
        "queue": {},
    }
    ids |= {name: moved_by_sqs(world, name, **difference) for name, difference in differences.items()}
    world.queue.messages(world.dlq_url)[-1].dead_letter_source = "arn:aws:sqs:us-east-1:000000000000:former"
    (cause,) = (message.cause for message in world.dlq().sample().messages if message.event_id == "error")
    return options.format(cause=cause, sqs_id=ids["error"]), {ids[name] for name in FILTERS[options].split()}


@pytest.mark.partly_slow(keep_every=7)
@pytest.mark.parametrize("words, options", CASES)
def test_a_filter_selects_the_same_messages_in_every_command(world, command, words, options):
    options, expected = fill_queue(world, options)
    assert selected(command, words, options) == expected


@pytest.mark.slow
@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("condition", CONDITIONS)
@pytest.mark.parametrize("words, options", CASES)
def test_a_filter_selects_the_same_messages_while_others_arrive(world, command, words, options, condition):
    options, expected = fill_queue(world, options)
    arrivals = Arrivals(world, **condition)
    changes_queue = words == REDRIVE or words.startswith("delete")
    has_found_all = words.startswith("delete") and options.split()[1:] == list(expected)  # by its SQS ID
    code = int(changes_queue and arrivals.held and not has_found_all)
    found = selected(command, words, options, code=code)
    assert (found if changes_queue else found - set(arrivals.ids)) == expected
    assert set() < set(arrivals.ids) <= set(world.dead_ids())


def test_the_table_has_every_filter():
    parameters = [parameter for command in get_command(app).commands.values() for parameter in command.params]
    filters = {parameter.opts[0] for parameter in parameters if (parameter.help or "").startswith("Only ")}
    assert filters | {"--id", "--source-queue"} == {options.split()[0] for options in FILTERS}


# --- Ages -----------------------------------------------------------------------------------------------------------


@pytest.mark.partly_slow(keep_every=5)
@pytest.mark.parametrize("words", [*COMMANDS, "redrive --limit 9"])
@pytest.mark.parametrize(
    "options, expected", [("--since 1h", "new"), ("--older-than 1h", "old"), ("--since 1h --id new", "new")]
)
def test_ages_count_from_the_start_of_the_command(world, command, words, options, expected):
    ids = {"old": moved_by_sqs(world, "old")}
    world.clock.advance(2)
    ids["new"] = moved_by_sqs(world, "new")
    world.clock.advance(HOUR - 1)
    world.faults.on(None, lambda: world.clock.advance(2), times=999)
    assert selected(command, words, options) == {ids[expected]}


@pytest.mark.parametrize("words", COMMANDS)
@pytest.mark.parametrize(
    "options, expected", [("--older-than 1d", "old"), ("--since 1d", "new"), (f"--since {iso(START + DAY)}", "new")]
)
def test_a_message_that_sqs_has_just_moved_is_new_even_if_it_was_sent_long_ago(
    world, command, words, options, expected
):
    ids = {"old": moved_by_sqs(world, "old"), "new": moved_by_sqs(world, "new", after=2 * DAY)}
    assert selected(command, words, options) == {ids[expected]}


@pytest.mark.parametrize(
    "row, age",
    [
        pytest.param({}, 0, id="failed"),
        pytest.param({"state": "IN_PROGRESS"}, 0, id="crashed"),
        pytest.param({"state": "IN_PROGRESS", "last_code": RERUN}, 0, id="crashed in a rerun"),
        pytest.param({"updated_at": START - 9}, DAY, id="dated by a FIFO queue"),
        pytest.param({"key": "another"}, DAY, id="no row"),
        pytest.param({"sqs_message_id": "another"}, DAY, id="another delivery"),
        pytest.param({"state": "COMPLETED"}, DAY, id="completed"),
        pytest.param({"last_code": RERUN}, DAY, id="reopened"),
        pytest.param({"state": "DEAD_LETTERED", "owner": REPLACING + "1"}, DAY, id="replaced"),
    ],
)
def test_only_an_attempt_at_the_message_itself_changes_its_age(world, command, row, age):
    identity = moved_by_sqs(world, "a", after=DAY, **row)
    arrived_at = iso(world.clock.now() - age)
    listed = command.run("list", "--json")
    assert listed["messages"][0]["ageSeconds"] == age
    assert listed["groups"][0]["firstAt"] == listed["groups"][0]["lastAt"] == arrived_at
    assert f"{'was sent' if age else 'last attempt was'} at {arrived_at}" in command.run("show", identity)


def test_the_last_attempt_does_not_postpone_the_deadline(world, command):
    moved_by_sqs(world, "failed at once")
    moved_by_sqs(world, "failed later", after=2 * DAY)
    assert [message["redriveLeftDays"] for message in command.run("list", "--json")["messages"]] == [12, 12]


# --- Limits ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "words",
    ["list --limit 0"]
    + [f"redrive --go {limit}" for limit in ("--limit 0", "--rate 0", "--max-bytes-per-second 0", "--max-failures -1")],
)
def test_a_limit_that_allows_nothing_is_rejected_before_any_request(world, command, words):
    world.dead()
    assert words.split()[-2] in command.run(*words.split(), code=2)
    assert world.calls() == []


@pytest.mark.parametrize("words", ["list", "redrive", REDRIVE])
@pytest.mark.parametrize("messages, limit", [(0, 1), (1, 1), (3, 1), (3, 2)])
def test_a_limit_takes_the_first_messages(world, command, words, messages, limit):
    world.dead(messages)
    first = set(world.dead_ids()[:limit])
    assert selected(command, words, f"--limit {limit}") == first


@pytest.mark.parametrize("fails_in", ["the handler", "SQS"])
@pytest.mark.parametrize("most, failures, stops", [(0, 0, False), (0, 1, True), (1, 1, False), (1, 2, True)])
def test_a_redrive_stops_at_one_failure_more_than_it_allows(world, command, *, fails_in, most, failures, stops):
    world.dead(failures)
    world.work_with(broken, max_attempts=1)
    if fails_in == "SQS":
        world.queue.refuse_entries |= {one.message.body: (99, True) for one in world.queue.messages(world.dlq_url)}
    report = command.run("redrive", "--go", "--no-canary", f"--max-failures={most}", "--json", code=min(failures, 1))
    assert bool(report["stopped"]) == stops


@pytest.mark.parametrize(
    "options, outcomes, code",
    [
        ("--canary-timeout 0s", {"open": 1}, 1),
        ("--canary-timeout 1s", {"completed": 2}, 0),
        ("--no-canary --settle 0s", {"open": 2}, 0),
        ("--no-canary --settle 1s", {"completed": 2}, 0),
    ],
)
def test_a_wait_of_zero_does_not_wait(world, command, options, outcomes, code):
    world.dead(2)
    world.work_with()
    assert command.run("redrive", "--go", "--json", *options.split(), code=code)["outcomes"] == outcomes


@pytest.mark.parametrize("option, seconds", [("--rate", 2), ("--max-bytes-per-second", 4)])
def test_a_rate_of_one_spaces_out_the_messages(world, command, option, seconds):
    for name in "abc":
        moved_by_sqs(world, name)  # two bytes each
    report = command.run(*REDRIVE.split(), option, "1", "--json")
    assert (len(report["moved"]), report["seconds"]) == (3, seconds)
