"""Which stack output the CLI takes a publisher's settings from, and what it says if it can't read one."""

import json
from itertools import permutations

import pytest
from botocore.exceptions import ClientError

from claim_check.settings import SUBSCRIPTIONS_OUTPUT, WORKER_OUTPUT, ConsumerSettings, ProducerSettings
from claim_check.spec.state_settings import StateSettings
from claim_check_ops.discovery.catalog import Catalog
from claim_check_ops.discovery.inventory import DeploymentNotFound, Inventory
from claim_check_ops.discovery.producer_lookup import producer_settings
from claim_check_ops.shell import aws, terminal
from tests.support.fakes.aws_clients import FakeLambda
from tests.support.fakes.stacks import FakeStacks

variables = ProducerSettings.to_environment

PLACE = {"bucket": "payloads", "queue_url": "https://sqs/0/orders"}
STATE = StateSettings.to_environment(consumer="orders", table="inbox")
CONSUMER = ConsumerSettings.to_environment(**PLACE, service="Shop/orders", consumer="orders", inbox_table="inbox")
PRODUCER = variables(
    **PLACE,
    service="Shop/orders-producer",
    inline="never",
    inline_limit_bytes=900,
    fair_queues=True,
    before_send_seconds=7,
    wire_format="claim-check",
)
FOLLOWED = ("never", 900, True, 7, "claim-check")
EXTENDED = variables(wire_format="extended-client")


@pytest.fixture
def functions():
    return {"consumer": dict(CONSUMER)}


@pytest.fixture(autouse=True)
def stacks(monkeypatch, functions):
    stacks = FakeStacks({"Shop": outputs(PRODUCER | STATE)})
    monkeypatch.setattr(aws, "client", {"lambda": FakeLambda(functions), "cloudformation": stacks}.get)
    return stacks


def outputs(*documents):
    return {f"ProducerEnvironment{number}": json.dumps(document) for number, document in enumerate(documents)}


def looked_up(environment=None, **options):
    found = producer_settings(Catalog(Inventory(terminal.warn), environment or {}), **options)
    return found.inline, found.inline_limit_bytes, found.fair_queues, found.before_send_seconds, found.wire_format


@pytest.mark.parametrize(
    "options", [{}, {"pipeline": "Shop/orders"}, {"function": "consumer"}, {"queue_url": PLACE["queue_url"]}], ids=str
)
def test_every_way_to_select_a_pipeline_follows_its_output(options, capsys):
    assert looked_up(**options) == FOLLOWED
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize("names", [STATE, ConsumerSettings.to_environment(consumer="orders")])
def test_the_pipelines_own_output_is_chosen_in_any_order(stacks, names):
    of_the_app = PRODUCER | EXTENDED | variables(inline="auto")
    of_another_queue = PRODUCER | STATE | variables(queue_url="https://sqs/0/other", inline="auto")
    for documents in permutations([PRODUCER | names, of_the_app, of_another_queue, "not variables"]):
        stacks.outputs["Shop"] = outputs(*documents)
        assert looked_up() == FOLLOWED


def test_an_output_never_changes_the_wire_format(stacks):
    stacks.outputs["Shop"] = outputs(PRODUCER | STATE | EXTENDED, PRODUCER | STATE)
    assert looked_up() == FOLLOWED


def test_a_template_that_is_deployed_under_another_name_is_found(stacks):
    stacks.outputs = {"StackSet-1": stacks.outputs["Shop"]}
    assert looked_up() == FOLLOWED


@pytest.mark.parametrize(
    "producer",
    [
        variables(**PLACE, inline="auto", before_send_seconds=5),
        variables(**PLACE, inline="auto", before_send_seconds=5, service="orders-producer"),
        PRODUCER | variables(inline="auto", fair_queues=False),
    ],
)
def test_a_producers_own_variables_apply_only_if_it_is_named(functions, producer):
    functions["producer"] = producer
    assert looked_up(pipeline="Shop/orders") == FOLLOWED
    assert looked_up(function="producer")[0] == "auto"


@pytest.mark.parametrize("options", [{}, {"pipeline": "Shop/orders"}, {"queue_url": PLACE["queue_url"]}], ids=str)
def test_a_workers_pipeline_is_followed_despite_a_producer_with_other_variables(functions, stacks, options):
    stacks.outputs["Shop"][WORKER_OUTPUT] = json.dumps(functions.pop("consumer"))
    functions["producer"] = variables(**PLACE, inline="auto", before_send_seconds=5)
    assert looked_up(**options) == FOLLOWED
    assert looked_up(function="producer")[0] == looked_up(functions["producer"])[0] == "auto"


@pytest.mark.parametrize("producer, warns", [(variables(**PLACE), True), (PRODUCER, False)])
def test_unknown_workers_are_reported_only_if_the_producer_lacks_settings(functions, stacks, capsys, producer, warns):
    del functions["consumer"]
    functions["producer"] = producer
    stacks.denied = True
    assert looked_up() == looked_up(producer)
    assert ("may be ignored" in capsys.readouterr().err) == warns


def test_an_output_never_inlines_what_a_producer_keeps_out_of_messages(functions, stacks):
    functions["producer"] = PRODUCER
    stacks.outputs["Shop"] = outputs(PRODUCER | STATE | variables(inline="auto"))
    assert looked_up(pipeline="Shop/orders") == FOLLOWED


def test_a_function_that_publishes_to_a_topic_needs_no_output(functions, capsys):
    topic = "arn:aws:sns:us-east-1:000000000000:orders"
    functions["uploads"] = PRODUCER | variables(queue_url=topic, service="Shop/orders-uploads")
    assert looked_up(queue_url=topic) == FOLLOWED
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize("function", [{"producer": PRODUCER}, {"consumer": PRODUCER | CONSUMER}])
def test_a_function_with_the_producer_environment_needs_no_lookup(functions, stacks, capsys, function):
    functions.update(function)
    stacks.denied = True
    assert looked_up() == FOLLOWED
    assert capsys.readouterr().err == ""


def test_an_explicit_destination_takes_its_settings_from_the_environment():
    assert (looked_up(CONSUMER)[0], looked_up(**PLACE)[0]) == ("never", "never")
    assert looked_up(variables(inline="auto"), **PLACE)[0] == "auto"
    assert looked_up(PRODUCER, **PLACE) == FOLLOWED


@pytest.mark.parametrize(
    "service, code, fix",
    [
        ("Shop/orders", "AccessDenied", "allow cloudformation:DescribeStacks"),
        ("orders", "AccessDenied", "allow cloudformation:DescribeStacks and cloudformation:ListStacks"),
        ("Shop/orders", "Throttling", "try again"),
    ],
)
def test_a_failed_lookup_warns_and_keeps_payloads_out_of_the_queue(functions, stacks, capsys, *, service, code, fix):
    functions["consumer"] |= variables(service=service)
    stacks.error = ClientError({"Error": {"Code": code}}, "DescribeStacks")
    assert looked_up()[0] == "never"
    (warning,) = capsys.readouterr().err.splitlines()
    assert warning.startswith("Warning: The pipeline's inline")
    assert warning.endswith(f"{code}. Fix: {fix}")


@pytest.mark.parametrize("service, warns", [("Shop/orders", True), ("not-from-the-constructs", False)])
def test_a_missing_output_is_reported_only_for_a_pipeline_that_has_a_stack(functions, stacks, capsys, service, warns):
    functions["consumer"] |= variables(service=service)
    stacks.outputs["Shop"] = {}
    assert looked_up() == looked_up(**PLACE)
    assert ("No stack has a ProducerEnvironment output" in capsys.readouterr().err) == warns


def test_the_only_pipeline_is_not_a_default_if_it_subscribes_to_a_topic(stacks):
    topic = "arn:aws:sns:eu-west-1:123456789012:orders"
    subscription = PRODUCER | variables(queue_url=topic) | {"topic": "Orders"}
    stacks.outputs["Shop"][SUBSCRIPTIONS_OUTPUT] = json.dumps([subscription])
    with pytest.raises(DeploymentNotFound, match=r"pass --topic Orders\. .* pass --pipeline Shop/orders$"):
        looked_up()
    assert producer_settings(Catalog(Inventory(terminal.warn), {}), topic="Orders").queue_url == topic
    assert looked_up(pipeline="Shop/orders") == looked_up(function="consumer") == looked_up(PRODUCER) == FOLLOWED
