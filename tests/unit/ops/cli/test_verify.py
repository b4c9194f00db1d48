"""``claim-check verify`` cleans up after itself, and its test events and objects disturb no handler."""

import json
import signal
from collections import defaultdict
from collections.abc import Iterator
from contextlib import nullcontext
from itertools import islice
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from botocore.exceptions import ClientError

from claim_check.messages.delivery import Delivery
from claim_check.settings import ConsumerSettings, IngestSettings
from claim_check.testing.ledger import InMemoryLedger
from claim_check_ops.cli import verify as command
from claim_check_ops.discovery.catalog import Catalog
from claim_check_ops.discovery.inventory import DeployedFunction, Inventory
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.verify import ingests, plan, routes
from claim_check_ops.operations.verify import plan as planning
from claim_check_ops.operations.verify.checks import Check, NotTested, Steps, run
from claim_check_ops.operations.verify.consumers import ConsumerTest, accepted_event, fields_matching
from claim_check_ops.shell import aws
from tests.support.cli import run_cli
from tests.support.ingest_world import BUCKET, SETTINGS, TOMBSTONE_SECONDS, IngestWorld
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
    done = run_cli("verify", "Orders")
    assert done.exit_code == 1
    assert "0 of 1 check passed" in done.stdout
    assert "Not deleted: asked to clean up" in done.stdout
    assert done.stdout.splitlines()[-1].startswith("Interrupted.")
    done = run_cli("verify", "Orders", "--json")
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
    done = run_cli("verify", "Orders")
    assert "Not tested: SubscriptionRenewalRule" in done.stdout


# --- Test events, which no subscriber may dead-letter -----------------------------------------------------------------

ORDERS_TOPIC = "arn:aws:sns:eu-west-1:111122223333:orders"
BUS = "arn:aws:events:eu-west-1:111122223333:event-bus/orders"


def consumer(**settings):
    return ConsumerSettings(consumer="c", bucket="b", queue_url="q", inbox_table="t", inbox_ttl_seconds=1, **settings)


def test_verify_picks_an_event_version_and_content_type_supported_by_all_receiving_subscribers():
    receives = consumer(event_types={"Scanned": (2, 3)}, content_types=("application/pdf",))
    other_type = consumer(event_types={"Paid": (1,)}, content_types=("text/csv",))
    other_tenant = consumer(tenants=("acme",), content_types=("text/csv",))
    event = accepted_event(consumer(event_types={"Scanned": (1, 2)}), [receives, other_type, other_tenant])
    assert (event.event_type, event.event_version, event.content_type) == ("Scanned", 2, "application/pdf")


def test_an_event_for_a_fifo_topic_has_a_group_even_if_the_queue_is_standard():
    assert accepted_event(consumer(), **fields_matching({}, f"{TOPIC}.fifo")).group_id
    assert accepted_event(consumer(), **fields_matching({}, ORDERS_TOPIC)).group_id is None


@pytest.mark.parametrize(
    "other, reason",
    [({"event_types": {"Scanned": (2,)}}, "no common version"), ({"content_types": ("image/*",)}, "no common content")],
)
def test_route_is_not_tested_if_a_subscriber_would_reject_the_event(other, reason):
    with pytest.raises(NotTested, match=reason):
        accepted_event(consumer(event_types={"Scanned": (1,)}, content_types=("text/csv",)), [consumer(**other)])


@pytest.mark.parametrize(
    "topic, conditions",
    [
        (ORDERS_TOPIC, {"cents": [{"numeric": [">", 100]}]}),
        (ORDERS_TOPIC, {"$or": [{"region": ["eu"]}, {"kind": ["b2b"]}]}),
        (BUS, {"correlationId": ["1"]}),
    ],
)
def test_verify_skips_a_subscription_when_its_filter_has_no_literal_value_to_match(topic, conditions):
    with pytest.raises(NotTested, match="cannot match the filter on"):
        fields_matching(conditions, topic)


@pytest.mark.parametrize("other_subscribers", [False, True])
def test_no_option_is_advised_for_a_destination_whose_subscribers_are_unknown(monkeypatch, other_subscribers):
    denied = ClientError({"Error": {"Code": "AuthorizationError"}}, "ListSubscriptionsByTopic")
    monkeypatch.setattr(routes, "subscriptions_to", Mock(side_effect=denied))
    with pytest.raises(NotTested, match=r"cannot be listed \(AuthorizationError\)$"):
        routes.Routes(other_subscribers=other_subscribers).to_destination(ORDERS_TOPIC)


# --- Test objects, on which no handler may run ------------------------------------------------------------------------


def ingest(name, prefix="in/"):
    own = {"name": name, "ledger_table": name, "filters": [{"prefix": prefix}], "max_object_bytes": 1000}
    handlers = {"apply_put": "a:put", "apply_delete": "a:delete"}
    variables = IngestSettings.to_environment(**SETTINGS | own | handlers, tombstone_seconds=TOMBSTONE_SECONDS)
    return DeployedFunction(name, variables)


@pytest.fixture
def stack(monkeypatch):
    world = IngestWorld()
    ledgers = defaultdict(InMemoryLedger)
    events = []
    handler = Mock(return_value=None)

    def put_object(**request):
        events.append(world.bucket.put(request["Key"], request["Body"]))
        return {}

    def plan(*components):
        monkeypatch.setattr(Catalog, "functions", lambda *_: components)
        return planning.plan_for("Stack", other_subscribers=False)

    def notify(name):
        assert world.handle(events[-1], ingester=world.ingester(handler, handler, ledger=ledgers[name])).acknowledged

    monkeypatch.setattr(ingests, "shared", lambda: Mock(s3=Mock(put_object=put_object)))
    monkeypatch.setattr(ingests, "DynamoDbLedger", lambda _, table: ledgers[table])
    monkeypatch.setattr(ingests, "StartCheck", Mock())
    monkeypatch.setattr(ingests, "delete_object", lambda _bucket, key, _: events.append(world.bucket.delete(key)))
    monkeypatch.setattr(Inventory, "stack_resources", lambda *_: [])
    monkeypatch.setattr(planning, "ConsumerTest", lambda _: Mock(checks=list))
    monkeypatch.setattr(planning.Plan, "add_file_route", Mock())
    return SimpleNamespace(plan=plan, notify=notify, handler=handler)


def test_a_slower_ingest_of_the_same_objects_is_awaited_and_calls_no_handler(stack):
    plan = stack.plan(ingest("first"), ingest("slower"), ingest("unrelated", "other/"))
    steps = plan.checks[0].steps
    assert next(steps) == "not applied"
    stack.notify("first")
    assert list(islice(steps, 3)) == ["applied"] * 3
    stack.notify("slower")
    assert next(steps, None) is None
    plan.tests[0].clean_up([])
    stack.notify("first")
    stack.notify("slower")
    stack.handler.assert_not_called()


@pytest.mark.parametrize("prefix, is_tested", [("in/", False), ("other/", True)])
def test_an_ingest_is_not_tested_if_a_consumer_would_load_the_object(stack, prefix, is_tested):
    location = {"bucket": BUCKET, "prefix": prefix, "tenant_id": "acme"}
    consumer = DeployedFunction(
        "loader", VARIABLES | ConsumerSettings.to_environment(bucket="own", load_from=[location])
    )
    plan = stack.plan(ingest("mirror"), consumer)
    assert (any(check.sent == "object" for check in plan.checks), bool(plan.not_tested)) == (is_tested, not is_tested)
