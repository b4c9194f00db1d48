"""``claim-check verify`` cleans up after an interrupt, and when another reader holds its message."""

from __future__ import annotations

import json
import signal
from collections.abc import Iterator
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from botocore.exceptions import ClientError
from typer.testing import CliRunner

from claim_check.messages.delivery import Delivery
from claim_check.settings import ConsumerSettings
from claim_check_ops.cli import app
from claim_check_ops.cli import verify as command
from claim_check_ops.discovery.catalog import Catalog
from claim_check_ops.discovery.inventory import DeployedFunction, Inventory
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.verify import plan
from claim_check_ops.operations.verify.checks import Check, Steps, run
from claim_check_ops.operations.verify.consumers import ConsumerTest
from claim_check_ops.shell import aws
from tests.support.status_world import QUIET_ALARM, TOPIC, VARIABLES, Command


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_interrupted_verify_still_cleans_up(number: signal.Signals, monkeypatch: pytest.MonkeyPatch) -> None:
    class Interrupted:
        name = "orders"

        def __init__(self, _: object) -> None:
            """Send nothing."""

        def checks(self) -> Iterator[Check]:
            yield Check("orders", "event", "completed", self.steps())

        def steps(self) -> Steps:
            yield "not received"
            signal.raise_signal(number)

        def clean_up(self, left: list[str]) -> None:
            left.append("asked to clean up")

    monkeypatch.setattr(Catalog, "functions", lambda *_: [DeployedFunction("orders", VARIABLES)])
    monkeypatch.setattr(Inventory, "stack_resources", lambda *_: [])
    monkeypatch.setattr(plan, "ConsumerTest", Interrupted)
    monkeypatch.setattr(
        command, "shared", lambda: SimpleNamespace(sqs=SimpleNamespace(meta=SimpleNamespace(endpoint_url="")))
    )
    done = CliRunner().invoke(app, ["verify", "Orders"])
    assert done.exit_code == 1
    assert "0 of 1 check passed" in done.stdout
    assert "Not deleted: asked to clean up" in done.stdout
    assert done.stdout.splitlines()[-1].startswith("Interrupted.")
    done = CliRunner().invoke(app, ["verify", "Orders", "--json"])
    assert (done.exit_code, "Interrupted." in done.stdout, "Interrupted." in done.stderr) == (1, False, True)


def test_verify_retries_deleting_its_test_message_when_another_reader_has_the_message_in_flight(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Two people can verify one stack at the same time."""
    ours = Delivery(sqs_message_id="1", receipt_handle="1", body="")
    answers = iter([[], [ours], []])  # the other command has held it, and given it back
    reader = SimpleNamespace(take=lambda _: next(answers), remove=lambda _: set(), keep=lambda: None)
    queue = SimpleNamespace(reader=lambda _: nullcontext(reader))
    monkeypatch.setattr(DeadLetterQueue, "of", lambda _: queue)
    test = ConsumerTest.__new__(ConsumerTest)
    test.settings = ConsumerSettings.__new__(ConsumerSettings)
    assert test._remove_dead_letters({"1"}) == set()


def test_result_omits_the_session_token_that_a_signature_error_quotes() -> None:
    def steps() -> Steps:
        yield "not applied"
        message = "No match.\n\nThe Canonical String for this request should have been\n'x-amz-security-token:SECRET'"
        raise ClientError({"Error": {"Code": "InvalidSignatureException", "Message": message}}, "ListRules")

    check = Check("orders", "event", "completed", steps())
    run([check], timeout=float("inf"))
    assert check.found.endswith("No match.")


@pytest.mark.parametrize(
    "subscriptions, error, exit_code",
    [(["PendingConfirmation"], None, 1), ([f"{TOPIC}:1"], None, 0), ([], "AuthorizationError", 0)],
)
def test_verify_fails_if_the_stacks_alarms_reach_nobody(
    monkeypatch: pytest.MonkeyPatch, subscriptions: list[str], error: str | None, exit_code: int
) -> None:
    cli = Command(monkeypatch)
    of_other_stack = QUIET_ALARM | {"AlarmName": "Other", "AlarmActions": [f"{TOPIC}-other"]}
    cli.services.cloudwatch.alarms = [QUIET_ALARM, of_other_stack]
    cli.services.sns.subscriptions = subscriptions
    cli.services.sns.error = error
    alarm = {"ResourceType": "AWS::CloudWatch::Alarm", "PhysicalResourceId": QUIET_ALARM["AlarmName"]}
    passing = SimpleNamespace(name="a", checks=lambda: [Check("a", "event", "ok", iter(["ok"]))], clean_up=len)
    sqs = SimpleNamespace(meta=SimpleNamespace(endpoint_url=""))
    monkeypatch.setattr(Catalog, "functions", lambda *_: [DeployedFunction("orders", VARIABLES)])
    monkeypatch.setattr(Inventory, "stack_resources", lambda *_: [alarm])
    monkeypatch.setattr(plan, "ConsumerTest", lambda _: passing)
    monkeypatch.setattr(command, "shared", lambda: SimpleNamespace(sqs=sqs))
    code, out, _ = cli.run("verify", "Shop", "--json")
    report = json.loads(out)
    assert (code, len(report["fixes"]), len(report["not_tested"])) == (exit_code, exit_code, bool(error))
    shown = cli.run("verify", "Shop")[1]
    assert ("'MetricAlarms[0].AlarmActions[1]'" in shown, "123456789012" in shown + out) == (bool(exit_code), False)


def test_scheduled_rule_that_is_named_like_a_subscription_is_not_tested(monkeypatch: pytest.MonkeyPatch) -> None:
    names = {"LogicalResourceId": "SubscriptionRenewalRule0123ABCD", "PhysicalResourceId": "renewal"}
    listings = {"Rules": [{"Name": "renewal", "ScheduleExpression": "rate(1 day)"}], "Targets": [{"Arn": "arn:other"}]}
    events = SimpleNamespace(list_event_buses=lambda: {"EventBuses": [{"Arn": "arn:default", "Name": "default"}]})
    sqs = SimpleNamespace(meta=SimpleNamespace(endpoint_url=""))
    monkeypatch.setattr(Inventory, "stack_resources", lambda *_: [{"ResourceType": "AWS::Events::Rule", **names}])
    monkeypatch.setattr(aws, "client", lambda _: events)
    monkeypatch.setattr(aws, "listed", lambda _client, _operation, field, **_: listings.get(field, []))
    monkeypatch.setattr(command, "shared", lambda: SimpleNamespace(sqs=sqs))
    done = CliRunner().invoke(app, ["verify", "Orders"], catch_exceptions=False)
    assert "Not tested: SubscriptionRenewalRule" in done.stdout
