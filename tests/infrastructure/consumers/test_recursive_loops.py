"""Lambda's loop detection is turned off only for a handler that can publish to its own queue."""

import aws_cdk as cdk
import pytest
from aws_cdk import aws_lambda as lambda_
from aws_cdk.assertions import Template

from claim_check_cdk import ClaimCheckPipeline, MessageQueue
from tests.support.templates import HANDLER, PACKAGE, new_stack, notes_of, without_function

pytestmark = pytest.mark.slow


def pipeline_in(stack, construct_id="Pipeline", **arguments):
    return without_function(stack, construct_id, handler=HANDLER, handler_package=PACKAGE, **arguments)


def recursive_loop_of(pipeline):
    stack = cdk.Stack.of(pipeline.function)
    logical_id = stack.get_logical_id(pipeline.function.node.default_child)
    return Template.from_stack(stack).to_json()["Resources"][logical_id]["Properties"].get("RecursiveLoop")


def own_function(scope):
    code = lambda_.Code.from_inline("handler = None")
    return lambda_.Function(
        scope,
        "Own",
        code=code,
        handler="index.handler",
        runtime=lambda_.Runtime.PYTHON_3_14,
        timeout=cdk.Duration.minutes(3),
        memory_size=2048,
    )


GRANTS = {
    "function": lambda pipeline: pipeline.grant_publish(pipeline.function),
    "role": lambda pipeline: pipeline.grant_publish(pipeline.function.role, tenants=["acme"]),
    "queue construct": lambda pipeline: pipeline.queue.grant_publish(pipeline.consumer),
    "CDK queue": lambda pipeline: pipeline.queue.queue.grant_send_messages(pipeline.function),
}


@pytest.mark.parametrize("grant", GRANTS.values(), ids=GRANTS)
def test_recursive_loops_are_allowed_for_a_handler_that_can_publish_to_its_own_queue(grant):
    pipeline = pipeline_in(new_stack())
    grant(pipeline)
    assert recursive_loop_of(pipeline) == "Allow"


def test_synthesis_reports_that_it_allowed_a_recursive_loop():
    stack = new_stack()
    pipeline = pipeline_in(stack)
    pipeline.grant_publish(pipeline.function)
    assert len(notes_of(stack, "RecursiveLoop = Allow")) == 1


def test_recursion_is_allowed_when_a_lambda_alias_publishes_to_and_consumes_from_one_pipeline():
    stack = new_stack()
    queue = MessageQueue(cdk.Stack(stack.node.root, "Data"), "Queue", function_timeout=cdk.Duration.minutes(3))
    pipeline = ClaimCheckPipeline(stack, "Pipeline", queue=queue)
    alias = own_function(stack).add_alias("live")
    pipeline.grant_publish(alias)
    pipeline.add_consumer(alias)
    assert recursive_loop_of(pipeline) == "Allow"


@pytest.mark.parametrize("way", ["argument", "override"])
def test_an_explicit_recursive_loop_setting_takes_precedence(way):
    stack = new_stack()
    options = {"recursive_loop": lambda_.RecursiveLoop.TERMINATE} if way == "argument" else {}
    pipeline = pipeline_in(stack, function_options=options)
    pipeline.grant_publish(pipeline.function)
    if way == "override":
        pipeline.function.node.default_child.add_property_override("RecursiveLoop", "Terminate")
    assert recursive_loop_of(pipeline) == "Terminate"
    assert notes_of(stack, "RecursiveLoop") == []


def test_loop_detection_stays_on_for_a_function_that_publishes_to_another_pipeline():
    stack = new_stack()
    first = pipeline_in(stack, "First")
    second = pipeline_in(stack, "Second")
    second.grant_publish(first.function)
    assert (recursive_loop_of(first), recursive_loop_of(second)) == (None, None)
