"""`add_producer` connects a function to a pipeline, and warns if that bypasses the pipeline's topic."""

import json

import aws_cdk as cdk
import pytest
from aws_cdk import aws_events as events
from aws_cdk import aws_events_targets as targets
from aws_cdk import aws_iam as iam
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_sns as sns
from aws_cdk import aws_sns_subscriptions as subscriptions
from aws_cdk import aws_sqs as sqs
from aws_cdk.assertions import Template

from claim_check.settings import ProducerSettings
from claim_check.spec.wire_format import EVENT_SOURCE
from claim_check_cdk import (
    PYTHON_RUNTIME,
    ClaimCheckPipeline,
    InvalidSettingsError,
    Outbox,
    PipelineDashboard,
    ProducerFunction,
    UploadApi,
)
from tests.support.templates import (
    errors_of,
    imported_queue,
    make_function,
    make_stack,
    only,
    resources,
    warnings_of,
)

pytestmark = pytest.mark.slow

HANDLER = "claim_check.handlers:consumer"


@pytest.fixture
def stack():
    return make_stack(bundling=False)


def make_pipeline(stack, name="Pipeline", **options):
    return ClaimCheckPipeline(stack, name, alarms=False, **options)


def own_function(stack, name="Own"):
    return make_function(stack, name, timeout=cdk.Duration.minutes(3), memory_size=512)


@pytest.mark.parametrize("to_topic", [False, True])
def test_add_producer_is_equivalent_to_producer_environment_plus_grant_publish(to_topic):
    limits = {"tenants": ["acme"], "event_types": ["Placed"]}

    def template(*, by_hand):
        stack = make_stack()
        pipeline = make_pipeline(stack)
        function = make_function(stack)
        topic = sns.Topic(stack, "Topic") if to_topic else None
        if topic:
            pipeline.subscribe(topic)
        if by_hand:
            for name, value in pipeline.producer_environment(wire_format="extended-client", topic=topic).items():
                function.add_environment(name, value)
            pipeline.grant_publish(function, topic=topic, **limits)
        else:
            pipeline.add_producer(function, wire_format="extended-client", topic=topic, **limits)
        return Template.from_stack(stack).to_json()

    assert template(by_hand=False) == template(by_hand=True)


def test_each_function_gets_a_layer_in_its_own_stack(stack):
    other = make_stack("Other", app=stack.node.root)
    pipeline = make_pipeline(stack)
    pipeline.add_consumer(own_function(stack), library_layer=True)
    pipeline.add_producer(make_function(stack, "Near"), library_layer=True)
    pipeline.add_producer(make_function(other, "Far").add_alias("live"), library_layer=True)
    assert len(resources(Template.from_stack(stack), "AWS::Lambda::LayerVersion")) == 2
    template = Template.from_stack(other)
    (layer,) = resources(template, "AWS::Lambda::LayerVersion")
    function = only(template, "AWS::Lambda::Function")
    assert function["Layers"] == [{"Ref": layer}]
    assert "CLAIM_CHECK_QUEUE_URL" in function["Environment"]["Variables"]


def test_a_consumer_that_publishes_to_its_own_pipeline_keeps_its_service_name(stack):
    pipeline = make_pipeline(stack, handler=HANDLER, inline="never")
    pipeline.add_producer(pipeline.function)
    function = only(Template.from_stack(stack), "AWS::Lambda::Function")
    variables = function["Environment"]["Variables"]
    assert (variables["CLAIM_CHECK_SERVICE"], variables["CLAIM_CHECK_INLINE"]) == (pipeline.service, "never")
    assert function["RecursiveLoop"] == "Allow"


@pytest.mark.parametrize(
    "first, second",
    [("add_producer", "add_producer"), ("add_producer", "add_consumer"), ("add_consumer", "add_producer")],
)
def test_a_function_cannot_have_the_settings_of_two_pipelines(stack, first, second):
    function = own_function(stack)
    getattr(make_pipeline(stack, "First"), first)(function)
    with pytest.raises(InvalidSettingsError, match="function = 'Stack/Own': 'Stack/First' already uses it"):
        getattr(make_pipeline(stack, "Second"), second)(function)


def test_a_pipelines_consumer_cannot_be_added_as_a_topic_producer(stack):
    pipeline = make_pipeline(stack, handler=HANDLER)
    with pytest.raises(InvalidSettingsError, match="Outbox"):
        pipeline.add_producer(pipeline.function, topic=sns.Topic(stack, "Topic"))


@pytest.mark.parametrize("to_topic", [False, True])
def test_a_producer_that_is_added_again_is_advised_to_grant_the_other_tenant(stack, to_topic):
    pipeline, function = make_pipeline(stack), make_function(stack)
    topic = sns.Topic(stack, "Topic") if to_topic else None
    if topic:
        pipeline.subscribe(topic)
    pipeline.add_producer(function, tenants=["acme"], topic=topic)
    with pytest.raises(InvalidSettingsError, match="grant_publish") as caught:
        pipeline.add_producer(function, tenants=["globex"], topic=topic)
    assert "Outbox" not in str(caught.value)
    pipeline.grant_publish(function, tenants=["globex"], topic=topic)
    policy = str(only(Template.from_stack(stack), "AWS::IAM::Policy"))
    assert "tenants/acme/" in policy
    assert "tenants/globex/" in policy


def test_a_producer_can_keep_a_second_pipelines_settings_in_a_variable_of_its_own(stack):
    function, second = make_function(stack), make_pipeline(stack, "Second", queue=imported_queue(stack))
    make_pipeline(stack, "First").add_producer(function)
    with pytest.raises(InvalidSettingsError, match="to_json_string"):
        second.add_producer(function)
    second.grant_publish(function)
    function.add_environment("SECOND", stack.to_json_string(second.producer_environment()))
    variables = only(Template.from_stack(stack), "AWS::Lambda::Function")["Environment"]["Variables"]
    _, parts = variables["SECOND"]["Fn::Join"]
    deployed = "".join(part if isinstance(part, str) else "resolved" for part in parts)
    assert ProducerSettings.from_environment(json.loads(deployed)).queue_url.endswith("/111122223333/orders")


@pytest.mark.parametrize(
    "kind, wire_format, is_subscribed, warnings",
    [
        (events.EventBus, "extended-client", True, 1),
        (events.EventBus, "extended-client-legacy", True, 1),
        (events.EventBus, "extended-client", False, 0),
        (events.EventBus, "claim-check", True, 0),
        (sns.Topic, "extended-client", True, 0),
    ],
)
def test_the_extended_clients_format_is_an_error_only_on_a_bus(stack, kind, wire_format, is_subscribed, warnings):
    pipeline, topic = make_pipeline(stack), kind(stack, "Topic")
    pipeline.add_producer(make_function(stack), wire_format=wire_format, topic=topic)
    if is_subscribed:
        pipeline.subscribe(topic)
    assert len(errors_of(stack, "bus-wire-format")) == warnings


def test_all_mistakes_are_reported_together(stack):
    code = lambda_.Code.from_inline("exports.handler = () => {}")
    function = lambda_.Function(stack, "Node", runtime=lambda_.Runtime.NODEJS_22_X, code=code, handler="index.handler")
    with pytest.raises(InvalidSettingsError) as caught:
        make_pipeline(stack).add_producer(function, library_layer=True, tenants=["a/b"])
    assert [mistake.argument for mistake in caught.value.mistakes] == ["tenants", "library_layer"]


def test_an_imported_function_gets_the_grant_and_a_warning(stack):
    arn = stack.format_arn(service="lambda", resource="function:orders")
    role = iam.Role.from_role_name(stack, "Role", "orders")
    function = lambda_.Function.from_function_attributes(stack, "Imported", function_arn=arn, role=role)
    make_pipeline(stack).add_producer(function)
    (warning,) = warnings_of(stack, "producer-environment")
    assert "producer_environment()" in warning
    assert "sqs:SendMessage" in str(only(Template.from_stack(stack), "AWS::IAM::Policy"))


def test_a_publisher_to_a_topic_is_named_after_the_topic_and_watched(stack):
    topic = sns.Topic(stack, "Orders")
    pipeline = ClaimCheckPipeline(stack, "Billing")
    pipeline.subscribe(topic)
    pipeline.add_producer(make_function(stack), topic=topic)
    PipelineDashboard(stack, "Dashboard", pipeline=pipeline)
    template = Template.from_stack(stack)
    service = only(template, "AWS::Lambda::Function")["Environment"]["Variables"]["CLAIM_CHECK_SERVICE"]
    assert service == "Stack/Orders-producer"
    for kind in ("Alarm", "Dashboard"):
        assert service in json.dumps(resources(template, f"AWS::CloudWatch::{kind}"))


# --- Bypassing a topic ----------------------------------------------------------------------------------------------

TO_THE_QUEUE = {
    "add_producer": lambda stack, pipeline: pipeline.add_producer(make_function(stack, "Publisher")),
    "grant_publish": lambda stack, pipeline: pipeline.grant_publish(make_function(stack, "Publisher")),
    "ProducerFunction": lambda stack, pipeline: ProducerFunction(stack, "Publisher", pipeline=pipeline),
    "UploadApi": lambda stack, pipeline: UploadApi(stack, "Publisher", pipeline=pipeline),
    "Outbox": lambda stack, pipeline: Outbox(stack, "Publisher", destinations={"orders": pipeline}),
}


def subscribe_two(stack, first, topic):
    first.subscribe(topic)
    make_pipeline(stack, "Second", bucket=first.bucket).subscribe(topic)


@pytest.mark.parametrize("publisher", TO_THE_QUEUE)
def test_a_publisher_that_bypasses_a_shared_topic_is_an_error(stack, publisher):
    first = make_pipeline(stack)
    TO_THE_QUEUE[publisher](stack, first)
    subscribe_two(stack, first, sns.Topic(stack, "Topic"))
    (error,) = errors_of(stack, "bypassed-topic")
    assert all(f"'Stack/{name}'" in error for name in ("Publisher", "Topic", "Second"))


def test_a_direct_publish_grant_is_an_error_when_pipelines_in_two_stacks_share_an_event_bus(stack):
    first = make_pipeline(stack)
    subscribe_two(make_stack("Other", app=stack.node.root), first, events.EventBus.from_event_bus_name(stack, "B", "b"))
    first.grant_publish(iam.AccountPrincipal("444455556666"))
    (error,) = errors_of(stack, "bypassed-topic")
    assert "'Other/Second'" in error


TOPICS = {
    "created": sns.Topic,
    "imported": lambda stack, name: sns.Topic.from_topic_arn(stack, name, f"arn:aws:sns:eu-west-1:111122223333:{name}"),
}


@pytest.mark.parametrize("make_topic", TOPICS.values(), ids=TOPICS)
@pytest.mark.parametrize("in_other_stack", [False, True])
def test_bypassing_a_plain_queue_on_the_topic_is_an_error(stack, make_topic, in_other_stack):
    pipeline = make_pipeline(stack)
    topics = [make_topic(stack, name) for name in ("Orders", "Unrelated")]
    pipeline.subscribe(topics[0])
    pipeline.add_producer(make_function(stack, "Direct"))
    pipeline.add_producer(make_function(stack, "Advised"), topic=topics[0])
    home = make_stack("Other", app=stack.node.root) if in_other_stack else stack
    for topic in topics:
        topic.add_subscription(subscriptions.SqsSubscription(sqs.Queue(home, f"Of{topic.node.id}")))
    (error,) = errors_of(stack, "bypassed-topic")
    assert [name in error for name in ("Direct", "OfOrders", "OfUnrelated")] == [True, True, False]


@pytest.mark.parametrize("is_default_bus", [False, True])
def test_only_the_rules_that_could_get_an_event_count_as_bypassed(stack, is_default_bus):
    bus = (
        events.EventBus.from_event_bus_name(stack, "Bus", "default") if is_default_bus else events.EventBus(stack, "B")
    )
    pipeline = make_pipeline(stack)
    pipeline.subscribe(bus)
    pipeline.add_producer(make_function(stack))
    target = targets.SqsQueue(sqs.Queue(stack, "Plain"))
    sources = {"Ours": [EVENT_SOURCE], "OfS3": ["aws.s3"], "OfAws": events.Match.prefix("aws.")}
    for name, source in sources.items():
        pattern = events.EventPattern(source=source)
        events.Rule(stack, name, event_bus=None if is_default_bus else bus, event_pattern=pattern, targets=[target])
    events.Rule(stack, "Nightly", schedule=events.Schedule.cron(minute="0", hour="1"), targets=[target])
    (error,) = errors_of(stack, "bypassed-topic")
    assert ": 'Stack/Ours'. Fix" in error


def test_no_warning_is_given_when_every_publisher_reaches_all_subscribers_of_the_topic(stack):
    topic = sns.Topic(stack, "Topic")
    first = make_pipeline(stack, handler=HANDLER)
    subscribe_two(stack, first, topic)
    first.grant_publish(first.function)
    first.grant_publish(make_function(stack, "ToTopic"), topic=topic)
    first.add_producer(ProducerFunction(stack, "Moved", pipeline=first).function, topic=topic)
    alone = make_pipeline(stack, "Alone")
    alone.subscribe(sns.Topic(stack, "OwnTopic"))
    alone.grant_publish(make_function(stack, "ToAlone"))
    assert errors_of(stack, "bypassed-topic") == []


def test_granting_queue_access_fails_only_when_the_function_does_not_publish_to_the_topic(stack):
    topic = sns.Topic(stack, "Topic")
    first = make_pipeline(stack)
    subscribe_two(stack, first, topic)
    code = lambda_.Code.from_inline("def handler(event, context): pass")
    options = {"runtime": PYTHON_RUNTIME, "code": code, "handler": "index.handler"}
    moved, left_behind = (lambda_.Function(stack, name, **options) for name in ("Moved", "LeftBehind"))
    first.add_producer(moved, topic=topic)
    first.grant_publish(moved)
    first.grant_publish(left_behind)
    (error,) = errors_of(stack, "bypassed-topic")
    assert "'Stack/LeftBehind'" in error


def test_the_bypassed_topic_warning_can_be_acknowledged(stack):
    first = make_pipeline(stack)
    subscribe_two(stack, first, sns.Topic(stack, "Topic"))
    first.grant_publish(make_function(stack))
    cdk.Annotations.of(first).acknowledge_warning("claim-check:bypassed-topic")
    assert errors_of(stack, "bypassed-topic") == []


def test_a_producer_function_can_publish_to_the_topic(stack):
    topic = sns.Topic(stack, "Topic")
    first = make_pipeline(stack)
    for pipeline in (first, make_pipeline(stack, "Second", bucket=first.bucket)):
        pipeline.subscribe(topic)
    ProducerFunction(stack, "Producer", pipeline=first, topic=topic)
    template = Template.from_stack(stack)
    variables = only(template, "AWS::Lambda::Function")["Environment"]["Variables"]
    assert variables["CLAIM_CHECK_QUEUE_URL"] == stack.resolve(topic.topic_arn)
    policy = str(only(template, "AWS::IAM::Policy"))
    assert "sns:Publish" in policy
    assert "PipelineQueue" not in policy
    assert errors_of(stack, "bypassed-topic") == []


def test_add_consumer_after_add_producer_raises_an_error_that_gives_the_right_order(stack):
    pipeline = make_pipeline(stack)
    function = own_function(stack)
    pipeline.add_producer(function)
    with pytest.raises(InvalidSettingsError, match=r"call add_consumer\(\) before add_producer\(\)"):
        pipeline.add_consumer(function)


def test_function_options_can_turn_tracing_off(stack):
    options = {"tracing": lambda_.Tracing.DISABLED}
    ProducerFunction(stack, "Producer", pipeline=make_pipeline(stack), function_options=options)
    template = Template.from_stack(stack)
    assert "TracingConfig" not in only(template, "AWS::Lambda::Function")
    assert "xray:" not in str(template.to_json())
