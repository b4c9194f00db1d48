"""`add_consumer` moves the mapping to an alias or version, and synthesis warns if one gets no messages."""

from types import SimpleNamespace

import aws_cdk as cdk
import pytest
from aws_cdk import aws_cloudwatch as cloudwatch
from aws_cdk import aws_codedeploy as codedeploy
from aws_cdk import aws_events as events
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Template

from claim_check_cdk import ClaimCheckPipeline, InvalidSettingsError, MessageQueue, S3Ingest
from tests.support.templates import (
    PACKAGE,
    make_function,
    make_stack,
    notes_of,
    only,
    resources,
    warnings_of,
    without_function,
)

pytestmark = pytest.mark.slow

HANDLER = "claim_check.handlers:consumer"
MAPPING = "AWS::Lambda::EventSourceMapping"


def make_pipeline(**options):
    stack = make_stack(bundling=False)
    return stack, ClaimCheckPipeline(stack, "Scans", **{"handler": HANDLER, "alarms": False, **options})


def test_only_the_target_of_the_mapping_changes():
    def synthesize(*, moved):
        stack, pipeline = make_pipeline(alarms=True)
        live = pipeline.function.add_alias("live")
        if moved:
            pipeline.add_consumer(live)
        pipeline.add_producer(live)
        pipeline.load_from(s3.Bucket(stack, "Drops"), tenant_id="acme", once_per="name")
        template = Template.from_stack(stack).to_json()
        (mapping,) = (resource for resource in template["Resources"].values() if resource["Type"] == MAPPING)
        target = live if moved else pipeline.function
        assert mapping["Properties"].pop("FunctionName") == stack.resolve(target.function_name)
        assert warnings_of(stack, "(idle-alias|unverified)") == []
        return template

    assert synthesize(moved=True) == synthesize(moved=False)


def test_a_setting_that_is_added_after_the_alias_publishes_a_new_version():
    def version(tenant):
        stack, pipeline = make_pipeline()
        pipeline.add_consumer(pipeline.function.add_alias("live"))
        pipeline.load_from(s3.Bucket(stack, "Drops"), tenant_id=tenant, once_per="name")
        return list(resources(Template.from_stack(stack), "AWS::Lambda::Version"))

    assert version("acme") != version("globex")


def test_a_new_library_layer_publishes_a_new_version(monkeypatch):
    def version(digest):
        asset = SimpleNamespace(path=PACKAGE, digest=digest)
        monkeypatch.setattr("claim_check_cdk.functions.library_layer.build_asset", lambda *_, **__: asset)
        stack = make_stack(bare=True)
        function = make_function(stack, timeout=cdk.Duration.minutes(3), memory_size=512)
        without_function(stack).add_consumer(function.add_alias("live"), library_layer=True)
        return list(resources(Template.from_stack(stack), "AWS::Lambda::Version"))

    assert version("old") != version("new")


def provisioned(function):
    return function.add_alias("live", provisioned_concurrent_executions=2)


def canary(function):
    live = function.add_alias("live")
    codedeploy.LambdaDeploymentGroup(function.stack, "Canary", alias=live)
    return live


def scaled(function):
    live = function.add_alias("live")
    live.add_auto_scaling(max_capacity=5)
    return live


def provisioned_version(function):
    return lambda_.Version(function.stack, "Warm", lambda_=function, provisioned_concurrent_executions=2)


def alias_of_provisioned_version(function):
    return lambda_.Alias(function.stack, "Live", alias_name="live", version=provisioned_version(function))


def snap_start(function):
    function.node.default_child.add_property_override("SnapStart.ApplyOn", "PublishedVersions")
    return function.current_version


@pytest.mark.parametrize(
    "make", [provisioned, canary, scaled, provisioned_version, alias_of_provisioned_version, snap_start]
)
def test_a_feature_that_gets_no_messages_is_a_warning_whose_fix_works(make):
    stack, pipeline = make_pipeline()
    make(pipeline.function)
    (warning,) = warnings_of(stack, "idle-alias")
    assert "add_consumer" in warning

    stack, pipeline = make_pipeline()
    pipeline.add_consumer(make(pipeline.function))
    provisioned(make_function(stack, "Unrelated"))
    assert warnings_of(stack, "") == []


def test_the_fix_works_for_a_function_of_the_app():
    stack, pipeline = make_pipeline(handler=None)
    pipeline.add_consumer(make_function(stack, timeout=cdk.Duration.minutes(3), memory_size=512))
    pipeline.add_consumer(provisioned(pipeline.function))
    assert ":live" in str(only(Template.from_stack(stack), MAPPING))


@pytest.mark.parametrize("fixed", [False, True])
def test_an_ingest_gets_a_fix_of_its_own(fixed):
    stack = make_stack(bundling=False)
    ingest = S3Ingest(stack, "Files", bucket=s3.Bucket(stack, "Drops"), apply_put=HANDLER, apply_delete=HANDLER)
    live = provisioned(ingest.function)
    if fixed:
        ingest.event_source.node.default_child.function_name = live.function_name
    assert ["function_name" in warning for warning in warnings_of(stack, "idle-alias")] == ([] if fixed else [True])


def test_template_rules_apply_through_the_alias():
    stack, pipeline = make_pipeline()
    pipeline.add_consumer(pipeline.function.add_alias("live"))
    pipeline.function.node.default_child.reserved_concurrent_executions = 1
    with pytest.raises(RuntimeError, match="claim-check:concurrency"):
        Template.from_stack(stack)


def test_a_canary_that_watches_a_route_does_not_form_a_dependency_cycle():
    stack, pipeline = make_pipeline()
    live = pipeline.function.add_alias("live")
    pipeline.add_consumer(live)
    pipeline.subscribe(events.EventBus(stack, "Events"))
    (rule,) = (child for child in pipeline.node.find_all() if isinstance(child, events.CfnRule))
    failed = cloudwatch.Metric(
        namespace="AWS/Events", metric_name="FailedInvocations", dimensions_map={"RuleName": rule.ref}
    )
    alarm = failed.create_alarm(stack, "Failed", threshold=1, evaluation_periods=1)
    codedeploy.LambdaDeploymentGroup(stack, "Canary", alias=live, alarms=[alarm])
    assert len(notes_of(stack, "its consumer depends on it")) == 1


def test_what_cannot_take_over_the_mapping_is_rejected():
    stack, pipeline = make_pipeline()
    version = pipeline.function.current_version
    elsewhere = lambda_.Alias(cdk.Stack(stack.node.root, "Other"), "Live", alias_name="live", version=version)
    with pytest.raises(InvalidSettingsError, match="same stack"):
        pipeline.add_consumer(elsewhere)
    with pytest.raises(InvalidSettingsError, match="library_layer"):
        pipeline.add_consumer(version, library_layer=True)
    with pytest.raises(InvalidSettingsError, match="pass one of its aliases"):
        pipeline.add_consumer(pipeline.function)
    other = make_function(stack, timeout=cdk.Duration.minutes(3), memory_size=512)
    with pytest.raises(InvalidSettingsError, match="only one consumer"):
        pipeline.add_consumer(other.add_alias("live"))


def test_replacing_the_queue_publishes_new_versions_of_its_consumer_and_its_producer():
    def versions(queue_name):
        stack = make_stack(bare=True)
        queue = MessageQueue(stack, "Orders", queue_name=queue_name, function_timeout=cdk.Duration.minutes(3))
        pipeline = without_function(stack, handler=HANDLER, queue=queue)
        producer = make_function(stack)
        producer.add_alias("live")
        pipeline.add_producer(producer)
        pipeline.add_consumer(pipeline.function.add_alias("live"))
        return set(resources(Template.from_stack(stack), "AWS::Lambda::Version"))

    before = versions("orders")
    assert len(before) == 2
    assert versions("orders") == before
    assert versions("renamed").isdisjoint(before)
