"""Each invocation gets one message, unless an argument asks for threads."""

import inspect
import json
import re
from decimal import Decimal

import pydantic
import pytest
from aws_cdk import CfnParameter, Duration, Size
from aws_cdk import aws_secretsmanager as secretsmanager
from aws_cdk.assertions import Template

from claim_check.settings import WORKER_OUTPUT, ConsumerSettings, IngestSettings
from claim_check.testing import run
from claim_check_cdk import (
    ClaimCheckPipeline,
    FifoOptions,
    InvalidSettingsError,
    PostgresStore,
    S3Ingest,
    WebhookDelivery,
)
from claim_check_cdk.consumers import props
from tests.support.fargate import add_worker, make_service
from tests.support.templates import imported_vpc, make_function, make_stack, only, resources

pytestmark = pytest.mark.slow

HANDLER = "claim_check.handlers:consumer"
MAPPING = "AWS::Lambda::EventSourceMapping"
ONE_MESSAGE = {"CLAIM_CHECK_CONCURRENCY": "1", "CLAIM_CHECK_ONE_MESSAGE": "true"}
THREADS = {"CLAIM_CHECK_CONCURRENCY": "10", "CLAIM_CHECK_ONE_MESSAGE": "false"}


def pipeline(stack, **arguments):
    ClaimCheckPipeline(stack, "Pipeline", handler=HANDLER, alarms=False, **arguments)


def own_function(stack, **arguments):
    function = make_function(stack, memory_size=512, timeout=Duration.minutes(3))
    ClaimCheckPipeline(stack, "Pipeline", alarms=False, **arguments).add_consumer(function)


def ingest(stack, **arguments):
    S3Ingest(stack, "Ingest", apply_put=HANDLER, apply_delete=HANDLER, reconcile=False, **arguments)


def worker(stack, **arguments):
    service = make_service(stack, vpc=imported_vpc(stack))
    add_worker(ClaimCheckPipeline(stack, "Pipeline", alarms=False, **arguments), service)


def webhooks(stack, **arguments):
    WebhookDelivery(stack, "Webhooks", **arguments)


def pipeline_with_size_token(stack):
    pipeline(stack, batch_size=CfnParameter(stack, "Size", type="Number").value_as_number)


def pipeline_with_window_token(stack):
    pipeline(stack, max_batching_window=Duration.seconds(CfnParameter(stack, "Window", type="Number").value_as_number))


def template_of(create, **arguments):
    stack = make_stack(bare=True)
    create(stack, **arguments)
    return Template.from_stack(stack)


def mode_in(variables):
    settings = {name.replace("_INGEST_", "_"): value for name, value in variables.items()}
    return {name: value for name, value in settings.items() if name in ONE_MESSAGE}


def variables_in(template):
    """The variables of the only worker, or else of the only function."""
    if not resources(template, "AWS::ECS::TaskDefinition"):
        return only(template, "AWS::Lambda::Function")["Environment"]["Variables"]
    (container,) = only(template, "AWS::ECS::TaskDefinition")["ContainerDefinitions"]
    return {entry["Name"]: entry["Value"] for entry in container["Environment"]}


def store_in(stack):
    return PostgresStore(secretsmanager.Secret.from_secret_name_v2(stack, "Database", "shop"))


@pytest.mark.parametrize("create", [pipeline, own_function, ingest])
@pytest.mark.parametrize("arguments, batch_size, mode", [({}, 1, ONE_MESSAGE), ({"batch_size": 10}, 10, THREADS)])
def test_the_batch_size_decides_the_mode_that_the_library_loads(create, arguments, batch_size, mode):
    stack = make_stack(bare=True)
    create(stack, **arguments)
    template = Template.from_stack(stack)
    assert only(template, MAPPING)["BatchSize"] == batch_size
    variables = variables_in(template)
    assert mode_in(variables) == mode
    texts = {name: value if isinstance(value, str) else "123" for name, value in variables.items()}
    settings = (IngestSettings if create is ingest else ConsumerSettings).from_environment(texts)
    assert (settings.one_message, settings.concurrency) == (batch_size == 1, batch_size)


@pytest.mark.parametrize(
    "create, arguments",
    [
        (pipeline, {"batch_size": 2, "concurrent_records": 1}),
        (pipeline, {"concurrent_records": 2}),
        (pipeline, {"max_batching_window": Duration.seconds(1)}),
        (pipeline_with_size_token, {}),
        (pipeline_with_window_token, {}),
        (worker, {"concurrent_records": 20}),
        (webhooks, {}),
        (webhooks, {"batch_size": None}),
    ],
)
def test_a_consumer_that_chose_threads_is_told_so(create, arguments):
    assert mode_in(variables_in(template_of(create, **arguments)))["CLAIM_CHECK_ONE_MESSAGE"] == "false"


@pytest.mark.parametrize(
    "arguments",
    [{"batch_size": 1}, {"batch_size": None}, {"concurrent_records": 1}, {"max_batching_window": Duration.seconds(0)}],
)
def test_arguments_that_fit_one_message_keep_that_mode(arguments):
    tested = ClaimCheckPipeline(make_stack(bare=True), "Pipeline", alarms=False, **arguments)
    assert mode_in(tested.consumer_environment()) == ONE_MESSAGE


@pytest.mark.parametrize("arguments, mode", [({}, ONE_MESSAGE), ({"batch_size": 10}, THREADS)])
def test_a_worker_gets_the_mode_in_its_container_and_its_stack_output(arguments, mode):
    template = template_of(worker, **arguments)
    assert mode_in(variables_in(template)) == mode
    (output,) = (output for name, output in template.to_json()["Outputs"].items() if WORKER_OUTPUT in name)
    _, parts = output["Value"]["Fn::Join"]
    assert mode_in(json.loads("".join(part for part in parts if isinstance(part, str)))) == mode


@pytest.mark.parametrize("batch_size, processes", [(None, 10), (10, 4)])
def test_postgresql_lowers_the_default_concurrency_only_for_threads(batch_size, processes):
    stack = make_stack(bare=True)
    pipeline(stack, store=store_in(stack), consumer_name="orders", batch_size=batch_size)
    assert only(Template.from_stack(stack), MAPPING)["ScalingConfig"] == {"MaximumConcurrency": processes}
    stack = make_stack(bare=True)
    worker(stack, store=store_in(stack), consumer_name="orders", batch_size=batch_size)
    assert only(Template.from_stack(stack), "AWS::ApplicationAutoScaling::ScalableTarget")["MaxCapacity"] == processes


def test_each_invocation_counts_as_one_connection():
    stack = make_stack(bare=True)
    with pytest.raises(InvalidSettingsError, match=r"(?s)101 connections.*lower max_concurrency.*\(on threads, "):
        pipeline(stack, store=store_in(stack), max_concurrency=101)


def test_the_function_is_sized_for_one_payload():
    template = template_of(pipeline, payload_access="memory", max_payload=Size.gibibytes(1))
    assert only(template, "AWS::Lambda::Function")["MemorySize"] == 192 + 1024


class Line(pydantic.BaseModel):
    sku: str
    quantity: int
    price: Decimal


def test_the_documented_expansion_factor_leaves_room_to_parse_a_large_order():
    factor = int(re.search(r"expansion_factor:.*?(?:use|about) (\d+)", inspect.getsource(props), re.DOTALL)[1])
    lines = [{"sku": str(number % 999), "quantity": 1, "price": 2} for number in range(550_000)]
    order = json.dumps(lines, separators=(",", ":")).encode()
    template = template_of(pipeline, payload_access="memory", max_payload=Size.mebibytes(20), expansion_factor=factor)
    # With the default payload_access, the library checks what parsing needs, instead of running out of memory.
    result = run(
        lambda message, _: message.parse(list[Line]),
        order,
        content_type="application/json",
        memory_size_mib=only(template, "AWS::Lambda::Function")["MemorySize"],
        interruptions=0,
    )
    assert result.error is None


def test_the_fix_for_too_little_memory_does_not_suggest_fewer_than_one_record():
    with pytest.raises(InvalidSettingsError, match=re.escape("lower max_payload or expansion_factor, or use")):
        pipeline(make_stack(bare=True), payload_access="memory", memory_size_mib=512)


def test_the_mode_does_not_change_the_queues():
    """Messages keep the receives that they used in batches, so a lower maxReceiveCount could dead-letter them."""
    arguments = {"fifo": FifoOptions(on_poison="dead-letter"), "retry_for": Duration.hours(1)}
    before, after = (template_of(pipeline, batch_size=size, **arguments) for size in (10, None))
    assert resources(after, "AWS::SQS::Queue") == resources(before, "AWS::SQS::Queue")


@pytest.mark.parametrize(
    "create, arguments",
    [
        (pipeline, {"max_batching_window": Duration.seconds(1)}),
        (pipeline, {"concurrent_records": 2}),
        (ingest, {"max_batching_window": Duration.seconds(1), "concurrent_records": 2}),
        (worker, {"concurrent_records": 20}),
    ],
)
def test_an_argument_that_turns_on_threads_implies_a_batch_of_ten(create, arguments):
    implied, stated = make_stack(bare=True), make_stack(bare=True)
    create(implied, **arguments)
    create(stated, batch_size=10, **arguments)
    assert Template.from_stack(implied).to_json() == Template.from_stack(stated).to_json()
