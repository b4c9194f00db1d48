"""An app that was written for 0.3, whose ``cdk.json`` has none of our flags, synthesizes or fails as it did then."""

from pathlib import Path

import aws_cdk as cdk
import pytest
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Annotations, Match, Template

from claim_check.aws import direct_client
from claim_check_cdk import (
    ClaimCheckFunction,
    ClaimCheckPipeline,
    ForeignMessages,
    MessageQueue,
    PayloadBucket,
)
from tests.support.wheels import write_files

pytestmark = pytest.mark.slow

FLAG = "claim-check:strict-template"
ONE_DAY = cdk.Duration.days(1)
HANDLER = "invoices.handler:handle"
PACKAGE = Path(__file__).parents[2] / "docs" / "examples" / "first_pipeline" / "invoices"
TOO_SHORT = r"(?s)1 d.*at least \d+ d"


def new_stack(**context):
    return cdk.Stack(cdk.App(context={"aws:cdk:bundling-stacks": [], **context}), "Stack")


def pipeline_in(stack, construct_id="Pipeline", **arguments):
    return ClaimCheckPipeline(stack, construct_id, handler=HANDLER, handler_package=PACKAGE, **arguments)


def texts(annotations):
    return "\n".join(str(annotation.entry.data) for annotation in annotations)


def warnings_of(stack):
    return texts(Annotations.from_stack(stack).find_warning("*", Match.any_value()))


def infos_of(stack):
    return texts(Annotations.from_stack(stack).find_info("*", Match.any_value()))


# --- What 0.3 rejected ----------------------------------------------------------------------------------------------


def payloads(stack, **arguments):
    bucket = PayloadBucket(stack, "Payloads", **arguments)
    bucket.retain_for(MessageQueue(stack, "Queue"))
    return bucket.bucket


def rule_as_argument(stack):
    payloads(stack, lifecycle_rules=[s3.LifecycleRule(id="short", expiration=ONE_DAY)])


def rule_added_later(stack):
    payloads(stack).add_lifecycle_rule(prefix="payloads/acme/", expiration=ONE_DAY)


def rule_that_archives(stack):
    glacier = s3.Transition(storage_class=s3.StorageClass.GLACIER, transition_after=ONE_DAY)
    payloads(stack).add_lifecycle_rule(transitions=[glacier])


def rule_for_old_versions(stack):
    payloads(stack, versioned=True).add_lifecycle_rule(noncurrent_version_expiration=ONE_DAY)


def short_lived_bucket(stack):
    return s3.Bucket(stack, "Files", versioned=True, lifecycle_rules=[s3.LifecycleRule(expiration=ONE_DAY)])


def rule_of_a_given_bucket(stack):
    pipeline_in(stack, bucket=short_lived_bucket(stack))


def rule_of_a_sender(stack):
    foreign = ForeignMessages(tenant_id="acme", event_type="Sent", buckets=[short_lived_bucket(stack)])
    pipeline_in(stack, foreign=foreign)


def invalid_setting(stack):
    pipeline_in(stack).function.add_environment("CLAIM_CHECK_MAX_ATTEMPTS", "many")


def incomplete_outbox_settings(stack):
    pipeline_in(stack).function.add_environment("CLAIM_CHECK_OUTBOX_TABLE", "outbox")


def oversized_environment(stack):
    pipeline_in(stack, handler_environment={"TERMS": "x" * 4096})


REJECTED = [
    (rule_as_argument, TOO_SHORT),
    (rule_added_later, TOO_SHORT),
    (rule_that_archives, TOO_SHORT),
    (rule_for_old_versions, TOO_SHORT),
    (rule_of_a_given_bucket, TOO_SHORT),
    (rule_of_a_sender, TOO_SHORT),
    (invalid_setting, "would not start: CLAIM_CHECK_MAX_ATTEMPTS"),
    (incomplete_outbox_settings, "would not start: CLAIM_CHECK_OUTBOX_"),
    (oversized_environment, "TERMS"),
]


@pytest.mark.parametrize("build, error", REJECTED, ids=[build.__name__ for build, _ in REJECTED])
def test_validation_errors_from_release_0_3_are_still_raised_when_no_feature_flags_are_set(build, error):
    stack = new_stack()
    build(stack)
    with pytest.raises(RuntimeError, match=error):
        Template.from_stack(stack)


@pytest.mark.parametrize("value", [False, "false"], ids=["boolean", "string"])
def test_setting_the_feature_flag_to_false_turns_errors_into_warnings(value):
    stack = new_stack(**{FLAG: value})
    rule_added_later(stack)
    invalid_setting(stack)
    warnings = warnings_of(stack)
    assert "[ack: claim-check:payload-retention]" in warnings
    assert "[ack: claim-check:settings]" in warnings


def test_a_retention_error_can_be_acknowledged():
    stack = new_stack()
    rule_added_later(stack)
    cdk.Annotations.of(stack).acknowledge_warning("claim-check:payload-retention")
    assert warnings_of(stack) == ""


def overridden_rule(stack):
    resource = payloads(stack).node.default_child
    resource.add_property_override("LifecycleConfiguration.Rules.0.ExpirationInDays", 1)


def overridden_queue_retention(stack):
    payloads(stack).add_lifecycle_rule(expiration=cdk.Duration.days(40))
    resource = stack.node.find_child("Queue").queue.node.default_child
    resource.add_property_override("MessageRetentionPeriod", cdk.Duration.days(14).to_seconds())


def replaced_own_rule(stack):
    own = s3.CfnBucket.RuleProperty(id="expire-payloads", status="Enabled", expiration_in_days=1)
    resource = payloads(stack).node.default_child
    resource.lifecycle_configuration = s3.CfnBucket.LifecycleConfigurationProperty(rules=[own])


def rule_that_archives_old_versions(stack):
    glacier = s3.NoncurrentVersionTransition(storage_class=s3.StorageClass.GLACIER, transition_after=ONE_DAY)
    payloads(stack, versioned=True).add_lifecycle_rule(noncurrent_version_transitions=[glacier])


def rule_for_dropped_files(stack):
    pipeline_in(stack).load_from(short_lived_bucket(stack), prefix="in/", tenant_id="acme", event_type="Dropped")


def overridden_setting(stack):
    resource = pipeline_in(stack).function.node.default_child
    resource.add_property_override("Environment.Variables.CLAIM_CHECK_MAX_ATTEMPTS", "many")


@pytest.mark.parametrize(
    "build, rule",
    [
        (overridden_rule, "payload-retention"),
        (overridden_queue_retention, "payload-retention"),
        (replaced_own_rule, "payload-retention"),
        (rule_that_archives_old_versions, "payload-retention"),
        (rule_for_dropped_files, "payload-retention"),
        (overridden_setting, "settings"),
    ],
)
def test_a_check_added_in_0_4_is_only_a_warning_without_the_feature_flag(build, rule):
    stack = new_stack()
    build(stack)
    assert f"[ack: claim-check:{rule}]" in warnings_of(stack)


# --- A handler that publishes to its own queue ----------------------------------------------------------------------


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
    # Lambda counts the rounds of a loop in a header, which 0.3 didn't send to SQS.
    sends_header = hasattr(direct_client, "add_recursion_detection_header")
    assert recursive_loop_of(pipeline) == ("Allow" if sends_header else None)


def test_synthesis_reports_that_it_allowed_a_recursive_loop():
    stack = new_stack()
    pipeline = pipeline_in(stack)
    pipeline.grant_publish(pipeline.function)
    assert infos_of(stack).count("RecursiveLoop = Allow") == 1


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
    assert "RecursiveLoop" not in infos_of(stack)


def test_loop_detection_stays_on_for_a_function_that_publishes_to_another_pipeline():
    stack = new_stack()
    first = pipeline_in(stack, "First")
    second = pipeline_in(stack, "Second")
    second.grant_publish(first.function)
    assert (recursive_loop_of(first), recursive_loop_of(second)) == (None, None)


# --- Imports that the asset doesn't have ----------------------------------------------------------------------------


def add_layer(function):
    arn = "arn:aws:lambda:eu-west-1:111122223333:layer:numpy:1"
    function.add_layers(lambda_.LayerVersion.from_layer_version_arn(function, "Layer", arn))


def override_code(function):
    function.node.default_child.add_property_override("Code", {"S3Bucket": "builds", "S3Key": "shop.zip"})


def assign_code(function):
    function.node.default_child.code = lambda_.CfnFunction.CodeProperty(s3_bucket="builds", s3_key="shop.zip")


def function_that_imports_numpy(folder):
    stack = cdk.Stack(cdk.App(context={FLAG: True}), "Stack")
    write_files(folder, {"shop/__init__.py": "", "shop/main.py": "import numpy\ndef handle(event, context): ..."})
    return ClaimCheckFunction(stack, "Function", handler="shop.main.handle", handler_package=folder / "shop").function


@pytest.mark.parametrize("supply", [add_layer, override_code, assign_code])
def test_a_missing_import_is_not_reported_if_a_layer_or_code_override_may_supply_it(tmp_path, supply):
    function = function_that_imports_numpy(tmp_path)
    supply(function)
    assert "numpy" not in warnings_of(function.stack)
