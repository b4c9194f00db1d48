"""`load_from` routes a bucket's events and grants access in any order of calls, and rejects invalid locations."""

import json

import aws_cdk as cdk
import pytest
from aws_cdk import aws_ecs as ecs
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_s3_notifications as notifications
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Annotations, Match, Template
from constructs import Construct

from claim_check_cdk import (
    PYTHON_RUNTIME,
    ClaimCheckPipeline,
    FifoOptions,
    ForeignMessages,
    InvalidSettingsError,
    RetentionTerms,
    S3Ingest,
)
from tests.support.fargate import make_service
from tests.support.pages import EXAMPLES
from tests.support.templates import errors_of, findings, make_stack, new_app, only, resources, statements

HANDLER = {"handler": "partners.handler:handle", "handler_package": EXAMPLES / "dropped_files" / "partners"}
ACME = {"prefix": "acme/", "suffix": ".csv", "tenant_id": "acme", "once_per": "upload"}
GLOBEX = {"prefix": "globex/", "tenant_id": "globex", "event_type": "Orders", "once_per": "upload"}
HERE = cdk.Environment(account="111122223333", region="eu-west-1")
CUSTOM = "Custom::S3BucketNotifications"
DAYS = cdk.Duration.days


def make_pipeline(stack, *, alarms=False, **options):
    return ClaimCheckPipeline(stack, "Pipeline", alarms=alarms, **options)


def imported(stack, construct_id="Drops"):
    return s3.Bucket.from_bucket_name(stack, construct_id, "drops")


def granted(template, text):
    """The statements of all roles that mention a text, by the logical ID of their policy."""
    policies = resources(template, "AWS::IAM::Policy").items()
    found = {name: [one for one in statements(policy) if text in str(one)] for name, policy in policies}
    return {name: matching for name, matching in found.items() if matching}


def load_from_variable(template):
    functions = resources(template, "AWS::Lambda::Function").values()
    (variables,) = [function["Environment"]["Variables"] for function in functions if "Environment" in function]
    return json.loads(variables["CLAIM_CHECK_LOAD_FROM"])


def test_the_routes_of_two_buckets_with_the_same_construct_id_keep_their_ids():
    """Another ID would replace a deployed rule and its queue of undelivered events."""
    stack = make_stack()
    pipeline = make_pipeline(stack)
    second = s3.Bucket.from_bucket_name(Construct(stack, "Globex"), "Drops", "other-drops")
    pipeline.load_from(imported(stack), **ACME)
    pipeline.load_from(second, **GLOBEX)
    ids = {child.node.id for child in pipeline.node.children}
    assert {"LoadFromDrops", f"LoadFromDrops{second.node.addr[-8:]}"} <= ids


def test_prefixes_in_one_bucket_share_a_rule_and_the_consumer_reads_only_those_prefixes():
    stack = make_stack()
    pipeline = make_pipeline(stack, **HANDLER, alarms=True)
    pipeline.load_from(imported(stack), **ACME)
    pipeline.load_from(imported(stack, "SameAgain"), **GLOBEX)
    template = Template.from_stack(stack)

    ((rule_id, rule),) = resources(template, "AWS::Events::Rule").items()
    keys = [{"wildcard": "acme/*.csv"}, {"prefix": "globex/"}]
    assert rule["EventPattern"] == {
        "source": ["aws.s3"],
        "detail-type": ["Object Created"],
        "detail": {"bucket": {"name": ["drops"]}, "object": {"key": keys}},
    }
    policies = resources(template, "AWS::SQS::QueuePolicy").values()
    allowed = [one for policy in policies for one in statements(policy) if one["Effect"] == "Allow"]
    assert [one["Condition"]["ArnLike"] for one in allowed] == [{"aws:SourceArn": {"Fn::GetAtt": [rule_id, "Arn"]}}] * 2
    (reads,) = granted(template, ":::drops/").values()
    assert {tuple(one["Action"]) for one in reads} == {("s3:GetObject", "s3:GetObjectVersion")}
    assert [text in str(reads) for text in ("drops/acme/*.csv", "drops/globex/*", "drops/*")] == [True, True, False]
    (entry,) = load_from_variable(template)
    assert [group["tenant_by_prefix"] for group in entry["groups"]] == [{"acme/": "acme"}, {"globex/": "globex"}]
    configured = only(template, "Custom::S3BucketNotifications")
    assert (configured["Managed"], configured["NotificationConfiguration"]) == (False, {"EventBridgeConfiguration": {}})
    assert any("AlarmsUndeliveredEvents" in name for name in resources(template, "AWS::CloudWatch::Alarm"))


@pytest.mark.parametrize("kind", ["new", "imported", "in another stack"])
@pytest.mark.slow
def test_load_from_with_a_customer_managed_key_adds_no_cdk_nag_finding(kind):
    def build(*, loads):
        stack = make_stack()
        home = make_stack("Storage", app=stack.node.root) if kind == "in another stack" else stack
        key = kms.Key(home, "Key", enable_key_rotation=True)
        if kind == "imported":
            bucket = s3.Bucket.from_bucket_attributes(home, "Drops", bucket_name="drops", encryption_key=key)
        else:
            bucket = s3.Bucket(home, "Drops", versioned=True, encryption_key=key)
        pipeline = make_pipeline(stack, **HANDLER, encryption_key=key)
        if loads:
            pipeline.load_from(bucket, **ACME)
        return stack, home

    stack, home = build(loads=True)
    assert "events.amazonaws.com" in str(only(Template.from_stack(home), "AWS::KMS::Key"))
    assert "EventBridgeConfiguration" in str(Template.from_stack(home).to_json())
    assert set(findings(stack, home)) == set(findings(*build(loads=False)))


def test_the_consumer_can_decrypt_with_the_buckets_key():
    stack = make_stack()
    bucket = s3.Bucket(stack, "Drops", versioned=True, encryption_key=kms.Key(stack, "DropKey"))
    make_pipeline(stack, **HANDLER).load_from(bucket, **ACME)
    ((decrypt,),) = granted(Template.from_stack(stack), "DropKey").values()
    assert decrypt["Action"] == "kms:Decrypt"


@pytest.mark.partly_slow(keep_every=4)
@pytest.mark.parametrize("loads_first", [True, False])
@pytest.mark.parametrize("consumer", ["add_consumer", "grant_worker", "add_worker"])
def test_load_from_works_before_or_after_the_consumer_is_added(consumer, loads_first):
    stack = make_stack()
    pipeline = make_pipeline(stack)

    def add():
        if consumer == "add_consumer":
            code = lambda_.Code.from_inline("pass")
            sizes = {"timeout": cdk.Duration.minutes(3), "memory_size": 1024}
            sizes["ephemeral_storage_size"] = cdk.Size.gibibytes(2)
            runtime = PYTHON_RUNTIME
            pipeline.add_consumer(lambda_.Function(stack, "Own", runtime=runtime, handler="a.b", code=code, **sizes))
        elif consumer == "grant_worker":
            pipeline.grant_worker(iam.Role(stack, "Own", assumed_by=iam.AccountRootPrincipal()))
        else:
            image = ecs.ContainerImage.from_registry("worker")
            pipeline.add_worker(
                make_service(stack, cpu=1024, memory_limit_mib=2048), image=image, handler=HANDLER["handler"]
            )

    steps = [lambda: pipeline.load_from(imported(stack), **ACME), add]
    for step in steps if loads_first else reversed(steps):
        step()
    template = Template.from_stack(stack)
    assert len(granted(template, "drops/acme/*.csv")) == 1
    written = template.to_json()
    places = ["CLAIM_CHECK_LOAD_FROM" in str(written[section]) for section in ("Resources", "Outputs")]
    assert places == [consumer != "grant_worker", consumer != "add_consumer"]
    assert ("WORKER_ROLE_ARN" in str(written["Outputs"])) == (consumer == "add_worker")


def test_load_from_raises_once_consumer_environment_has_been_called():
    stack = make_stack()
    pipeline = make_pipeline(stack)
    pipeline.load_from(imported(stack), **ACME)
    assert "acme/" in pipeline.consumer_environment()["CLAIM_CHECK_LOAD_FROM"]
    with pytest.raises(InvalidSettingsError, match="after the last load_from"):
        pipeline.load_from(imported(stack, "SameAgain"), **GLOBEX)


def test_load_from_works_with_filters_foreign_messages_and_tenant_isolation():
    stack = make_stack()
    bucket = imported(stack)
    pipeline = make_pipeline(
        stack,
        **HANDLER,
        event_types={"Orders": [1]},
        tenants=["acme", "globex"],
        content_types=["text/*"],
        isolate_tenants=True,
        foreign=ForeignMessages(buckets=[bucket], prefix="claims/{tenant}/"),
    )
    pipeline.load_from(bucket, **ACME)
    pipeline.load_from(bucket, **GLOBEX)
    (reader,) = granted(Template.from_stack(stack), "drops/acme/*.csv")
    assert "PayloadRole" in reader


def add_ingest(bucket, **options):
    handlers = {"apply_put": "catalogue.handlers:add", "apply_delete": "catalogue.handlers:remove"}
    package = EXAMPLES / "ingest" / "catalogue"
    stack = cdk.Stack.of(bucket)
    S3Ingest(stack, "Files", bucket=bucket, handler_package=package, reconcile=False, **handlers, **options)


def add_bridged_ingest(bucket):
    add_ingest(bucket, through="eventbridge")


def add_override(bucket):
    to_topic = {"Event": "s3:ObjectRemoved:*", "Topic": sns.Topic(cdk.Stack.of(bucket), "Topic").topic_arn}
    bucket.node.default_child.add_property_override("NotificationConfiguration.TopicConfigurations", [to_topic])


def add_notification(bucket):
    bucket.add_object_removed_notification(notifications.SnsDestination(sns.Topic(cdk.Stack.of(bucket), "Topic")))


def properties_of(bucket):
    stack = cdk.Stack.of(bucket)
    return resources(Template.from_stack(stack), "AWS::S3::Bucket")[stack.get_logical_id(bucket.node.default_child)]


def test_two_pipelines_merge_event_bridge_into_a_buckets_notifications_once_and_from_its_own_stack():
    app = new_app()
    storage = cdk.Stack(app, "Storage")
    bucket = s3.Bucket(storage, "Drops", versioned=True, enforce_ssl=True)
    stacks = [cdk.Stack(app, name) for name in ("One", "Two")]
    for stack in stacks:
        make_pipeline(stack).load_from(bucket, **ACME)

    assert "NotificationConfiguration" not in properties_of(bucket)
    assert [resources(Template.from_stack(stack), CUSTOM) for stack in stacks] == [{}, {}]
    (custom,) = Template.from_stack(storage).find_resources(CUSTOM).values()
    assert custom["Properties"]["BucketName"] == storage.resolve(bucket.bucket_name)
    assert custom["Properties"]["NotificationConfiguration"] == {"EventBridgeConfiguration": {}}
    assert custom["Properties"]["Managed"] is False
    assert storage.get_logical_id(bucket.policy.node.default_child) in custom["DependsOn"]


def test_removing_a_buckets_last_notification_updates_its_custom_resource_instead_of_deleting_it():
    """Its deletion would come last, and turn EventBridge off."""

    def logical_ids(*steps):
        stack = make_stack(bare=True)
        bucket = s3.Bucket(Construct(stack, "Storage"), "Drops", versioned=True)
        for step in steps:
            step(bucket)
        make_pipeline(stack).load_from(bucket, **ACME)
        return list(resources(Template.from_stack(stack), CUSTOM))

    assert logical_ids() == logical_ids(add_notification)


@pytest.mark.slow
@pytest.mark.parametrize("is_created", [True, False])
def test_adding_or_removing_load_from_keeps_the_notifications_of_another_import_in_its_stack(is_created):
    stack = make_stack(bare=True)
    bucket = s3.Bucket(stack, "Drops", bucket_name="drops", versioned=True) if is_created else imported(stack)
    make_pipeline(stack).load_from(bucket, **ACME)
    add_notification(imported(stack, "Again"))
    (other_id, other), (_, ours) = sorted(Template.from_stack(stack).find_resources(CUSTOM).items())
    assert other_id in ours["DependsOn"]
    assert (ours["DeletionPolicy"], other.get("DeletionPolicy")) == ("Retain", None)


@pytest.mark.slow
def test_the_resources_that_turn_on_event_bridge_get_the_buckets_condition():
    stack = make_stack(bare=True)
    bucket = s3.Bucket(cdk.Stack(stack.node.root, "Storage"), "Drops", bucket_name="drops", versioned=True)
    condition = cdk.CfnCondition(bucket.stack, "InEurope", expression=cdk.Fn.condition_equals(cdk.Aws.REGION, "eu"))
    bucket.node.default_child.cfn_options.condition = condition
    make_pipeline(stack).load_from(bucket, **ACME)
    made = Template.from_stack(bucket.stack).to_json()["Resources"].values()
    users = [one for one in made if bucket.stack.get_logical_id(bucket.node.default_child) in str(one)]
    assert {one.get("Condition") for one in users} == {"InEurope"}


@pytest.mark.slow
@pytest.mark.parametrize("loads_first", [True, False])
@pytest.mark.parametrize("add, kind", [(add_ingest, "QueueConfigurations"), (add_override, "TopicConfigurations")])
def test_a_bucket_with_a_notification_property_gets_event_bridge_there(add, kind, loads_first):
    stack = make_stack(bare=True)
    bucket = s3.Bucket(stack, "Drops", versioned=True)
    steps = [lambda: make_pipeline(stack).load_from(bucket, **ACME), lambda: add(bucket)]
    for step in steps if loads_first else reversed(steps):
        step()
    assert properties_of(bucket)["NotificationConfiguration"].keys() == {"EventBridgeConfiguration", kind}
    assert "BucketNotifications" not in str(Template.from_stack(stack).to_json())


@pytest.mark.slow
def test_the_cdks_function_stays_while_another_bucket_needs_it():
    stack = make_stack(bare=True)
    pipeline = make_pipeline(stack)
    first, second = (s3.Bucket(stack, name, versioned=True) for name in ("First", "Second"))
    add_override(first)
    pipeline.load_from(first, **ACME)
    pipeline.load_from(second, **ACME)
    template = Template.from_stack(stack)
    assert only(template, CUSTOM)["ServiceToken"]["Fn::GetAtt"][0] in resources(template, "AWS::Lambda::Function")


def custom_resource_in(stack):
    (custom,) = (one for one in stack.node.find_all() if getattr(one, "cfn_resource_type", None) == CUSTOM)
    return custom


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["created", "with notifications", "imported"])
def test_an_override_that_turns_event_bridge_off_in_the_custom_resource_fails_synthesis(kind):
    stack = make_stack(bare=True)
    bucket = imported(stack) if kind == "imported" else s3.Bucket(stack, "Drops", versioned=True)
    if kind == "with notifications":
        add_notification(bucket)
    make_pipeline(stack).load_from(bucket, **ACME)
    custom_resource_in(stack).add_property_deletion_override("NotificationConfiguration.EventBridgeConfiguration")
    assert ["EventBridge notifications = off" in error for error in errors_of(stack, "event-source")] == [True]


@pytest.mark.slow
def test_an_app_may_remove_the_custom_resource_of_an_imported_bucket():
    """The bucket's owner then turns EventBridge on."""
    stack = make_stack(bare=True)
    bucket = imported(stack)
    make_pipeline(stack).load_from(bucket, **ACME)
    bucket.node.try_remove_child("Notifications")
    assert resources(Template.from_stack(stack), CUSTOM) == {}


IMPORTS = {
    "name": lambda stack, _: imported(stack),
    "name attribute": lambda stack, bucket: s3.Bucket.from_bucket_name(stack, "Drops", bucket.bucket_name),
    "ARN attribute": lambda stack, bucket: s3.Bucket.from_bucket_arn(stack, "Drops", bucket.bucket_arn),
}


def loading_through(add, *references):
    """Return a stack with a pipeline for each way to refer to a bucket that is in another stack."""
    app = new_app()
    bucket = s3.Bucket(cdk.Stack(app, "Storage"), "Drops", bucket_name="drops", versioned=True)
    add(bucket)
    for number, refer in enumerate(references):
        stack = cdk.Stack(app, f"Loader{number}")
        make_pipeline(stack).load_from(refer(stack, bucket), **ACME)
    return stack


@pytest.mark.slow
@pytest.mark.parametrize(
    "add, kind",
    [(add, "name") for add in (add_ingest, add_bridged_ingest, add_override)]
    + [(add_notification, kind) for kind in IMPORTS],
)
def test_an_import_of_a_bucket_whose_notifications_the_app_overwrites_fails_synthesis(add, kind):
    (error,) = errors_of(loading_through(add, IMPORTS[kind]), "event-source")
    assert "'Loader0/Drops', an import" in error
    assert errors_of(loading_through(add, lambda _, bucket: bucket), ".*") == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "add, others",
    [
        (lambda _: None, []),
        (lambda bucket: bucket.enable_event_bridge_notification(), []),
        (lambda bucket: add_notification(imported(cdk.Stack.of(bucket), "Again")), []),
        (add_ingest, [lambda _, bucket: bucket]),
        (add_notification, [lambda _, bucket: bucket]),
    ],
)
def test_an_import_of_the_apps_own_bucket_is_accepted_if_event_bridge_stays_on(add, others):
    assert errors_of(loading_through(add, IMPORTS["name"], *others), ".*") == []


@pytest.mark.parametrize("delivery, days", [(0, 69), (15, 69), (20, 79)])
def test_payloads_and_inbox_rows_outlast_an_undelivered_event(delivery, days):
    stack = make_stack(bare=True)
    pipeline = make_pipeline(stack, retention_terms=RetentionTerms(delivery=DAYS(delivery)))
    pipeline.load_from(imported(stack), **ACME)
    assert [keeper.retention_plan().days for keeper in (pipeline.bucket, pipeline.inbox)] == [days, days]


@pytest.mark.slow
def test_a_shorter_dead_letter_retention_suits_a_bucket_that_keeps_files_for_60_days():
    def errors(**options):
        stack = make_stack(bare=True)
        bucket = s3.Bucket(stack, "Drops", versioned=True, lifecycle_rules=[s3.LifecycleRule(expiration=DAYS(60))])
        make_pipeline(stack, **options).load_from(bucket, **ACME)
        return errors_of(stack, ".*")

    (error,) = errors()
    assert "= 60 d: must be at least 69 d" in error
    assert "dead_letter_retention" in error
    assert errors(dead_letter_retention=DAYS(9)) == []


@pytest.mark.slow
@pytest.mark.parametrize("loads_first", [True, False])
def test_cdk_bucket_notifications_must_be_added_before_load_from(loads_first):
    stack = make_stack()
    bucket = s3.Bucket(stack, "Drops", versioned=True)
    steps = [
        lambda: make_pipeline(stack).load_from(bucket, **ACME),
        lambda: bucket.add_object_removed_notification(notifications.SnsDestination(sns.Topic(stack, "Topic"))),
    ]
    for step in steps if loads_first else reversed(steps):
        step()
    if loads_first:
        with pytest.raises(RuntimeError, match=r"call add_event_notification\(\) first"):
            Template.from_stack(stack)
    else:
        configured = only(Template.from_stack(stack), "Custom::S3BucketNotifications")["NotificationConfiguration"]
        assert configured.keys() == {"EventBridgeConfiguration", "TopicConfigurations"}


def test_loading_from_a_cross_account_bucket_warns_that_the_owner_must_forward_s3_events():
    stack = make_stack(env=HERE)
    bucket = s3.Bucket.from_bucket_attributes(stack, "Drops", bucket_name="drops", account="444455556666")
    make_pipeline(stack).load_from(bucket, **ACME)
    assert not resources(Template.from_stack(stack), "Custom::S3BucketNotifications")
    Annotations.from_stack(stack).has_warning("*", Match.string_like_regexp("default event bus of account 1111"))


@pytest.mark.slow
@pytest.mark.parametrize(
    "options, error",
    [
        (
            {"lifecycle_rules": [s3.LifecycleRule(expiration=cdk.Duration.days(7))]},
            "lifecycle rule without an ID = 7 d: must be",
        ),
        ({"server_access_logs_prefix": "acme/logs/"}, "stores its own access logs"),
    ],
)
def test_a_bucket_that_expires_files_early_or_logs_to_itself_fails_synthesis(options, error):
    stack = make_stack()
    make_pipeline(stack).load_from(
        s3.Bucket(stack, "Drops", **options), prefix="acme/", tenant_id="acme", once_per="name"
    )
    with pytest.raises(RuntimeError, match=error):
        Template.from_stack(stack)


@pytest.mark.partly_slow(keep_every=4)
@pytest.mark.parametrize(
    "of_pipeline, changed, argument",
    [
        ({"fifo": FifoOptions(on_poison="dead-letter")}, {}, "queue"),
        ({"tenants": ["globex"]}, {}, "tenant_id"),
        ({}, {"tenant_id": "a c m e"}, "tenant_id"),
        ({"event_types": {"Orders": [2]}}, {"event_type": "Orders"}, "event_type"),
        ({"content_types": ["application/pdf"]}, {}, "suffix"),
        ({}, {"suffix": "*.csv"}, "suffix"),
        ({}, {"prefix": "in/{tenant}/"}, "prefix"),
    ],
)
def test_the_validation_error_names_the_invalid_argument(of_pipeline, changed, argument):
    stack = make_stack()
    pipeline = make_pipeline(stack, **of_pipeline)
    with pytest.raises(InvalidSettingsError) as raised:
        pipeline.load_from(imported(stack), **ACME | changed)
    assert [mistake.argument for mistake in raised.value.mistakes] == [argument]


def test_load_from_rejects_an_overlapping_prefix_or_the_payload_bucket_or_a_cross_region_bucket():
    stack = make_stack(env=HERE)
    pipeline = make_pipeline(stack)
    pipeline.load_from(imported(stack), **ACME)
    far = s3.Bucket.from_bucket_attributes(stack, "Far", bucket_name="far", region="us-east-1")
    cases = [(imported(stack, "SameAgain"), "overlaps"), (pipeline.bucket.bucket, "payload bucket"), (far, "Region")]
    for bucket, error in cases:
        with pytest.raises(InvalidSettingsError, match=f"(?s)has 1 invalid setting.*{error}"):
            pipeline.load_from(bucket, prefix="acme", tenant_id="other", once_per="upload")
