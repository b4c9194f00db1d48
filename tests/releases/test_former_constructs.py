"""CDK apps of earlier releases still run, with the same effect, and the stacks that they deployed update safely.

``0.1/constructs`` and ``0.2/constructs`` have source files of those releases, without docstrings, as users copied
them. ``resources.json`` lists the resources with data that 0.1 synthesized.
"""

import importlib
import json
import subprocess
import sys
import warnings
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from types import ModuleType

import aws_cdk as cdk
import pytest
from aws_cdk import Duration, RemovalPolicy, Size, assertions
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Template

import claim_check_cdk as library
from claim_check.retry import Backoff, receive_count_for
from claim_check.settings import ConsumerSettings, OutboxSettings
from claim_check_cdk import (
    ClaimCheckFunction,
    ClaimCheckPipeline,
    FifoOptions,
    InvalidSettingsError,
    MessageQueue,
    Outbox,
    PayloadBucket,
    Reconciler,
    RetentionPlan,
    RetentionTerms,
    S3Ingest,
)
from claim_check_cdk._compat.former_arguments import ARGUMENTS
from claim_check_cdk._compat.former_names import FORMER_MODULES, MOVED_NAMES
from claim_check_cdk.packaging.bundling import package_folder
from stacks.documents_stack import DocumentsStack
from stacks.orders_stack import OrdersStack
from stacks.settings import Settings
from tests.support.templates import findings, flags, imported_queue, make_function, only, resources

pytestmark = pytest.mark.slow

RELEASES = Path(__file__).parent
KEEP = {"claim-check:compatibility": "0.1"}
PACKAGE = package_folder("claim_check_examples")
HANDLER = {"handler": "claim_check_examples.documents:handle", "handler_package": PACKAGE}
INGEST = {
    "apply_put": "claim_check_examples.inventory:add",
    "apply_delete": "claim_check_examples.inventory:remove",
    "handler_package": PACKAGE,
}
WITH_DATA = {"AWS::DynamoDB::Table", "AWS::Logs::LogGroup", "AWS::S3::Bucket", "AWS::SQS::Queue"}


def new_app(context=None):
    return cdk.App(context={**flags(), "aws:cdk:bundling-stacks": [], **(context or {})})


def new_stack(context=None):
    return cdk.Stack(new_app(context), "Stack")


def bare_pipeline(stack, construct_id="Pipeline", **arguments):
    """For a test that needs neither its function nor its alarms."""
    return ClaimCheckPipeline(stack, construct_id, alarms=False, **arguments)


def template_of(stack):
    return Template.from_stack(stack).to_json()


def variables_of_functions(stack):
    functions = resources(Template.from_stack(stack), "AWS::Lambda::Function").values()
    return [function["Environment"]["Variables"] for function in functions]


@contextmanager
def deprecated(replacement):
    """The block warns, names the replacement, and points at this file."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        yield
    assert {(warning.category, warning.filename) for warning in caught} == {(DeprecationWarning, __file__)}
    assert any(replacement in str(warning.message).partition("Fix:")[2] for warning in caught)


def former(name):
    with deprecated("use "):
        return getattr(library, name)


# --- Stacks that 0.1 deployed ---------------------------------------------------------------------------------------


def assert_keeps(stack, recorded_as):
    recorded = json.loads((RELEASES / "0.1/constructs/resources.json").read_text(encoding="utf-8"))[recorded_as]
    template = template_of(stack)
    assert set(recorded["outputs"]) <= template.get("Outputs", {}).keys()
    for logical_id, was in recorded["resources"].items():
        resource = template["Resources"][logical_id]
        properties = resource.get("Properties", {})
        names = (properties.get(name) for name in ("BucketName", "QueueName", "TableName", "LogGroupName"))
        rules = properties.get("LifecycleConfiguration", {}).get("Rules", [])
        days = {rule["Id"]: rule.get("ExpirationInDays") for rule in rules}
        assert (resource["Type"], next(filter(None, names), None)) == (was["type"], was["name"]), logical_id
        assert was["days"].items() <= days.items(), logical_id


def test_compatibility_mode_keeps_the_resources_and_metrics_of_the_documents_stack():
    app = new_app(KEEP)
    settings = replace(Settings.from_context(app.node), environment="production")
    stack = DocumentsStack(app, "Documents", settings=settings)
    assert_keeps(stack, "Documents")
    variables = variables_of_functions(stack)
    assert [each["CLAIM_CHECK_COMPATIBILITY"] for each in variables] == ["0.1"] * 5
    alarms = resources(Template.from_stack(stack), "AWS::CloudWatch::Alarm").values()
    watched = {pair["Value"] for alarm in alarms for pair in alarm.get("Dimensions", ()) if pair["Name"] == "service"}
    emitted = {value for each in variables for name, value in each.items() if name.endswith("_SERVICE")}
    assert watched == emitted == {"documents", "documents-producer", "documents-uploads", "documents-reconciler"}
    assert findings(stack) == []


def test_in_compatibility_mode_the_orders_stack_deletes_no_completed_payloads():
    app = new_app(KEEP)
    stack = OrdersStack(app, "Orders", settings=Settings.from_context(app.node))
    assert "s3:DeleteObject" not in json.dumps(template_of(stack))


def test_compatibility_mode_is_set_on_standalone_and_user_defined_lambda_functions():
    stack = new_stack({"claim-check:compatibility": 0.1})
    ClaimCheckFunction(stack, "Bare")
    bare_pipeline(stack).add_consumer(
        lambda_.Function(
            stack,
            "Own",
            code=lambda_.Code.from_inline("..."),
            handler="index.handler",
            runtime=lambda_.Runtime.PYTHON_3_14,
            timeout=Duration.minutes(3),
            memory_size=512,
        )
    )
    assert [each["CLAIM_CHECK_COMPATIBILITY"] for each in variables_of_functions(stack)] == ["0.1", "0.1"]


def test_in_compatibility_mode_reconcilers_in_two_stacks_can_share_a_name():
    app = new_app(KEEP)
    services = []
    for name in ("First", "Second"):
        stack = cdk.Stack(app, name)
        pipeline = bare_pipeline(stack)
        services.append(Reconciler(stack, "Reconciler", bucket=pipeline.bucket, consumers=[pipeline]).service)
    assert services == ["Reconciler", "Reconciler"]


def test_an_unknown_compatibility_value_is_rejected():
    with pytest.raises(InvalidSettingsError, match=r"claim-check:compatibility = '0\.2': must be 0\.1"):
        ClaimCheckPipeline(new_stack({"claim-check:compatibility": "0.2"}), "Pipeline")


@pytest.mark.parametrize("name", ["DlqSampler", "DlqArchive"])
def test_deprecated_monitors_keep_their_logical_ids_and_members(name):
    stack = new_stack()
    watch = former(name)(
        stack,
        "Watch",
        queue=MessageQueue(stack, "Queue"),
        consumer_name="orders",
        removal_policy=RemovalPolicy.RETAIN,
    )
    sampler = watch if name == "DlqSampler" else watch.sampler
    assert sampler.sampler.function is sampler.function is watch.function
    assert sampler.every.to_hours() == 1
    assert watch.undelivered.node.default_child.cfn_options.deletion_policy == cdk.CfnDeletionPolicy.RETAIN
    assert_keeps(stack, name)


def test_the_dlq_archive_uses_the_given_bucket_and_retention_and_kms_key():
    stack = new_stack()
    bucket = s3.Bucket(stack, "Own")
    archive = former("DlqArchive")(
        stack,
        "Watch",
        queue=MessageQueue(stack, "Queue"),
        consumer_name="orders",
        keep=Duration.days(60),
        margin=Duration.days(4),
        bucket=bucket,
        encryption_key=kms.Key(stack, "Key"),
    )
    assert (archive.bucket, archive.keep.to_days(), archive.archive_after.to_days()) == (bucket, 60, 10)
    assert "kms:Decrypt" in actions_after(stack, archive.grant_operator)
    rules = only(Template.from_stack(stack), "AWS::S3::Bucket")["LifecycleConfiguration"]["Rules"]
    assert [rule["ExpirationInDays"] for rule in rules] == [60, 60]


def actions_after(stack, grant):
    """The policy of a new role after a grant, as text."""
    role = iam.Role(stack, "Grantee", assumed_by=iam.AccountRootPrincipal())
    grant(role)
    return json.dumps(stack.resolve(role.node.find_child("DefaultPolicy").document))


def test_the_deprecated_imported_bucket_construct_rejects_an_expiration_that_is_too_short():
    stack = new_stack()
    payloads = former("ImportedPayloadBucket")(
        stack,
        "Payloads",
        bucket=s3.Bucket(stack, "Own"),
        expiration=Duration.days(39),
        encryption_key=kms.Key(stack, "Key"),
    )
    bare_pipeline(stack, bucket=payloads)
    actions = actions_after(stack, payloads.grant_read)
    assert "kms:Decrypt" in actions
    assert "GetObjectVersion" not in actions
    cdk.Annotations.of(stack).acknowledge_warning("claim-check:payload-expiry")  # the tests have the strict flag
    assert "LifecycleConfiguration" not in only(Template.from_stack(stack), "AWS::S3::Bucket")

    stack = new_stack()
    bucket = s3.Bucket.from_bucket_name(stack, "Theirs", "theirs")
    payloads = former("ImportedPayloadBucket")(stack, "Payloads", bucket=bucket, expiration=Duration.days(3))
    payloads.retain_for(MessageQueue(stack, "Queue"))
    with pytest.raises(RuntimeError, match="expiration = 3 d: must be at least 39 d"):
        template_of(stack)


def test_grant_read_allows_kms_decrypt_for_an_imported_extended_client_bucket():
    stack = new_stack()
    theirs = library.ExtendedClientBucket(
        stack,
        "Old",
        bucket=s3.Bucket.from_bucket_name(stack, "Theirs", "theirs"),
        expiration=Duration.days(90),
        encryption_key=kms.Key(stack, "Key"),
    )
    assert "kms:Decrypt" in actions_after(stack, theirs.grant_read)


def test_grant_consume_lets_the_consumer_use_the_kms_key_of_an_imported_dlq():
    stack = new_stack()
    queue = MessageQueue(stack, "Queue", dead_letter_queue=imported_queue(stack), encryption_key=kms.Key(stack, "Key"))
    assert "kms:GenerateDataKey" in actions_after(stack, queue.grant_consume)


# --- Message groups -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("tenant_groups", [True, False])
def test_every_producer_gets_an_environment_variable_when_tenant_groups_are_disabled(tenant_groups):
    stack = new_stack()
    fifo = FifoOptions(on_poison="block", tenant_groups=tenant_groups)
    pipeline = ClaimCheckPipeline(stack, "Pipeline", fifo=fifo, alarms=False, **HANDLER)
    library.ProducerFunction(stack, "Producer", pipeline=pipeline)
    library.UploadApi(stack, "Uploads", pipeline=pipeline)
    outbox = Outbox(stack, "Outbox", destinations={"orders": pipeline})
    expected = None if tenant_groups else "false"
    publishing = [each for each in variables_of_functions(stack) if "CLAIM_CHECK_QUEUE_URL" in each]
    assert [each.get("CLAIM_CHECK_TENANT_GROUPS") for each in publishing] == [expected] * 3
    assert destination_of(stack, outbox).producer.tenant_groups is tenant_groups
    assert ("tenant_groups" in json.dumps(template_of(stack)).lower()) is not tenant_groups


def destination_of(stack, outbox):
    """The settings that an application loads, with a name for each reference."""

    def text(value):
        if isinstance(value, str):
            return value
        return "".join(map(text, value["Fn::Join"][1])) if "Fn::Join" in value else "name"

    variables = {name: text(value) for name, value in stack.resolve(dict(outbox.stage_environment())).items()}
    return OutboxSettings.from_environment(variables).destinations["orders"]


# --- Arguments and values -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("value", ["park", "continue"])
def test_deprecated_poison_policy_names_are_treated_as_dead_letter(value):
    with deprecated("'dead-letter'"):
        assert FifoOptions(on_poison=value) == FifoOptions(on_poison="dead-letter")


def test_outbox_treats_the_deprecated_poison_policy_named_park_as_continue():
    stack = new_stack()
    outbox = Outbox(stack, "Outbox")
    with deprecated("'continue'"):
        outbox.add_destination("orders", bare_pipeline(stack), on_poison="park")
    assert destination_of(stack, outbox).on_poison == "continue"


def required_arguments(name, stack):
    if name in {"Outbox", "ProducerFunction", "Reconciler", "UploadApi"}:
        pipeline = bare_pipeline(stack, "Other")
        if name == "Reconciler":
            return {"bucket": pipeline.bucket, "consumers": [pipeline]}
        return {"destinations": {"orders": pipeline}} if name == "Outbox" else {"pipeline": pipeline}
    return {"ClaimCheckPipeline": HANDLER, "S3Ingest": INGEST}.get(name, {})


WITH_REMOVAL_POLICY = [
    path.partition(":")[2].partition(".")[0] for path in ARGUMENTS if "removal_policy" in ARGUMENTS[path]
]


@pytest.mark.parametrize("name", WITH_REMOVAL_POLICY)
def test_removal_policy_applies_only_to_the_data_of_its_own_construct(name):
    assert len(WITH_REMOVAL_POLICY) == 15
    stack = new_stack()
    arguments = required_arguments(name, stack)
    with deprecated("RemovalPolicies"):
        construct = getattr(library, name)(stack, "Tested", removal_policy=RemovalPolicy.DESTROY, **arguments)
    if hasattr(construct, "retain_for"):
        construct.retain_for(MessageQueue(stack, "Other"))
    with_data = {key: each for key, each in template_of(stack)["Resources"].items() if each["Type"] in WITH_DATA}
    destroyed = {key for key, each in with_data.items() if each["DeletionPolicy"] == "Delete"}
    assert destroyed == {key for key in with_data if key.startswith("Tested")} != set()
    assert not any(with_data[key].get("Properties", {}).get("DeletionProtectionEnabled") for key in destroyed)


def test_the_deprecated_removal_policy_argument_retains_only_resources_that_hold_data():
    stack = new_stack()
    with deprecated("RemovalPolicies"):
        ClaimCheckPipeline(stack, "Pipeline", removal_policy=RemovalPolicy.RETAIN, **HANDLER)
    kept = {each["Type"] for each in template_of(stack)["Resources"].values() if each.get("DeletionPolicy") == "Retain"}
    assert kept == WITH_DATA


def function_with(stack, **arguments):
    ClaimCheckFunction(stack, "Function", **arguments)


def ledger_with(stack, **arguments):
    library.LedgerTable(stack, "Ledger", **arguments).retain_for(MessageQueue(stack, "Queue"))
    cdk.CfnOutput(stack, "Seconds", value=stack.node.find_child("Ledger").ttl_text)


def queue_with(stack, **arguments):
    MessageQueue(stack, "Queue", **arguments)


def pipeline_with(stack, **arguments):
    ClaimCheckPipeline(stack, "Pipeline", **arguments)


def alarms_with(stack, **arguments):
    library.PipelineAlarms(stack, "Alarms", service="orders", dead_letter_queue=None, **arguments)


def reconciler_with(stack, **arguments):
    Reconciler(stack, "Reconciler", **required_arguments("Reconciler", stack), **arguments)


FUNCTION_OPTIONS = {
    "architecture": lambda_.Architecture.X86_64,
    "runtime": lambda_.Runtime.PYTHON_3_12,
    "description": "Mine",
}
QUICK = Backoff(cap=120)


@pytest.mark.parametrize(
    "build, was, now, replacement",
    [
        (function_with, FUNCTION_OPTIONS, {"function_options": FUNCTION_OPTIONS}, "function_options"),
        (
            function_with,
            {"handler": "claim_check.handlers.archive.handler"},
            {"handler": "claim_check.handlers.dead_letters"},
            "handlers.dead_letters",
        ),
        (
            ledger_with,
            {"tombstone_life": Duration.days(90)},
            {"tombstone_retention": Duration.days(90)},
            "tombstone_retention",
        ),
        (queue_with, {"backoff": QUICK}, {"max_receive_count": receive_count_for(QUICK)}, "max_receive_count"),
        (queue_with, {"backoff": Backoff(cap=3600)}, {}, "max_receive_count"),
        (pipeline_with, {"tracer": False}, {}, "OpenTelemetry"),
        (
            alarms_with,
            {"least_payload_life": Duration.days(5)},
            {"least_payload_retention": Duration.days(5)},
            "least_payload_retention",
        ),
        (
            reconciler_with,
            {"delete": False, "rate": 5, "looks": 100, "unconfirmed_expiration": Duration.days(7)},
            {},
            "leave it out",
        ),
    ],
)
def test_deprecated_arguments_synthesize_the_same_template_as_their_replacements(build, was, now, replacement):
    former_stack = new_stack()
    with deprecated(replacement):
        build(former_stack, **was)
    present_stack = new_stack()
    build(present_stack, **now)
    assert template_of(former_stack) == template_of(present_stack)


@pytest.mark.parametrize(
    "build, arguments, error",
    [
        (reconciler_with, {"delete": True}, "delete = True: was removed.*lifecycle rule.*keep_completed"),
        (queue_with, {"removal_policy": "destroy"}, "removal_policy = 'destroy': must be a RemovalPolicy"),
        (ledger_with, {"tombstone_life": Duration.days(90), "tombstone_retention": Duration.days(91)}, "also passed"),
        (ledger_with, {"tombstone_life": 90}, "must be a Duration"),
    ],
)
@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_removed_or_invalid_arguments_are_rejected(build, arguments, error):
    with pytest.raises(InvalidSettingsError, match=error):
        build(new_stack(), **arguments)


def test_the_tracer_argument_does_not_change_the_producer_environment():
    pipeline = bare_pipeline(new_stack())
    with deprecated("OpenTelemetry"):
        assert pipeline.producer_environment(tracer=False) == pipeline.producer_environment()
    assert tracer_warnings(pipeline) == []
    with deprecated("OpenTelemetry"):
        assert pipeline.producer_environment(tracer=True) == pipeline.producer_environment()
    assert len(tracer_warnings(pipeline)) == 1


def test_the_deprecated_tracer_option_causes_a_synthesis_warning_that_mentions_opentelemetry():
    with deprecated("OpenTelemetry"):
        pipeline = ClaimCheckPipeline(new_stack(), "Pipeline", tracer=True)
    (warning,) = tracer_warnings(pipeline)
    assert "OpenTelemetry" in warning


def tracer_warnings(construct):
    return [entry.data for entry in construct.node.metadata if "claim-check:tracer" in str(entry.data)]


def test_the_deprecated_blocking_queue_argument_sets_alarm_thresholds_to_half_the_retention():
    stack = new_stack()
    queue = MessageQueue(stack, "Queue", fifo=FifoOptions(on_poison="block"), retention=Duration.days(2))
    with deprecated("blocking_retention"):
        alarms_with(stack, function=make_function(stack), blocking_queue=queue)
    alarms = stack.node.find_child("Alarms").alarms
    assert [alarms[name].node.default_child.threshold for name in ("HalfOfRetention", "QueueAge")] == [86_400] * 2


def test_retention_periods_passed_for_an_imported_queue_determine_the_payload_retention():
    stack = new_stack()
    bucket = PayloadBucket(stack, "Payloads")
    with deprecated("MessageQueue"):
        bucket.retain_for(imported_queue(stack), retention=Duration.days(2), dead_letter_retention=Duration.days(0))
    plan = bucket.retention_plan()
    assert (plan.source, plan.dlq, plan.processing) == (2 * 86_400, 0, 30)
    with deprecated("MessageQueue"):
        bucket.retain_for(queue=imported_queue(stack, "Slow"), processing=Duration.hours(1))
    assert bucket.retention_plan().processing == 3600
    assert (
        only(Template.from_stack(stack), "AWS::S3::Bucket")["LifecycleConfiguration"]["Rules"][0]["ExpirationInDays"]
        == 59
    )
    with pytest.raises(InvalidSettingsError, match="already known from the queue"):
        bucket.retain_for(MessageQueue(stack, "Queue"), retention=Duration.days(1))


def test_deprecated_retention_plan_options_still_work_with_a_warning():
    with deprecated("shorter"):
        plan = RetentionPlan(source=4, dlq=14, one_clock=True)
    with deprecated(".pass_seconds"):
        assert (plan.life, plan.lives, plan.one_clock) == (14, 2, False)
    with deprecated("plus that of its DLQ"):
        assert not RetentionTerms(dead_letters_by_receive_count_only=True).dead_letters_by_receive_count_only


def test_validation_error_entry_still_accepts_its_fix_under_the_deprecated_argument_name():
    with deprecated("fix"):
        assert library.Mistake("size", 0, "must be more", way_out="raise it").way_out == "raise it"


def test_the_deprecated_guide_argument_appears_in_the_dashboard_body():
    stack = new_stack()
    with deprecated("add_row"):
        dashboard = library.ServiceDashboard(stack, "Dashboard", service="orders", guide="Call us about {service}.")
    with deprecated("dashboard_body"):
        body = stack.resolve(dashboard.body())
    assert json.loads(body)["widgets"][0]["properties"]["markdown"] == "Call us about orders."
    assert only(Template.from_stack(stack), "AWS::CloudWatch::Dashboard")["DashboardBody"] == body


# --- Members --------------------------------------------------------------------------------------------------------


def test_s3_ingest_keeps_its_deprecated_members_and_max_message_size():
    stack = new_stack()
    fifo = FifoOptions(on_poison="dead-letter")
    with deprecated("MessageQueue"):
        ingest = S3Ingest(
            stack, "Ingest", through="eventbridge", fifo=fifo, max_message_size=Size.kibibytes(64), **INGEST
        )
    with deprecated(".bucket"):
        assert (ingest.source_bucket.bucket, ingest.source_bucket.versioned) == (ingest.bucket, False)
    with deprecated(".forwarder"):
        assert (ingest.route.forwarder, ingest.route.undelivered) == (ingest.forwarder, ingest.undelivered)
    with deprecated("ReconcilerUndeliveredRuns"):
        assert ingest.alarms.alarms["ReconcilerFailures"] is ingest.alarms["ReconcilerUndeliveredRuns"]
    with deprecated(".schedule"):
        assert ingest.reconciler.rule is ingest.reconciler.schedule
    assert ingest.reconciler.function.function is ingest.reconciler.function
    queues = resources(Template.from_stack(stack), "AWS::SQS::Queue")
    assert [queues[key]["MaximumMessageSize"] for key in queues if key.startswith("IngestQueue")] == [65_536] * 2
    with pytest.raises(InvalidSettingsError, match="from 64 KiB to 1 MiB"):
        S3Ingest(stack, "Small", max_message_size=Size.kibibytes(1), **INGEST)


def test_deprecated_alarm_ids_and_members_resolve_to_the_current_ones():
    stack = new_stack()
    pipeline = ClaimCheckPipeline(stack, "Pipeline")
    outbox = Outbox(stack, "Outbox", destinations={"orders": pipeline})
    reconciler = Reconciler(stack, "Reconciler", bucket=pipeline.bucket, consumers=[pipeline])
    archive = former("DlqArchive")(stack, "Archive", queue=pipeline.queue, inbox=pipeline.inbox, consumer_name="orders")
    for alarms, was, now in (
        (pipeline.alarms.alarms, "PayloadLife", "PayloadRetention"),
        (archive.alarms, "DeadLetterLife", "DeadLetterRetention"),
        (archive.alarms, "ArchiveSilent", "ArchiveNotRunning"),
        (outbox.alarms, "OutboxParked", "OutboxFailed"),
        (outbox.alarms, "OutboxUndelivered", "UndeliveredRuns"),
    ):
        with deprecated(now):
            assert alarms[was] is alarms.get(was) is alarms[now]
        assert was in alarms
        assert was not in list(alarms)
    assert outbox.alarms.get("PayloadLife") is None
    with deprecated(".alarms"):
        assert outbox.alarm_set.alarms is outbox.alarms
    with deprecated(".schedule"):
        assert (reconciler.rule, reconciler.reconciler.function) == (reconciler.schedule, reconciler.function)
    dashboard = library.PipelineDashboard(stack, "Dashboard", pipeline=pipeline)
    with deprecated("monitor"):
        dashboard.add_dead_letters(watch=archive, archived=True)
    assert "ArchivedMessages" in json.dumps(resources(Template.from_stack(stack), "AWS::CloudWatch::Dashboard"))
    with pytest.raises(AttributeError, match=r"compiled_with was removed.*has_byte_code"):
        _ = outbox.sweep.bundle.compiled_with


def test_a_queue_keeps_its_deprecated_metric_methods():
    stack = new_stack()
    queue = MessageQueue(stack, "Queue")
    blocking = MessageQueue(stack, "Blocking", fifo=FifoOptions(on_poison="block"))
    minute = Duration.minutes(1)
    with deprecated(".queue.metric_"):
        metrics = [queue.metric_visible(), queue.metric_in_flight(), queue.metric_oldest_message_age()]
        metrics.append(queue.metric_dead_letters(period=minute))
        assert blocking.metric_dead_letters(period=minute) is None
    assert [(metric.metric_name, metric.dimensions["QueueName"], metric.period.to_minutes()) for metric in metrics] == [
        ("ApproximateNumberOfMessagesVisible", queue.queue.queue_name, 5),
        ("ApproximateNumberOfMessagesNotVisible", queue.queue.queue_name, 5),
        ("ApproximateAgeOfOldestMessage", queue.queue.queue_name, 5),
        ("ApproximateNumberOfMessagesVisible", queue.dead_letter_queue.queue_name, 1),
    ]
    assert {metric.statistic for metric in metrics} == {"Maximum"}


def test_deprecated_methods_of_the_key_filter_and_foreign_messages_classes_still_work():
    key_filter = library.KeyFilter(prefix="in/", suffix=".csv")
    with deprecated(".prefix"):
        assert [key_filter.matches(key) for key in ("in/a.csv", "in/a.txt", "a.csv")] == [True, False, False]
    with deprecated(".settings()"):
        variables = library.ForeignMessages(tenant_id="acme", event_type="Order").environment()
    assert json.loads(variables[ConsumerSettings.variable("foreign")])["tenant_id"] == "acme"


def test_a_subclass_can_reuse_the_name_of_a_deprecated_member():
    class OwnQueue(MessageQueue):
        def __init__(self, stack):
            super().__init__(stack, "Queue")
            self.metric_visible = "mine"

    assert OwnQueue(new_stack()).metric_visible == "mine"


# --- Modules --------------------------------------------------------------------------------------------------------


def test_deprecated_modules_are_imported_with_a_warning():
    with deprecated("claim_check_cdk.packaging.bundling"):
        from claim_check_cdk.bundling import package_folder as former_folder
    with deprecated("import it from claim_check_cdk."):
        from claim_check_cdk.outbox import Outbox as FormerOutbox
    with deprecated("groups / seconds"):
        throughput = library.fifo_throughput.FifoThroughput(handling=0.1, groups=250)
    assert (former_folder, FormerOutbox) == (package_folder, Outbox)
    assert (throughput.rate, throughput.limited_by) == (2500, "groups")


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_every_deprecated_name_can_be_imported():
    missing = []
    for path, homes in {**MOVED_NAMES, **FORMER_MODULES}.items():
        module = importlib.import_module(f"claim_check_cdk.{path}".removesuffix("."))
        missing += [f"{path}.{name}" for name in " ".join(homes.values()).split() if not hasattr(module, name)]
    assert missing == []


def test_a_copied_0_1_construct_that_imports_a_removed_name_fails_with_a_fix():
    with pytest.raises(ImportError, match=r"alarm_rules\.AlarmSet was removed.*copy the construct again"):
        from claim_check_cdk.alarm_rules import AlarmSet  # noqa: F401 - what is tested


def test_importing_the_cdk_library_loads_no_compatibility_shims():
    program = "import sys; from claim_check_cdk import *; print([name for name in sys.modules if '.shims' in name])"
    output = subprocess.check_output([sys.executable, "-W", "error", "-c", program], text=True)
    assert output == "[]\n"
    assert "DlqArchive" not in [*library.__all__, *dir(library)]


# --- Copied constructs ----------------------------------------------------------------------------------------------


@pytest.fixture
def copied(monkeypatch):
    """Import a file of a release as a module of the user's app."""

    def load(release, name):
        file = RELEASES / release / "constructs" / f"{name}.txt"
        module = ModuleType(f"team_{name}")
        monkeypatch.setitem(sys.modules, module.__name__, module)
        exec(compile(file.read_text(encoding="utf-8"), str(file), "exec"), vars(module))  # noqa: S102 - our own
        return module

    return load


def with_data(stack):
    return {key: each for key, each in template_of(stack)["Resources"].items() if each["Type"] in WITH_DATA}


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_pipeline_accepts_constructs_that_a_user_vendored_from_release_0_1(copied):
    queues = copied("0.1", "message_queue")
    stack = new_stack()
    pipeline = ClaimCheckPipeline(
        stack,
        "Pipeline",
        queue=queues.MessageQueue(
            stack, "Queue", function_timeout=Duration.minutes(3), fifo=queues.FifoOptions(on_poison="park")
        ),
        bucket=copied("0.1", "payload_bucket").PayloadBucket(stack, "Payloads"),
        inbox=copied("0.1", "inbox_table").InboxTable(stack, "Inbox"),
        **HANDLER,
    )
    library.DlqMonitor(stack, "Monitor", queue=pipeline.queue, consumer_name="orders", archive=library.ArchiveOptions())
    rules = with_data(stack)[stack.get_logical_id(pipeline.bucket.bucket.node.default_child)]["Properties"]
    assert rules["LifecycleConfiguration"]["Rules"][0]["ExpirationInDays"] == 70
    assert variables_of_functions(stack)[0]["CLAIM_CHECK_INBOX_TTL_SECONDS"] == str(70 * 86_400)


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_copied_0_1_constructs_still_reject_invalid_settings(copied):
    with pytest.raises(InvalidSettingsError, match=r"max_batching_window = 400 s.*Fix: gather for less time"):
        copied("0.1", "message_queue").MessageQueue(new_stack(), "Queue", max_batching_window=Duration.seconds(400))
    stack = new_stack()
    rules = [s3.LifecycleRule(expiration=Duration.days(3))]
    bucket = copied("0.1", "payload_bucket").PayloadBucket(stack, "Payloads", lifecycle_rules=rules)
    bucket.retain_for(MessageQueue(stack, "Queue"))
    with pytest.raises(RuntimeError, match=r"lifecycle_rules\[0\].expiration = 3 d: must be at least 39 d"):
        template_of(stack)


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_ledger_construct_vendored_from_release_0_1_gives_the_reconciler_update_permission(copied):
    stack = new_stack()
    ledger = copied("0.1", "ledger_table").LedgerTable(stack, "Ledger")
    S3Ingest(stack, "Ingest", ledger=ledger, **INGEST)
    assert "dynamodb:UpdateItem" in actions_after(stack, ledger.grant_reconciler)
    assert only(Template.from_stack(stack), "AWS::DynamoDB::Table")["DeletionProtectionEnabled"] is True


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize(
    "file, name, arguments",
    [
        ("claim_check_pipeline", "ClaimCheckPipeline", HANDLER),
        ("message_queue", "MessageQueue", {}),
        ("s3_ingest", "S3Ingest", INGEST),
    ],
)
def test_a_copied_0_2_construct_creates_the_same_resources_as_the_current_one(copied, file, name, arguments):
    copied("0.2", "imports")  # everything that any construct of 0.2 imports
    with_copy = new_stack()
    getattr(copied("0.2", file), name)(with_copy, "Tested", **arguments)
    with_original = new_stack()
    getattr(library, name)(with_original, "Tested", **arguments)
    assert with_data(with_copy) == with_data(with_original)


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_copied_constructs_from_release_0_2_produce_the_same_template_as_the_current_ones(copied):
    templates = []
    for module in (copied("0.2", "extended_client"), library):
        stack = new_stack()
        buckets = [module.ExtendedClientBucket(stack, "Old")]
        foreign = module.ForeignMessages(tenant_id="acme", event_type="Order", buckets=buckets, allow_unverified=True)
        ClaimCheckPipeline(stack, "Pipeline", foreign=foreign, alarms=False, **HANDLER)
        templates.append(template_of(stack))
    assert templates[0] == templates[1]


@pytest.mark.parametrize("release, tenant_groups, warnings", [("0.1", True, 1), ("0.1", False, 0), ("", True, 0)])
def test_synthesis_warns_about_changed_fifo_group_ids_when_a_stack_upgrades_from_release_0_1(
    release, tenant_groups, warnings
):
    stack = cdk.Stack(cdk.App(context={"claim-check:compatibility": release}), "Stack")
    bare_pipeline(stack, fifo=FifoOptions(on_poison="block", tenant_groups=tenant_groups))
    text = assertions.Match.string_like_regexp("tenant_groups=False")
    assert len(assertions.Annotations.from_stack(stack).find_warning("*", text)) == warnings
