"""Rules and subscriptions are deployed after their consumer, unless that would be a cycle."""

import aws_cdk as cdk
import pytest
from aws_cdk import aws_events as events
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Annotations, Match, Template

from claim_check_cdk import ClaimCheckPipeline, FifoOptions, S3Ingest
from tests.guarantees.changes.update import prerequisites
from tests.support.fargate import add_worker, make_service
from tests.support.templates import imported_vpc, make_function, make_stack

pytestmark = pytest.mark.slow

HANDLER = "claim_check.handlers:consumer"
ROUTES = ("AWS::Events::Rule", "AWS::SNS::Subscription")


def pipeline_with_routes(stack, name="Pipeline", *, partners=1, **options):
    pipeline = ClaimCheckPipeline(stack, name, alarms=False, **options)
    pipeline.subscribe(sns.Topic(stack, f"{name}Topic"))
    pipeline.subscribe(events.EventBus(stack, f"{name}Bus"))
    drops = s3.Bucket(stack, f"{name}Drops", versioned=True)
    for partner in range(partners):
        pipeline.load_from(drops, tenant_id=f"p{partner}", prefix=f"p{partner}/", suffix=".csv", once_per="name")
    return pipeline


def own_function(stack, name="Own"):
    return make_function(stack, name, timeout=cdk.Duration.minutes(3), memory_size=512)


def needs_of_routes(stack):
    """By route, what it is deployed after. `prerequisites` raises for a cycle."""
    template = Template.from_stack(stack).to_json()
    resources = template["Resources"]
    found = {name: needs for name, needs in prerequisites(template).items() if resources[name]["Type"] in ROUTES}
    assert found
    return found


def logical_id(construct):
    return cdk.Stack.of(construct).get_logical_id(construct.node.default_child)


def test_rules_and_subscriptions_are_deployed_after_the_function_and_the_s3_access_policies():
    stack = make_stack()
    pipeline = pipeline_with_routes(stack, partners=30, handler=HANDLER, isolate_tenants=True)
    routes = needs_of_routes(stack)
    policies = {logical_id(child) for child in pipeline.payload_role.node.children if "Policy" in child.node.id}
    assert all(needs >= {logical_id(pipeline.function), *policies} for needs in routes.values())


def test_subscriptions_and_eventbridge_rules_deploy_after_the_lambda_alias_of_the_consumer():
    stack = make_stack()
    pipeline = pipeline_with_routes(stack)
    alias = own_function(stack).add_alias("live")
    pipeline.add_consumer(alias)
    assert all(logical_id(alias) in needs for needs in needs_of_routes(stack).values())


def test_subscriptions_and_eventbridge_rules_deploy_after_the_ecs_service_of_the_worker():
    stack = make_stack()
    service = make_service(stack, vpc=imported_vpc(stack))
    add_worker(pipeline_with_routes(stack), service)
    expected = stack.get_logical_id(service.node.find_child("Service"))
    assert all(expected in needs for needs in needs_of_routes(stack).values())


def test_a_worker_in_another_stack_causes_no_dependency_cycle():
    stack = make_stack()
    other = make_stack("Workers", app=stack.node.root)
    add_worker(pipeline_with_routes(stack), make_service(other, vpc=imported_vpc(other)))
    needs_of_routes(stack)
    assert (stack.dependencies, other.dependencies) == ([], [stack])


def test_a_subscription_depends_on_its_queue_policies():
    stack = make_stack()
    ClaimCheckPipeline(stack, "Pipeline", alarms=False).subscribe(sns.Topic(stack, "Topic"))
    (needs,) = needs_of_routes(stack).values()
    assert len(needs & Template.from_stack(stack).find_resources("AWS::SQS::QueuePolicy").keys()) == 2


@pytest.mark.parametrize("fifo", [None, FifoOptions(on_poison="dead-letter")], ids=["standard", "fifo"])
def test_an_ingests_event_rule_depends_on_its_function_but_its_schedule_does_not(fifo):
    stack = make_stack()
    ingest = S3Ingest(stack, "Ingest", apply_put=HANDLER, apply_delete=HANDLER, through="eventbridge", fifo=fifo)
    waits = {"Schedule" in name: logical_id(ingest.function) in needs for name, needs in needs_of_routes(stack).items()}
    assert waits == {False: True, True: False}


def test_a_function_that_depends_on_its_rules_causes_an_info_message_instead_of_a_cycle():
    stack = make_stack()
    pipeline = pipeline_with_routes(stack, handler=HANDLER)
    pipeline.function.node.add_dependency(pipeline.queue)  # with the queue's policy, which refers to the rules
    rules = [needs for name, needs in needs_of_routes(stack).items() if "Rule" in name]
    assert [logical_id(pipeline.function) in needs for needs in rules] == [False, False]
    assert (
        len(Annotations.from_stack(stack).find_info("*", Match.string_like_regexp("its consumer depends on it"))) == 2
    )


def test_consumers_that_depend_on_each_others_rules_cause_no_cycle():
    stack = make_stack()
    first, second = (pipeline_with_routes(stack, name, handler=HANDLER) for name in ("First", "Second"))
    first.function.node.add_dependency(second.queue)
    second.function.node.add_dependency(first.queue)
    routes = needs_of_routes(stack)
    assert all(logical_id(first.function) in needs for name, needs in routes.items() if name.startswith("First"))


def test_rules_and_subscriptions_do_not_depend_on_a_conditionally_created_function():
    stack = make_stack()
    pipeline = pipeline_with_routes(stack, handler=HANDLER)
    is_on = cdk.CfnCondition(stack, "IsOn", expression=cdk.Fn.condition_equals(stack.region, "eu-west-1"))
    for part in (pipeline.function, pipeline.event_source):
        part.node.default_child.cfn_options.condition = is_on
    assert not any(logical_id(pipeline.function) in needs for needs in needs_of_routes(stack).values())
