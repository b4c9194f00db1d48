"""`Reconciler` has a schedule, alarms, and only the permissions that it uses, and rejects invalid settings."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk import aws_kms as kms
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Template

from claim_check.settings import ReconcilerSettings
from claim_check_cdk import (
    ClaimCheckPipeline,
    ExtendedClientBucket,
    ForeignMessages,
    InboxTable,
    InvalidSettingsError,
    MessageQueue,
    Outbox,
    PayloadBucket,
    Reconciler,
    WebhookDelivery,
)
from tests.support.retention import RETENTION_DAYS
from tests.support.templates import (
    errors_of,
    findings,
    make_stack,
    resources,
    statements,
    warnings_of,
    with_silent_alarms,
)

HOUR, DAY = 3600, 86_400


@dataclass(frozen=True)
class Consumer:
    consumer_name: str
    inbox: InboxTable


def make_pipeline(stack: cdk.Stack, name: str = "Pipeline", **options: Any) -> ClaimCheckPipeline:
    """The parts of a pipeline that a reconciler uses."""
    return ClaimCheckPipeline(stack, name, alarms=False, **options)


def make(stack: cdk.Stack, *, bucket: Mapping[str, Any] | None = None, **options: Any) -> Reconciler:
    """A reconciler of a pipeline, unless it gets other consumers."""
    payloads = PayloadBucket(stack, "Payloads", expiration=cdk.Duration.days(60), **(bucket or {}))
    if "consumers" not in options:
        options["consumers"] = [make_pipeline(stack, bucket=payloads)]
    return Reconciler(stack, "Reconciler", bucket=payloads, **options)


def own(template: Template) -> list[Mapping[str, Any]]:
    (found,) = (
        one
        for logical_id, one in resources(template, "AWS::IAM::Policy").items()
        if logical_id.startswith("ReconcilerFunctionRole")
    )
    return list(statements(found))


def actions(template: Template) -> set[str]:
    found: set[str] = set()
    for statement in own(template):
        action = statement["Action"]
        found |= {action} if isinstance(action, str) else set(action)
    return found


def function_of(template: Template) -> Mapping[str, Any]:
    (found,) = (
        one
        for one in resources(template, "AWS::Lambda::Function").values()
        if one["Handler"] == "claim_check.handlers.reconciler"
    )
    return found


class Sample:
    def __init__(self) -> None:
        self.stack = make_stack()
        self.reconciler = make(self.stack)
        self.findings = [one for one in findings(self.stack) if one[1].startswith("Stack/Reconciler")]
        self.template = Template.from_stack(self.stack)


@pytest.fixture(scope="module")
def sample() -> Sample:
    return Sample()


def test_cdk_nag_finds_nothing(sample: Sample) -> None:
    assert sample.findings == []


def test_the_role_has_no_delete_permissions_by_default(sample: Sample) -> None:
    assert actions(sample.template) == {
        "dynamodb:BatchGetItem",
        "dynamodb:Query",
        "dynamodb:UpdateItem",
        "s3:GetObject",
        "s3:ListBucket",
        "sqs:SendMessage",
    }


def test_the_role_can_write_only_to_the_reconcilers_own_table(sample: Sample) -> None:
    state = sample.stack.get_logical_id(sample.reconciler.state.table.node.default_child)  # type: ignore[arg-type]
    (write,) = [one for one in own(sample.template) if one["Action"] == "dynamodb:UpdateItem"]
    assert write["Resource"] == {"Fn::GetAtt": [state, "Arn"]}


def test_the_role_can_read_only_the_payload_prefix(sample: Sample) -> None:
    for statement in own(sample.template):
        if "s3:GetObject" in statement["Action"]:
            assert statement["Resource"]["Fn::Join"][1][-1] == "/payloads/*"
        if statement["Action"] == "s3:ListBucket":
            assert statement["Condition"] == {"StringLike": {"s3:prefix": ["payloads/*"]}}


def test_the_role_can_read_object_versions_in_a_versioned_bucket(sample: Sample) -> None:
    stack = make_stack()
    make(stack, bucket={"versioned": True})
    assert actions(Template.from_stack(stack)) - actions(sample.template) == {"s3:GetObjectVersion"}


def test_the_role_can_read_but_not_write_outbox_rows() -> None:
    stack = make_stack()
    pipeline = make_pipeline(stack, "Target")
    rows = Outbox(stack, "Outbox", destinations={"orders": pipeline})
    made = make(stack, outboxes=[rows])
    name = stack.get_logical_id(rows.outbox_table.node.find_child("Table").node.default_child)  # type: ignore[arg-type]
    allowed = [one["Action"] for one in own(Template.from_stack(stack)) if name in str(one["Resource"])]
    assert sorted(allowed) == ["dynamodb:BatchGetItem", "dynamodb:Query"]
    assert [one for one in findings(stack) if one[1].startswith(made.node.path)] == []


def test_the_keep_completed_option_lets_the_reconciler_delete_s3_objects(sample: Sample) -> None:
    stack = make_stack()
    payloads = PayloadBucket(stack, "Payloads")
    all_types, one_type = (
        make_pipeline(stack, name, bucket=payloads, event_types=types)
        for name, types in (("All", None), ("One", {"OrderPlaced": {1}}))
    )
    made = Reconciler(
        stack,
        "Reconciler",
        bucket=payloads,
        consumers=[all_types, one_type],
        keep_completed=cdk.Duration.days(7),
    )
    for pipeline in (all_types, one_type):
        pipeline.subscribe(sns.Topic(stack, f"TopicOf{pipeline.node.id}", enforce_ssl=True))
    template = Template.from_stack(stack)
    assert actions(template) - actions(sample.template) == {"s3:DeleteObject", "s3:DeleteObjectVersion"}
    variables = function_of(template)["Environment"]["Variables"]
    assert variables["CLAIM_CHECK_RECONCILER_KEEP_COMPLETED_SECONDS"] == str(7 * DAY)
    assert json.loads(variables["CLAIM_CHECK_RECONCILER_RECEIVED_KEYS"]) == {
        "All": ["payloads/*"],
        "One": ["payloads/tenants/*/OrderPlaced/*"],
    }
    assert [one for one in findings(stack) if one[1].startswith(made.node.path)] == []


def test_payload_deletion_fails_synthesis_when_the_reconciler_omits_a_user_of_the_bucket() -> None:
    stack = make_stack()
    payloads = PayloadBucket(stack, "Payloads")
    webhooks = WebhookDelivery(stack, "Webhooks", bucket=payloads, alarms=False)
    Reconciler(
        stack,
        "Reconciler",
        bucket=payloads,
        consumers=[webhooks.pipeline],
        keep_completed=cdk.Duration.days(7),
    )
    make_pipeline(stack, "Forgotten", bucket=payloads)
    with pytest.raises(RuntimeError) as caught:
        Template.from_stack(stack)
    for name in ("MessageQueue 'Stack/Forgotten/Queue'", "WebhookDelivery 'Stack/Webhooks'"):
        assert f"keep_completed: {name} can refer to payloads in this bucket" in str(caught.value)


@pytest.mark.slow
@pytest.mark.parametrize(
    "forgotten, bare_queues, refused",
    [(True, 0, ["Forgotten/Queue"]), (False, 1, []), (True, 1, ["Forgotten/Queue"]), (False, 2, ["Bare0", "Bare1"])],
    ids=["a pipeline", "its own queue", "its own queue and a pipeline", "more queues than such consumers"],
)
def test_validation_fails_if_a_queue_uses_the_bucket_but_matches_no_reconciler_consumer(
    *, forgotten: bool, bare_queues: int, refused: list[str]
) -> None:
    stack = make_stack()
    payloads = PayloadBucket(stack, "Payloads")
    external = Consumer("search", InboxTable(stack, "Inbox", time_to_live=cdk.Duration.days(60)))
    Reconciler(stack, "Reconciler", bucket=payloads, consumers=[external], keep_completed=cdk.Duration.days(7))
    if forgotten:
        make_pipeline(stack, "Forgotten", bucket=payloads)
    for number in range(bare_queues):
        payloads.retain_for(MessageQueue(stack, f"Bare{number}"))
    assert [text.split("'")[1].removeprefix("Stack/") for text in errors_of(stack, "keep-completed")] == refused


def test_a_prefix_narrows_the_roles_s3_permissions() -> None:
    stack = make_stack()
    made = make(stack, prefix="payloads/tenants/t-1/")
    assert [one for one in findings(stack) if one[1].startswith(made.node.path)] == []
    text = str(own(Template.from_stack(stack)))
    assert "payloads/tenants/t-1/*" in text
    assert "payloads/*" not in text


def test_the_functions_variables_are_valid_reconciler_settings(sample: Sample) -> None:
    variables = {
        name: value if isinstance(value, str) else "token"
        for name, value in function_of(sample.template)["Environment"]["Variables"].items()
    }
    variables["CLAIM_CHECK_RECONCILER_INBOXES"] = '{"Pipeline":"Table"}'
    settings = ReconcilerSettings.from_environment(variables)
    assert settings.inboxes == {"Pipeline": "Table"}
    assert settings.outboxes == {}
    assert settings.name == "Reconciler"
    assert (settings.grace_seconds, settings.every_seconds) == (3 * DAY, DAY)


@pytest.mark.slow
def test_the_settings_map_each_consumer_and_destination_to_its_table() -> None:
    stack = make_stack()
    pipeline = make_pipeline(stack, "Target")
    rows = Outbox(stack, "Outbox", destinations={"orders": pipeline, "invoices": pipeline})
    inbox = InboxTable(stack, "Inbox", time_to_live=cdk.Duration.days(60))
    consumers = [Consumer("search", inbox), Consumer("audit", inbox)]
    make(stack, consumers=consumers, outboxes=[rows])
    variables = function_of(Template.from_stack(stack))["Environment"]["Variables"]
    assert [part for part in variables["CLAIM_CHECK_RECONCILER_INBOXES"]["Fn::Join"][1] if isinstance(part, str)] == [
        '{"search":"',
        '","audit":"',
        '"}',
    ]
    assert [part for part in variables["CLAIM_CHECK_RECONCILER_OUTBOXES"]["Fn::Join"][1] if isinstance(part, str)] == [
        '{"orders":"',
        '","invoices":"',
        '"}',
    ]


def test_the_function_runs_every_30_minutes_and_dead_letters_failed_runs(sample: Sample) -> None:
    (rule,) = resources(sample.template, "AWS::Events::Rule").values()
    assert rule["ScheduleExpression"] == "rate(30 minutes)"
    function = function_of(sample.template)
    assert function["Timeout"] == 840
    assert function["DeadLetterConfig"]["TargetArn"] == rule["Targets"][0]["DeadLetterConfig"]["Arn"]


def test_alarms_link_to_the_runbook_and_notify_the_topic() -> None:
    stack = make_stack()
    made = make(stack, alarm_topic=sns.Topic(stack, "Topic"), every=cdk.Duration.hours(6), unknown_growth=3)
    assert set(made.alarms) == {"DeadPointers", "UnknownPayloads", "ReconciliationOverdue", "UndeliveredRuns"}
    alarms = {
        logical_id: one
        for logical_id, one in resources(Template.from_stack(stack), "AWS::CloudWatch::Alarm").items()
        if logical_id.startswith("Reconciler")
    }
    by_metric = {one["MetricName"]: one for one in alarms.values()}
    overdue = by_metric["ReconciliationAgeSeconds"]
    assert (overdue["Threshold"], overdue["TreatMissingData"]) == (12 * HOUR, "breaching")
    assert by_metric["UnknownGrowthPercent"]["Threshold"] == 3
    assert by_metric["DeadPointers"]["TreatMissingData"] == "notBreaching"
    for one in alarms.values():
        assert one["AlarmActions"] == one["OKActions"]
        assert "docs/runbook.md#alarm-" in str(one["AlarmDescription"])


def test_the_role_can_use_the_reconcilers_customer_managed_key() -> None:
    stack = make_stack()
    made = make(stack, encryption_key=kms.Key(stack, "Key"))
    assert [one for one in findings(stack) if one[1].startswith(made.node.path)] == []
    assert {"kms:Decrypt", "kms:GenerateDataKey"} <= actions(Template.from_stack(stack))


def test_the_reconciler_role_can_use_the_kms_key_of_an_inbox_table() -> None:
    stack = make_stack()
    inbox = InboxTable(stack, "Inbox", time_to_live=cdk.Duration.days(60), encryption_key=kms.Key(stack, "Key"))
    make(stack, consumers=[Consumer("search", inbox)])
    assert {"kms:Decrypt", "kms:DescribeKey"} <= actions(Template.from_stack(stack))


@pytest.mark.slow
def test_the_reconciler_can_be_in_a_different_stack_than_its_consumers() -> None:
    app = with_silent_alarms(cdk.App())
    home = make_stack("Home", app=app)
    pipeline = make_pipeline(home)
    stack = make_stack(app=app)
    made = Reconciler(
        stack,
        "Reconciler",
        bucket=PayloadBucket(stack, "Payloads", expiration=cdk.Duration.days(60)),
        consumers=[pipeline],
    )
    assert [one for one in findings(stack) if one[1].startswith(made.node.path)] == []
    assert "Fn::ImportValue" in str(own(Template.from_stack(stack)))


@pytest.mark.parametrize(
    "options, argument",
    [
        ({"prefix": "other/"}, "prefix"),
        ({"consumers": []}, "consumers"),
    ],
    ids=["prefix", "no consumer"],
)
def test_invalid_settings_are_rejected(options: Mapping[str, Any], argument: str) -> None:
    stack = make_stack()
    with pytest.raises(InvalidSettingsError) as caught:
        make(stack, **options)
    assert [one.argument for one in caught.value.mistakes] == [argument]
    assert all(one.fix for one in caught.value.mistakes)


def test_two_consumers_with_the_same_name_are_rejected() -> None:
    stack = make_stack()
    inbox = InboxTable(stack, "Inbox", time_to_live=cdk.Duration.days(60))
    one = Consumer("search", inbox)
    with pytest.raises(InvalidSettingsError, match="consumers = search"):
        make(stack, consumers=[one, one])


def test_an_imported_bucket_is_accepted() -> None:
    stack = make_stack()
    consumers = [Consumer("search", InboxTable(stack, "Inbox", time_to_live=cdk.Duration.days(60)))]
    bucket = s3.Bucket.from_bucket_name(stack, "Named", "payloads-of-others")
    imported = PayloadBucket(stack, "Imported", bucket=bucket, expiration=cdk.Duration.days(60))
    made = Reconciler(stack, "Reconciler", bucket=imported, consumers=consumers)
    assert [one for one in findings(stack) if one[1].startswith(made.node.path)] == []


def test_the_reconciler_is_configured_with_the_s3_key_patterns_of_each_topic_subscriber(sample: Sample) -> None:
    stack = make_stack()
    pipeline = make_pipeline(stack, event_types={"OrderPlaced": {1}})
    Reconciler(stack, "Reconciler", bucket=pipeline.bucket, consumers=[pipeline])
    pipeline.subscribe(sns.Topic(stack, "Topic"))
    name = "CLAIM_CHECK_RECONCILER_RECEIVED_KEYS"
    received = function_of(Template.from_stack(stack))["Environment"]["Variables"][name]
    assert json.loads(received) == {"Pipeline": ["payloads/tenants/*/OrderPlaced/*"]}
    assert name not in function_of(sample.template)["Environment"]["Variables"]


@pytest.mark.slow
def test_stacks_with_the_same_name_in_two_accounts_keep_the_same_service_name() -> None:
    app = with_silent_alarms(cdk.App())
    services = [
        make(cdk.Stack(app, f"In{account}", stack_name="Sales", env=cdk.Environment(account=account))).service
        for account in ("111111111111", "222222222222")
    ]
    assert services == ["Sales/Reconciler"] * 2


def findings_with_foreign_reader(read_prefix, *, is_listed=False, **options):
    stack = make_stack(bundling=False)
    owner = make_pipeline(stack)
    foreign = ForeignMessages(buckets=[owner.bucket.bucket], prefix=read_prefix, any_tenant="{" not in read_prefix)
    reader = make_pipeline(stack, "Reader", foreign=foreign)
    consumers = [owner, reader] if is_listed else [owner]
    keep = cdk.Duration.days(7)
    Reconciler(stack, "Reconciler", bucket=owner.bucket, consumers=consumers, keep_completed=keep, **options)
    return (warnings_of if is_listed else errors_of)(stack, "keep-completed")


@pytest.mark.slow
@pytest.mark.parametrize("prefix", ["", "payloads/{tenant}/"])
def test_keep_completed_fails_for_a_foreign_reader(prefix):
    (error,) = findings_with_foreign_reader(prefix)
    assert "Stack/Reader" in error
    assert "narrow its foreign.prefix" in error


@pytest.mark.slow
def test_keep_completed_warns_only_that_it_deletes_nothing_if_a_foreign_reader_is_listed():
    (warning,) = findings_with_foreign_reader("", is_listed=True)
    assert "never deleted early" in warning


@pytest.mark.slow
@pytest.mark.parametrize("prefix", ["exports/", "{tenant}/exports/"])
def test_keep_completed_ignores_a_foreign_reader_of_other_keys(prefix):
    assert findings_with_foreign_reader(prefix) == []


@pytest.mark.slow
def test_keep_completed_ignores_a_foreign_reader_outside_the_reconcilers_prefix():
    assert findings_with_foreign_reader("payloads/a/", prefix="payloads/b/") == []


@pytest.mark.partly_slow(keep_every=2)
@pytest.mark.parametrize("prefix, count", [("payloads/", 1), ("exports/", 0)])
def test_keep_completed_fails_for_a_reader_through_an_extended_client_bucket(prefix, count):
    stack = make_stack(bundling=False)
    owner = make_pipeline(stack)
    days = cdk.Duration.days
    theirs = ExtendedClientBucket(
        stack, "Theirs", bucket=owner.bucket.bucket, prefix=prefix, expiration=days(RETENTION_DAYS)
    )
    make_pipeline(stack, "Reader", foreign=ForeignMessages(buckets=[theirs], any_tenant=True))
    Reconciler(stack, "Reconciler", bucket=owner.bucket, consumers=[owner], keep_completed=days(7))
    assert len(errors_of(stack, "keep-completed")) == count


@pytest.mark.slow
def test_outboxes_that_share_a_destination_name_are_told_to_rename_the_destination():
    stack = make_stack(bundling=False)
    pipeline = make_pipeline(stack)
    outboxes = [Outbox(stack, name, destinations={"sales": pipeline}) for name in ("Shop", "Billing")]
    with pytest.raises(InvalidSettingsError, match=r"rename a destination .* unsent rows"):
        Reconciler(stack, "Reconciler", bucket=pipeline.bucket, consumers=[pipeline], outboxes=outboxes)
