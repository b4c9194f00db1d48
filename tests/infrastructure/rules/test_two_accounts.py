"""Two stacks' names with a token refer to the same resource only if the token can have the same value in both."""

import aws_cdk as cdk
import pytest
from aws_cdk import Aws
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk import aws_sqs as sqs
from aws_cdk import aws_ssm as ssm
from aws_cdk.assertions import Template

from claim_check_cdk import ClaimCheckPipeline, ForeignMessages, Reconciler
from claim_check_cdk.base.same_resource import is_known_same_resource, is_same_resource
from claim_check_cdk.base.tokens import at_synth
from tests.support.retention import RETENTION_DAYS
from tests.support.templates import (
    accept,
    broken_rules_of,
    errors_of,
    make_function,
    make_stack,
    new_app,
    only,
    warnings_of,
    without_function,
)
from tests.support.templates import pipeline as with_function

pytestmark = pytest.mark.slow

HOME = cdk.Environment(account="111122223333", region="eu-west-1")
PLACES = {
    "same": HOME,
    "account": cdk.Environment(account="444455556666", region="eu-west-1"),
    "region": cdk.Environment(account="111122223333", region="us-east-1"),
    "unknown": None,
}


def two_stacks(place):
    app = make_stack(bundling=False).node.root
    return cdk.Stack(app, "One", env=HOME), cdk.Stack(app, "Two", env=PLACES[place])


def arn_of(service):
    return f"arn:{Aws.PARTITION}:{service}:{Aws.REGION}:{Aws.ACCOUNT_ID}:orders"


def with_reconcilers(place):
    stacks = two_stacks(place)
    for stack in stacks:
        bucket = s3.Bucket.from_bucket_name(stack, "Bucket", f"payloads-{Aws.ACCOUNT_ID}")
        pipeline = ClaimCheckPipeline(stack, "Orders", bucket=bucket, alarms=False)
        pipeline.subscribe(sns.Topic.from_topic_arn(stack, "Topic", arn_of("sns")))
        week = cdk.Duration.days(7)
        Reconciler(stack, "Reconciler", bucket=pipeline.bucket, consumers=[pipeline], keep_completed=week)
    return stacks


def test_a_reconciler_does_not_need_the_consumer_of_another_account():
    assert [warnings_of(stack, "keep-completed") for stack in with_reconcilers("account")] == [[], []]


def test_a_reconciler_needs_the_consumer_of_another_stack_in_its_account():
    first, _ = with_reconcilers("same")
    with pytest.raises(RuntimeError, match=r"keep_completed: .*Two/Orders"):
        first.node.root.synth()


@pytest.mark.parametrize(
    "name, shared_with",
    [
        (lambda: "payloads", {"same", "account", "region", "unknown"}),
        (lambda: f"payloads-{Aws.ACCOUNT_ID}", {"same", "region", "unknown"}),
        (lambda: f"payloads-{Aws.REGION}", {"same", "account", "unknown"}),
        (lambda: f"payloads-{Aws.ACCOUNT_ID}-{Aws.REGION}", {"same", "unknown"}),
        (lambda: f"payloads-{Aws.STACK_NAME}", set()),
        (lambda: cdk.Fn.import_value("payloads"), {"same", "account", "region", "unknown"}),
        (lambda: cdk.Token.as_string(at_synth(lambda: "payloads")), {"same", "account", "region", "unknown"}),
    ],
    ids=["literal", "account", "region", "both", "stack", "export", "lazy"],
)
@pytest.mark.parametrize("first", ["created", "imported"])
def test_a_bucket_is_shared_by_the_stacks_in_which_its_name_is_the_same(name, shared_with, first):
    def is_shared(place):
        one, two = two_stacks(place)
        text = name()
        if first == "created":
            bucket = s3.Bucket(one, "Bucket", bucket_name=text)
        else:
            bucket = s3.Bucket.from_bucket_name(one, "Bucket", text)
        return is_same_resource(bucket, s3.Bucket.from_bucket_name(two, "Bucket", text))

    assert set(filter(is_shared, PLACES)) == shared_with


@pytest.mark.parametrize("place", PLACES)
def test_a_queue_imported_from_the_current_environment_is_not_that_of_another(place):
    one, two = two_stacks(place)
    imported = sqs.Queue.from_queue_arn(two, "Queue", arn_of("sqs"))
    others = [sqs.Queue(one, "Created", queue_name="orders"), sqs.Queue.from_queue_arn(one, "Imported", arn_of("sqs"))]
    assert [is_same_resource(imported, other) for other in others] == [place in {"same", "unknown"}] * 2


@pytest.mark.parametrize("name", [None, "payloads", cdk.PhysicalName.GENERATE_IF_NEEDED], ids=["none", "own", "lazy"])
def test_a_reference_to_a_created_bucket_is_that_bucket_in_every_account(name):
    one, two = two_stacks("account")
    bucket = s3.Bucket(one, "Bucket", bucket_name=name)
    assert is_same_resource(bucket, s3.Bucket.from_bucket_name(two, "ByName", bucket.bucket_name))
    assert is_same_resource(bucket, s3.Bucket.from_bucket_arn(two, "ByArn", bucket.bucket_arn))


LOOKUPS = {
    "export": lambda _: cdk.Fn.import_value("shared"),
    "ssm": lambda stack: ssm.StringParameter.value_for_string_parameter(stack, "/shared"),
    "ssm construct": lambda stack: (
        ssm.StringParameter.from_string_parameter_name(stack, stack.node.id, "/shared").string_value
    ),
    "dynamic": lambda stack: ssm.StringParameter.value_for_string_parameter(stack, "/shared", 1),
}
OWN_VALUES = {
    "parameter": lambda stack: cdk.CfnParameter(stack, "Name", default="shared").value_as_string,
    "ssm parameter": lambda stack: (
        cdk.CfnParameter(stack, "Parameter", type="AWS::SSM::Parameter::Value<String>", default="/a").value_as_string
    ),
    "own export": lambda _: cdk.Fn.import_value(f"{Aws.STACK_NAME}-shared"),
    "own dynamic": lambda _: f"{{{{resolve:ssm:/{Aws.STACK_NAME}}}}}",
    "stack name": lambda _: Aws.STACK_NAME,
    "own path": lambda stack: ssm.StringParameter.from_string_parameter_name(stack, "Name", stack.node.id).string_value,
}


@pytest.mark.parametrize("source", LOOKUPS | OWN_VALUES)
def test_two_lookups_are_known_to_be_one_resource_only_in_one_account_and_region(source):
    def is_shared(place):
        arn_in = (LOOKUPS | OWN_VALUES)[source]
        topics = [sns.Topic.from_topic_arn(stack, "Topic", arn_in(stack)) for stack in two_stacks(place)]
        return is_known_same_resource(*topics)

    assert set(filter(is_shared, PLACES)) == ({"same"} if source in LOOKUPS else set())


@pytest.mark.parametrize("place", PLACES)
def test_a_created_topic_is_known_by_its_arn_anywhere_and_by_its_name_at_home(place):
    one, two = two_stacks(place)
    topic = sns.Topic(one, "Topic", topic_name="orders")
    assert is_known_same_resource(topic, sns.Topic.from_topic_arn(two, "ByArn", topic.topic_arn))
    assert is_known_same_resource(topic, sns.Topic.from_topic_arn(two, "ByName", arn_of("sns"))) == (place == "same")


def name_clashes(inbox_in, place="same"):
    stacks = two_stacks(place)
    for stack in stacks:
        without_function(stack, inbox=inbox_in(stack), consumer_name="orders")
    return len(errors_of(stacks[1], "consumer-name"))


@pytest.mark.parametrize("importer", [dynamodb.Table.from_table_name, dynamodb.Table.from_table_arn])
@pytest.mark.parametrize("source", LOOKUPS | OWN_VALUES)
def test_one_consumer_name_fails_if_two_stacks_look_up_the_same_inbox(source, importer):
    value_in = (LOOKUPS | OWN_VALUES)[source]
    assert name_clashes(lambda stack: importer(stack, "Inbox", value_in(stack))) == (source in LOOKUPS)


@pytest.mark.parametrize("place", ["account", "region", "unknown"])
def test_the_same_export_in_another_environment_is_another_inbox(place):
    assert not name_clashes(
        lambda stack: dynamodb.Table.from_table_name(stack, "Inbox", LOOKUPS["export"](stack)), place
    )


def test_one_consumer_name_fails_if_a_stack_imports_the_inbox_of_another_by_arn():
    one, two = two_stacks("same")
    table = without_function(one, consumer_name="orders").inbox.table
    arn = one.export_value(table.table_arn, name="inbox")
    without_function(two, consumer_name="orders", inbox=dynamodb.Table.from_table_arn(two, "Inbox", arn))
    assert len(errors_of(two, "consumer-name")) == 1


def test_two_stacks_may_read_one_imported_queue_under_one_consumer_name():
    one, two = two_stacks("same")
    inbox = dynamodb.Table.from_table_name(one, "Inbox", "inbox")
    orders = without_function(
        one, consumer_name="orders", inbox=inbox, queue=sqs.Queue.from_queue_arn(one, "Queue", arn_of("sqs"))
    )
    for stack in (one, two):
        make_function(
            stack, environment=orders.consumer_environment(), timeout=cdk.Duration.minutes(3), memory_size=512
        )
    assert not errors_of(two, "consumer-name")


def test_two_stacks_with_one_name_never_look_up_the_same_inbox():
    app = new_app()
    for name in ("Test", "Production"):
        stack = cdk.Stack(app, name, stack_name="shop")
        inbox = dynamodb.Table.from_table_name(stack, "Inbox", LOOKUPS["export"](stack))
        without_function(stack, inbox=inbox, consumer_name="orders")
    assert not errors_of(stack, "consumer-name")


@pytest.mark.parametrize(
    "places, source, errors",
    [
        ("same same", "export", 1),
        ("same same", "ssm", 1),
        ("same same", "own export", 0),
        ("same account", "export", 0),
        ("unknown unknown", "export", 0),
    ],
)
def test_one_consumer_name_fails_if_two_stages_in_one_account_look_up_the_same_inbox(places, source, errors):
    app = new_app()
    for name, place in zip(("Billing", "Shipping"), places.split(), strict=True):
        stack = cdk.Stack(cdk.Stage(app, name, env=PLACES[place]), "Stack")
        inbox = dynamodb.Table.from_table_name(stack, "Inbox", (LOOKUPS | OWN_VALUES)[source](stack))
        without_function(stack, inbox=inbox, consumer_name="orders")
    assert len(errors_of(stack, "consumer-name")) == errors


@pytest.mark.parametrize("shared", ["stack name", "queue"])
def test_two_stages_with_one_stack_name_or_one_queue_may_share_a_consumer_name(shared):
    app = new_app()
    for name in ("Blue", "Green"):
        stack = cdk.Stack(cdk.Stage(app, name, env=HOME), "Stack", stack_name=name if shared == "queue" else "shop")
        inbox = dynamodb.Table.from_table_name(stack, "Inbox", LOOKUPS["export"](stack))
        arn = cdk.Fn.import_value("queue" if shared == "queue" else name)
        queue = sqs.Queue.from_queue_attributes(stack, "Queue", queue_arn=arn, fifo=False)
        without_function(stack, inbox=inbox, queue=queue, consumer_name="orders")
    app.synth()
    assert not errors_of(stack, "consumer-name")


def test_a_stage_that_synthesizes_early_leaves_the_lazy_inbox_name_of_another_unresolved():
    one, two = stacks_in_two_stages()
    calls = []
    lazy = cdk.Token.as_string(at_synth(lambda: calls.append("resolved") or "lazy"))
    for stack, name in ((one, lazy), (two, "inbox")):
        without_function(stack, inbox=dynamodb.Table.from_table_name(stack, "Inbox", name), consumer_name="orders")
    cdk.Stage.of(two).synth()
    assert not calls


def stacks_in_two_stages():
    app = new_app()
    return [cdk.Stack(cdk.Stage(app, place, env=PLACES[place]), "Stack") for place in ("same", "account")]


def test_two_stages_may_each_consume_the_queue_of_their_own_account():
    stacks = stacks_in_two_stages()
    for stack in stacks:
        with_function(stack, queue=sqs.Queue.from_queue_arn(stack, "Queue", arn_of("sqs")))
    for stack in stacks:
        Template.from_stack(stack).resource_count_is("AWS::Lambda::EventSourceMapping", 1)


def test_a_bucket_in_another_stage_keeps_our_rule():
    one, two = stacks_in_two_stages()
    short = s3.LifecycleRule(expiration=cdk.Duration.days(2))
    without_function(two, bucket=s3.Bucket(one, "Bucket", bucket_name="payloads", lifecycle_rules=[short]))
    accept(one, "payload-retention")
    rules = only(Template.from_stack(one), "AWS::S3::Bucket")["LifecycleConfiguration"]["Rules"]
    assert [rule["ExpirationInDays"] for rule in rules] == [2, RETENTION_DAYS]


BUCKET_USES = {
    "payloads": lambda bucket: {"bucket": bucket},
    "foreign": lambda bucket: {
        "foreign": ForeignMessages(tenant_id="acme", event_type="Scan", allow_unverified=True, buckets=[bucket])
    },
}


@pytest.mark.parametrize("use", BUCKET_USES)
@pytest.mark.parametrize("days, rules", [(2, {"payload-retention"}), (90, set())])
def test_a_bucket_in_another_stage_fails_only_if_it_expires_payloads_early(use, days, rules):
    one, two = stacks_in_two_stages()
    bucket = s3.Bucket(one, "Bucket", bucket_name="payloads")
    without_function(two, **BUCKET_USES[use](bucket))
    bucket.add_lifecycle_rule(expiration=cdk.Duration.days(days))
    assert broken_rules_of(one) | broken_rules_of(two) == rules


@pytest.mark.parametrize("use", BUCKET_USES)
@pytest.mark.parametrize("days, rules", [(2, {"payload-retention"}), (90, set())])
def test_a_stage_that_reads_a_top_level_stacks_bucket_fails_only_if_it_expires_payloads_early(use, days, rules):
    app = new_app()
    shared = cdk.Stack(app, "Shared", env=HOME)
    staged = cdk.Stack(cdk.Stage(app, "Production", env=PLACES["account"]), "Stack")
    bucket = s3.Bucket(shared, "Bucket", bucket_name="payloads")
    without_function(staged, **BUCKET_USES[use](bucket))
    bucket.add_lifecycle_rule(expiration=cdk.Duration.days(days))
    assert broken_rules_of(staged) | broken_rules_of(shared) == rules


@pytest.mark.parametrize("use", BUCKET_USES)
def test_a_bucket_in_a_stage_that_is_already_synthesized_warns_like_an_imported_one(use):
    one, two = stacks_in_two_stages()
    bucket = s3.Bucket(one, "Bucket", bucket_name="payloads")
    cdk.Stage.of(one).synth()  # as CDK Pipelines does in add_stage()
    without_function(two, **BUCKET_USES[use](bucket))
    cdk.Stage.of(two).synth()
    (warning,) = warnings_of(two, "imported-bucket")
    assert f"{RETENTION_DAYS} days" in warning
