"""What ``claim-check status`` prints, and its exit codes."""

import json
import re
from unittest.mock import Mock

import pytest

from claim_check.errors import Unavailable
from claim_check.settings import DeadLetterSettings, WebhookSettings
from claim_check.testing.clock import START
from claim_check_ops.discovery.inventory import Inventory
from claim_check_ops.operations.status import collect
from claim_check_ops.operations.status.facts import Alarm
from claim_check_ops.shell import aws
from tests.support.large_archive import LargeArchive
from tests.support.status_world import (
    DLQ,
    IN_FLIGHT,
    QUEUE,
    QUIET_ALARM,
    TOPIC,
    VARIABLES,
    VISIBLE,
    Command,
    row,
)


@pytest.fixture
def command(monkeypatch: pytest.MonkeyPatch) -> Command:
    return Command(monkeypatch)


def test_healthy_consumer_prints_a_summary_and_exits_with_0(command: Command) -> None:
    command.rows(row("IN_PROGRESS", "a"))
    code, out, _ = command.run("status", "--consumer", "documents")
    assert (code, out.splitlines()) == (
        0,
        [
            "healthy: 1 of 1 component",
            "account 123456789012, us-east-1, 2026-07-06T10:15:30Z",
            "",
            "  consumer   documents  oldest 2 min",
        ],
    )


def test_unhealthy_consumer_prints_its_findings_and_exits_with_1(command: Command) -> None:
    command.services.sqs.queues[DLQ] = VISIBLE
    code, out, _ = command.run("status")
    assert code == 1
    assert out.startswith("unhealthy: consumer documents (1 of 1 component)\n")
    assert out.endswith("! consumer   documents\n    dead-lettered messages: 1\n      claim-check dlq list\n")
    code, out, _ = command.run("status", "--json")
    found = json.loads(out)
    assert (code, found["healthy"], found["components"][0]["dead"]) == (1, False, 1)
    assert [one["about"] for one in found["findings"]] == ["documents"]


@pytest.mark.parametrize("code, error", [("AccessDenied", "rejected"), ("Throttling", "could not describe")])
def test_unreadable_queue_is_reported_as_unknown_and_exits_with_2(command: Command, code: str, error: str) -> None:
    command.services.sqs.error = code
    exit_code, out, _ = command.run("status")
    assert exit_code == 2
    assert out.startswith("unknown: consumer documents (1 of 1 component)\n")
    assert f"queue unknown: SQS {error}" in out
    command.rows(row("FAILED", "a", updated_at=START - 3601))
    assert command.run("status")[0] == 1, "something is wrong for certain"


@pytest.mark.parametrize(
    "subscriptions, error, exit_code, words",
    [
        ([], None, 1, "subscribe your address"),
        (["Deleted"], None, 1, "subscribe your address"),
        (["PendingConfirmation"], None, 1, "confirm the pending subscription"),
        (["PendingConfirmation", f"{TOPIC}:1"], None, 0, "healthy: 1 of 1"),
        ([], "AuthorizationError", 0, "could not be read (sns:ListSubscriptionsByTopic): AuthorizationError"),
        ([], "NotFound", 1, "topic doesn't exist"),
    ],
)
def test_an_alarm_topic_needs_a_confirmed_subscriber(
    command: Command, *, subscriptions: list[str], error: str | None, exit_code: int, words: str
) -> None:
    command.services.cloudwatch.alarms = [QUIET_ALARM, QUIET_ALARM | {"AlarmName": "Another"}]
    command.services.sns.subscriptions = subscriptions
    command.services.sns.error = error
    code, out, _ = command.run("status")
    assert (code, out.count(words)) == (exit_code, 1)
    assert (f"--notification-endpoint ADDRESS --topic-arn {TOPIC}" in out) == (exit_code == 1 and not error)


@pytest.mark.parametrize(
    "change",
    [{"ActionsEnabled": False}, {"AlarmDescription": "Someone else's"}, {"AlarmDescription": "other: #alarm-a"}],
)
def test_the_topic_of_an_unrelated_or_disabled_alarm_is_ignored(command: Command, change: dict[str, object]) -> None:
    command.services.cloudwatch.alarms = [QUIET_ALARM | change]
    assert command.run("status", "--consumer", "documents")[0] == 0


def test_alarm_topics_need_no_subscriber_on_the_emulator(command: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    command.services.cloudwatch.alarms = [QUIET_ALARM]
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:1")
    assert command.run("status")[0] == 0


def test_watch_refreshes_until_it_is_interrupted(command: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    seconds = []

    def sleep(one: float) -> None:
        seconds.append(one)
        command.services.sqs.queues[DLQ] = VISIBLE
        if len(seconds) == 2:
            raise KeyboardInterrupt

    monkeypatch.setattr("claim_check_ops.cli.status.time.sleep", sleep)
    code, out, _ = command.run("status", "--watch")
    assert (code, re.findall(r"^(\w+): ", out, re.MULTILINE)) == (1, ["healthy", "unhealthy"])


@pytest.mark.parametrize("options, stuck", [((), ["b", "a"]), (("--stuck-after", "60"), ["b", "a", "c", "d"])])
def test_suggested_command_lists_exactly_the_stuck_messages(command: Command, options, stuck) -> None:
    command.rows(
        row("FAILED", "a", updated_at=START - 3601),
        row("IN_PROGRESS", "b", lease_until=START - 3601, updated_at=START - 3700),
        row("IN_PROGRESS", "c", lease_until=START - 61, updated_at=START - 70),
        row("FAILED", "d", updated_at=START - 61),
        row("DEAD_LETTERED", "e", updated_at=START - 9000),
    )
    (finding,) = json.loads(command.run("status", "--json", *options)[1])["findings"]
    assert finding["what"] == f"{len(stuck)} messages are stuck"
    assert command.listed(*finding["command"].split()[3:])[0] == stuck


@pytest.mark.parametrize("after, code", [("1h", 0), ("12 min", 1), ("720", 1), ("0.5", 2), ("soon", 2)])
def test_stuck_after_option_accepts_a_unit(command: Command, after: str, code: int) -> None:
    command.rows(row("FAILED", "a", updated_at=START - 721))
    exit_code, out, err = command.run("status", "--stuck-after", after)
    assert exit_code == code
    assert ("inbox list --stuck --stuck-after 720" in out, "--stuck-after" in err) == (code == 1, code == 2)


@pytest.mark.parametrize(
    "count, text", [(1, "1 dead-lettered message is"), (1500, "at least 1,000 dead-lettered messages are")]
)
def test_archived_dead_letters_are_a_note(command: Command, monkeypatch: pytest.MonkeyPatch, count, text) -> None:
    s3 = LargeArchive("documents-dlq", count)
    monkeypatch.setenv(DeadLetterSettings.variable("archive_bucket"), "archive")
    monkeypatch.setattr(aws, "client", lambda name: s3 if name == "s3" else command.services.client(name))
    code, out, _ = command.run("status")
    assert code == 0
    assert f"    {text} waiting in the archive\n      claim-check dlq list\n" in out


@pytest.mark.parametrize(
    "state, attempts, last_code, is_failing",
    [
        ("FAILED", 1, "HandlerFailed", True),
        ("IN_PROGRESS", 2, "HandlerFailed", True),
        ("IN_PROGRESS", 1, "HandlerFailed", False),
        ("IN_PROGRESS", 2, "Paused", False),
        ("FAILED", 0, "Paused", False),
        ("FAILED", 0, "Rerun", False),
    ],
    ids=["awaits a retry", "in a retry", "redriven", "resumed", "paused", "rerun"],
)
def test_first_line_says_if_events_are_being_retried(command, state, attempts, last_code, is_failing):
    command.services.sqs.queues[QUEUE] = VISIBLE
    command.rows(row(state, "a", attempts=attempts, last_code=last_code))
    code, out, _ = command.run("status")
    lead = "events are failing and being retried: consumer " if is_failing else "healthy: 1 of 1 component"
    assert (code, out.startswith(lead)) == (0, True)
    document = json.loads(command.run("status", "--json")[1])
    assert (document["healthy"], document["components"][0]["state"]) == (True, "healthy")


def test_invalid_settings_of_one_function_do_not_hide_the_others(command: Command, monkeypatch) -> None:
    monkeypatch.delenv("CLAIM_CHECK_CONSUMER")
    edited = VARIABLES | {"CLAIM_CHECK_CONSUMER": "audit", "CLAIM_CHECK_MAX_ATTEMPTS": "0"}
    command.services.functions.functions = {"function": VARIABLES, "edited": edited}
    code, out, _ = command.run("status")
    assert (code, "consumer   documents" in out, "of edited unknown" in out) == (2, True, True)


BY_SECRET = "postgresql:///?sslmode=require&auth=arn:aws:secretsmanager:us-east-1:0:secret:"


@pytest.mark.parametrize(
    "own, other, is_shared",
    [
        pytest.param("postgresql://a@localhost/shop", "postgresql://b@localhost/shop?auth=iam", True, id="other login"),
        pytest.param(
            "postgresql://a@localhost/shop", "postgresql://b@localhost/other?auth=iam", False, id="other name"
        ),
        pytest.param(f"{BY_SECRET}production", f"{BY_SECRET}production", True, id="same secret"),
        pytest.param(f"{BY_SECRET}production", f"{BY_SECRET}staging", False, id="other secret"),
    ],
)
def test_consumers_share_a_database_if_its_host_and_name_or_its_secret_match(
    command, monkeypatch, own, other, is_shared
):
    monkeypatch.delenv("CLAIM_CHECK_CONSUMER")
    monkeypatch.setattr(
        "claim_check_ops.operations.status.postgres.database", Mock(side_effect=Unavailable("no server"))
    )
    urls = {"documents": own, "audit": other}
    command.services.functions.functions = {
        name: VARIABLES | {"CLAIM_CHECK_CONSUMER": name, "CLAIM_CHECK_INBOX_TABLE": url} for name, url in urls.items()
    }
    command.inbox.consumers = lambda **_: set(urls)
    assert ("but no function" not in command.run("status")[1]) == is_shared


@pytest.mark.parametrize("window, minutes, exit_code", [(300, 4, 0), (300, 8, 1), (0, 4, 1)])
def test_consumer_is_not_stalled_while_lambda_gathers_a_batch(command, monkeypatch, window, minutes, exit_code) -> None:
    command.services.functions.functions = {"function": VARIABLES}
    mappings = aws.event_source_mappings(command.services.functions)
    with_window = [mapping | {"MaximumBatchingWindowInSeconds": window} for mapping in mappings]
    monkeypatch.setattr(aws, "event_source_mappings", lambda _: with_window)
    command.services.sqs.queues[QUEUE] = IN_FLIGHT
    command.services.cloudwatch.metrics = {
        ("documents", "ApproximateNumberOfMessagesNotVisible"): [1] * minutes,
        ("documents", "ApproximateAgeOfOldestMessage"): [60 * minutes],
    }
    assert command.run("status", "--function", "function")[0] == exit_code


def test_deleted_queue_that_is_still_listed_is_ignored(command, monkeypatch) -> None:
    monkeypatch.delenv("CLAIM_CHECK_CONSUMER")
    command.services.functions.functions = {"function": VARIABLES}
    command.inbox.consumers = lambda **_: set()
    sqs = command.services.sqs
    sqs.missing = "https://sqs/0/Deleted-AAAAAAAA"
    sqs.queues |= {sqs.missing: {}, "https://sqs/0/Left-BBBBBBBB": VISIBLE}
    code, out, _ = command.run("status")
    assert (code, "Left-" in out, "Deleted-" in out) == (1, True, False)


def test_webhooks_without_endpoints_are_healthy(command, monkeypatch) -> None:
    webhooks = WebhookSettings.to_environment(table="hooks", secret="s")
    command.services.functions.functions = {"function": VARIABLES | webhooks}
    monkeypatch.setattr("claim_check_ops.operations.status.components._read_endpoints", lambda *_: [])
    assert command.run("status", "--component", "hooks")[0] == 0


def test_status_says_if_the_shells_variables_have_chosen_the_consumer(command) -> None:
    assert "unset them" in command.run("status")[1]
    assert json.loads(command.run("status", "--json")[1])["limitedByShell"] is True
    assert "unset them" not in command.run("status", "--consumer", "documents")[1]


@pytest.fixture
def stacks(command: Command, monkeypatch: pytest.MonkeyPatch) -> Command:
    """``Shop`` has a consumer, and another in a nested stack. ``Billing`` has one, and so does the shell."""
    command.services.functions.functions = {
        name: VARIABLES | {"CLAIM_CHECK_CONSUMER": name} for name in ("orders", "scans", "invoices")
    }
    nested = {"ResourceType": "AWS::CloudFormation::Stack", "PhysicalResourceId": "arn:aws:::0:stack/Shop-Scans/1"}
    resources = {
        "Shop": [{"PhysicalResourceId": "orders"}, {"PhysicalResourceId": "Shop-Errors"}, nested],
        "Shop-Scans": [{"PhysicalResourceId": "scans"}],
        "Network": [],
    }
    alarms = [Alarm(name=f"{stack}-Errors", component=f"{stack}/producer", runbook="") for stack in ("Shop", "Billing")]
    monkeypatch.setattr(Inventory, "stack_resources", lambda _, stack: resources[stack])
    monkeypatch.setattr(Inventory, "workers", lambda *_: [])
    monkeypatch.setattr(collect, "read_alarms", lambda _: alarms)
    return command


def test_stack_selects_its_own_and_its_nested_stacks_components_and_alarms(stacks: Command) -> None:
    document = json.loads(stacks.run("status", "--stack", "Shop", "--json")[1])
    assert {one["name"] for one in document["components"]} == {"orders", "scans", "Shop/producer"}
    assert not document["limitedByShell"]


@pytest.mark.parametrize(
    "words, problem",
    [("Network", "has no consumer"), ("Shop --consumer orders", "together"), ("Shop --function orders", "together")],
)
def test_stack_is_refused_if_it_has_no_component_or_conflicts(stacks: Command, words: str, problem: str) -> None:
    code, _, error = stacks.run("status", "--stack", *words.split())
    assert (code, problem in error) == (2, True)
