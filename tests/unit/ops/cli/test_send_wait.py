"""``claim-check send --wait``: which consumer it waits for, what it prints, and its exit codes."""

import json
import re
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from claim_check.errors import PermanentError, PublishError, ReadRefused, Unavailable
from claim_check.payloads.writer import PayloadWriter
from claim_check.settings import SUBSCRIPTIONS_OUTPUT, ConsumerSettings, ProducerSettings
from claim_check.spec.backoff import Backoff
from claim_check.spec.state_settings import StateSettings
from claim_check_ops.discovery.inventory import DeployedFunction, Inventory
from claim_check_ops.discovery.start_check import CannotStart, StartCheck
from tests.support.cli import run_cli
from tests.support.harness import BUCKET, CONSUMER, Fakes
from tests.support.producers import make_producer

WHO = ["--tenant", "t-1", "--type", "DocumentUploaded"]
TOPIC = "arn:aws:sns:us-east-1:000000000000:orders"
QUEUE = Fakes().queue_url


class EmptyFile(PermanentError):
    code = "EmptyFile"


def handle(message, _tx):
    content = message.open().read()
    if not content:
        raise EmptyFile("the file has no lines")
    if content == b"later":
        raise KeyError("total")


def consumer_function(name, queue_url):
    variables = ConsumerSettings.to_environment(
        consumer=name, bucket=BUCKET, queue_url=queue_url, inbox_table=f"{name}-inbox", inbox_ttl_seconds=60
    )
    return DeployedFunction(f"{name}-function", variables)


def producer_variables(queue_url):
    return ProducerSettings.to_environment(bucket=BUCKET, queue_url=queue_url, before_send_seconds=60)


class Command:
    """The command in an account with two consumers, of which one processes what is sent."""

    def __init__(self, monkeypatch, *, fifo=False):
        self.world = Fakes(fifo=fifo)
        self.tables = []
        self.functions = [
            consumer_function("other", "https://sqs/0/other"),
            consumer_function(CONSUMER, QUEUE),
            DeployedFunction("producer-function", producer_variables(QUEUE)),
        ]
        runtime = self.world.clock.runtime()
        writer = PayloadWriter(self.world.objects, bucket=BUCKET, before_send_seconds=60, runtime=runtime)
        producer = make_producer(writer, self.world.queue, queue_url=self.world.queue_url, runtime=runtime, parallel=1)
        monkeypatch.setattr("claim_check_ops.cli.send._producer", lambda _: producer)
        monkeypatch.setattr("claim_check_ops.operations.send_outcomes._OUTCOME_POLLING", Backoff(base=0.001, cap=0.001))
        monkeypatch.setattr(Inventory, "_listed", property(lambda _: self._functions()))
        monkeypatch.setattr(Inventory, "named", lambda _, name: self._functions(name))
        monkeypatch.setattr("claim_check.inbox_stores.inbox_table", self._inbox_table)

    def _functions(self, name=None):
        return [function for function in self.functions if name in {None, function.name}]

    def _inbox_table(self, table):
        self.tables.append(table)
        return SimpleNamespace(state_row=self._state_row, rows=self._rows)

    def _rows(self, keys):
        with self.world.faults.around("rows"):
            return {key: self.world.table.rows[key] for key in keys}

    def _state_row(self, key):
        if any(message.visible_at <= self.world.clock.now() for message in self.world.queued()):
            self.world.deliver(self.world.consumer(handle))
        with self.world.faults.around("state_row"):
            return self.world.table.rows.get(key)

    def run(self, *arguments, variables=None):
        """Run it, by default with the variables of a producer."""
        settings = producer_variables(QUEUE) if variables is None else variables
        return run_cli("send", *WHO, *arguments, settings=settings)


@pytest.fixture
def command(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    for name, content in {"good.csv": b"tea,2", "empty.csv": b"", "later.csv": b"later"}.items():
        (tmp_path / name).write_bytes(content)
    return Command(monkeypatch)


def test_wait_exits_with_0_if_the_file_completes(command):
    result = command.run("good.csv", "--id", "doc-1", "--wait")
    assert (result.exit_code, result.stderr) == (0, "")
    assert result.stdout.splitlines()[1:] == ["doc-1  completed  good.csv"]


def test_wait_prints_each_outcome_and_exits_with_1_if_a_file_is_dead_lettered(command):
    result = command.run("empty.csv", "later.csv", "good.csv", "--wait", "--timeout", "0s")
    assert result.exit_code == 1
    assert [line.split("  ")[1:] for line in result.stdout.splitlines()[3:]] == [
        ["dead-lettered (EmptyFile)", "empty.csv"],
        ["retrying (HandlerFailed)", "later.csv"],
        ["completed", "good.csv"],
    ]


def test_wait_exits_with_3_if_it_times_out(command):
    result = command.run("later.csv", "good.csv", "--wait", "--timeout", "0s", "--json")
    assert result.exit_code == 3
    assert "Stopped waiting after 0 s" in result.stderr
    assert "claim-check status" in result.stderr
    assert [row["state"] for row in json.loads(result.stdout)["files"]] == [
        {"status": "retrying", "code": "HandlerFailed", "attempts": 1, "committedItems": None},
        {"status": "completed", "code": None, "attempts": 1, "committedItems": None},
    ]


def send_failing_file(command, *options, **changes):
    """Send a file that fails, has these changes in its row for a few polls, and then completes."""
    read = command._state_row
    polls = iter([changes] * 4)

    def state_row(key):
        if row := read(key):
            command.world.table.rows[key] = replace(row, **next(polls, {"state": "COMPLETED"}))
        return command.world.table.rows.get(key)

    command._state_row = state_row
    result = command.run("later.csv", "--id", "doc-1", "--wait", *options)
    assert result.exit_code == 0
    return result


RUNNING = {"state": "IN_PROGRESS", "attempts": 2, "lease_until": 1e10}
KEY_ERROR = r"KeyError at test_send_wait\.py:\d+"


@pytest.mark.parametrize(
    "changes, error",
    [({}, KEY_ERROR), (RUNNING, KEY_ERROR), ({"state": "IN_PROGRESS", "last_code": None}, "HandlerCrashed")],
    ids=["awaits a retry", "in a retry", "crashed"],
)
def test_wait_prints_the_first_failed_attempt_once_and_keeps_waiting(command, changes, error):
    result = send_failing_file(command, "--json", **changes)
    assert re.fullmatch(f"doc-1  attempt failed, still waiting: {error}\n", result.stderr)
    assert json.loads(result.stdout)["files"][0]["state"]["status"] == "completed"


@pytest.mark.parametrize(
    "error, says", [(ReadRefused("denied"), "HandlerFailed .*permission"), (Unavailable("throttled"), KEY_ERROR)]
)
def test_wait_continues_if_the_details_of_a_failed_attempt_cannot_be_read(command, error, says):
    command.world.faults.fail("rows", error)
    assert re.search(says, send_failing_file(command).stderr)


@pytest.mark.parametrize("options", [["--id", "doc-1"], ["--id", "doc-1", "--idempotency-key", "order-1"]])
@pytest.mark.parametrize(
    "before, after, failures",
    [
        ({}, [{}, RUNNING], 0),
        (RUNNING, [RUNNING], 0),
        ({}, [{}, RUNNING, {"attempts": 2}], 1),
        ({}, [RUNNING | {"attempts": 3}], 1),
        (RUNNING, [RUNNING | {"attempts": 3}], 1),
        ({}, [{"updated_at": 4e9}], 1),
    ],
    ids=["fixed", "fixed while running", "fails again", "between polls", "running attempt fails", "refunded attempt"],
)
def test_wait_prints_only_failures_since_this_send(command, options, before, after, failures):
    assert command.run("later.csv", *options, "--wait", "--timeout", "0s").exit_code == 3
    rows = command.world.table.rows
    ((key, failed),) = rows.items()
    polls = (changes for changes in after for _ in range(3))

    def state_row(wanted):
        is_sent_again = len(command.world.queued()) > 1
        rows[key] = replace(failed, **(next(polls, {"state": "COMPLETED"}) if is_sent_again else before))
        return rows.get(wanted)

    command._state_row = state_row
    result = command.run("later.csv", *options, "--wait")
    assert (result.exit_code, result.stderr.count("attempt failed")) == (0, failures)


@pytest.mark.usefixtures("command")
@pytest.mark.parametrize("options", [[], ["--json"]])
def test_wait_says_that_a_repeat_on_fifo_has_the_earlier_outcome(monkeypatch, options):
    command = Command(monkeypatch, fifo=True)
    arguments = "empty.csv", "--id", "doc-1", "--group", "g", "--wait", *options
    first = command.run(*arguments)
    repeat = command.run(*arguments)
    assert (first.stderr, repeat.exit_code, repeat.stdout) == ("", 1, first.stdout)
    assert re.fullmatch(r"doc-1 .* the earlier outcome.*dlq redrive --id doc-1 .*--tenant .*\n", repeat.stderr)
    command.world.clock.sleep(301)
    failed_again = command.run(*arguments)
    assert (failed_again.exit_code, failed_again.stderr) == (1, "")


@pytest.mark.usefixtures("command")
def test_wait_says_that_a_conflict_may_block_its_fifo_group(monkeypatch):
    command = Command(monkeypatch, fifo=True)
    options = "--id", "doc-1", "--group", "g", "--wait"
    assert command.run("good.csv", *options).stderr == ""
    assert "blocks its group instead" in command.run("later.csv", *options, "--timeout", "0s").stderr


@pytest.mark.parametrize("code", ["Paused", "Rerun"])
def test_wait_does_not_report_a_pause_or_a_rerun_as_a_failure(command, code):
    assert send_failing_file(command, last_code=code).stderr == ""


@pytest.mark.parametrize("attempts, failures", [(0, 0), (1, 1)])
@pytest.mark.parametrize("code", ["HandlerCrashed", "WorkerStopped"])
def test_wait_reports_a_released_message_only_if_it_used_an_attempt(command, code, attempts, failures):
    result = send_failing_file(command, last_code=code, attempts=attempts)
    assert result.stderr.count("attempt failed") == failures


def test_wait_exits_with_1_for_an_unsent_file_but_still_awaits_the_others(command):
    command.world.faults.fail("put_if_absent", PublishError("S3 refused the payload: AccessDenied"))
    result = command.run("later.csv", "good.csv", "--sensitive", "--wait", "--json")
    assert result.exit_code == 1
    failed, good = json.loads(result.stdout)["files"]
    assert (failed["state"], good["state"]["status"]) == (None, "completed")


@pytest.mark.parametrize("error, exit_code", [(Unavailable("throttled"), 3), (KeyboardInterrupt(), 130)], ids=repr)
def test_the_ids_are_printed_if_the_wait_fails(command, error, exit_code):
    command.world.faults.fail("state_row", error, skip=2)  # the check before sending reads two keys
    result = command.run("good.csv", "--id", "doc-1", "--wait", "--timeout", "0s", "--json")
    assert result.exit_code == exit_code
    (row,) = json.loads(result.stdout)["files"]
    assert (row["messageId"], row["state"]) == ("doc-1", None)


def test_nothing_is_sent_when_the_wait_option_is_used_without_read_access_to_the_inbox(command):
    command.world.faults.fail("state_row", ReadRefused("AccessDeniedException"))
    result = command.run("good.csv", "--wait")
    assert result.exit_code == 2
    assert "Nothing was sent" in result.stderr
    assert command.world.calls() == ["state_row"]


@pytest.mark.parametrize(
    "arguments, variables",
    [
        (["--function", "producer-function"], {}),
        (["--function", f"{CONSUMER}-function"], {}),
        (["--queue-url", QUEUE], {}),
        (["--consumer", CONSUMER], producer_variables(TOPIC)),
        (["--consumer", CONSUMER], {}),
        (["--queue-url", QUEUE], producer_variables(TOPIC) | StateSettings.to_environment(consumer="x", table="x")),
    ],
    ids=["producer", "consumer", "queue", "topic", "name of the consumer", "variables of another pipeline"],
)
def test_the_wait_option_reads_the_inbox_of_the_receiving_consumer(command, arguments, variables):
    assert command.run("good.csv", "--wait", "--timeout", "0s", *arguments, variables=variables).exit_code == 0
    assert command.tables == [f"{CONSUMER}-inbox"]


@pytest.mark.parametrize("option", ["--pipeline", "--consumer"])
def test_send_accepts_the_pipeline_name_in_either_the_pipeline_or_the_consumer_option(command, option):
    assert command.run("good.csv", option, CONSUMER, variables={}).exit_code == 0
    assert "There is no pipeline typo" in command.run("good.csv", option, "typo", variables={}).stderr


@pytest.mark.parametrize("name, table", [("other", f"{CONSUMER}-inbox"), (CONSUMER, "tunnel")])
def test_wait_uses_the_shells_inbox_only_for_its_own_pipeline(command, name, table):
    variables = StateSettings.to_environment(consumer=name, table="tunnel")
    result = command.run("good.csv", "--pipeline", CONSUMER, "--wait", "--timeout", "0s", variables=variables)
    assert (result.exit_code, command.tables) == (0, [table])


def test_wait_finds_a_workers_inbox_from_environment_variables(command):
    command.functions = []
    variables = producer_variables(QUEUE) | StateSettings.to_environment(consumer=CONSUMER, table="of-worker")
    assert command.run("good.csv", "--wait", variables=variables).exit_code == 0
    assert command.tables == ["of-worker"]


@pytest.mark.parametrize(
    "arguments, destination, says",
    [
        (["--timeout", "1m"], QUEUE, "without --wait"),
        (["--consumer", CONSUMER], QUEUE, "without --wait"),
        (["--wait", "--timeout", "30"], QUEUE, "not a duration"),
        (["--wait", "--consumer", "other"], QUEUE, "does not read"),
        (["--wait"], TOPIC, "--consumer"),
        (["--wait"], "https://sqs/0/of-worker", "state_environment()"),
    ],
    ids=str,
)
def test_invalid_wait_options_exit_with_2_and_send_nothing(command, arguments, destination, says):
    result = command.run("good.csv", *arguments, variables=producer_variables(destination) | {"COLUMNS": "200"})
    assert result.exit_code == 2
    assert says in result.stderr
    assert command.world.calls() == []


def test_wait_names_the_subscribers_to_choose_from(command, monkeypatch):
    subscriptions = [
        producer_variables(topic) | ProducerSettings.to_environment(service=f"{name}-producer") | {"topic": topic[-6:]}
        for name, topic in {"Shop/billing": TOPIC, "Audit/trail": TOPIC, "Shop/returns": f"{TOPIC}-back"}.items()
    ]
    output = {"OutputKey": SUBSCRIPTIONS_OUTPUT, "OutputValue": json.dumps(subscriptions)}
    monkeypatch.setattr(Inventory, "outputs", lambda *_: [output])
    result = command.run("good.csv", "--topic", "orders", "--wait", variables={"COLUMNS": "200"})
    assert (result.exit_code, command.world.calls()) == (2, [])
    assert result.stderr.endswith("name one with --consumer, such as Audit/trail or Shop/billing\n")


def test_a_file_that_is_too_large_for_a_topic_is_sent_once_its_subscribers_accept_it(command, monkeypatch):
    subscription = producer_variables(TOPIC) | {"topic": "Orders"}

    def send(max_payload):
        listed = [subscription | ProducerSettings.to_environment(max_payload_bytes=max_payload)]
        output = {"OutputKey": SUBSCRIPTIONS_OUTPUT, "OutputValue": json.dumps(listed)}
        monkeypatch.setattr(Inventory, "outputs", lambda *_: [output])
        return command.run("good.csv", "--topic", "Orders", variables={"COLUMNS": "300"})

    assert "the strictest subscriber's max_payload applies" in send(max_payload=1).stderr
    assert send(max_payload=100).exit_code == 0


def test_wait_says_that_files_can_expire_if_the_function_cannot_start(command, monkeypatch):
    command._state_row = lambda _: None
    monkeypatch.setattr(StartCheck, "poll", Mock(side_effect=CannotStart("broken")))
    result = command.run("good.csv", "--wait")
    assert (result.exit_code, "expire" in result.stderr) == (3, True)


def test_wait_sends_nothing_if_two_consumers_read_the_queue(command):
    command.functions.append(consumer_function("second", QUEUE))
    result = command.run("good.csv", "--wait")
    assert (result.exit_code, command.world.queued()) == (2, [])
    assert "more than one consumer" in result.stderr
