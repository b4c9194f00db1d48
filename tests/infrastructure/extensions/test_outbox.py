"""`Outbox` creates its table, stream, roles, and alarms, extends retention, and rejects invalid settings."""

import json
from collections.abc import Mapping
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Template

from claim_check.metrics import METRIC_NAMESPACE, Metric
from claim_check.outbox import Outbox as StagingOutbox
from claim_check.outbox import wiring
from claim_check.settings import ConsumerSettings, OutboxSettings, RelaySettings
from claim_check_cdk import (
    ClaimCheckFunction,
    ClaimCheckPipeline,
    FifoOptions,
    InboxTable,
    InvalidSettingsError,
    MessageQueue,
    Outbox,
    OutboxTable,
    PayloadBucket,
    RetentionTerms,
)
from tests.support.metric_sources import of_alarm
from tests.support.templates import (
    acknowledged,
    all_errors_of,
    findings,
    make_function,
    make_stack,
    only,
    resources,
    statements,
    with_silent_alarms,
)

DAY = 86_400
RELAY_HANDLER = "claim_check.handlers.outbox_relay"
SWEEP_HANDLER = "claim_check.handlers.outbox_sweep"


def make_pipeline(stack: cdk.Stack, name: str = "Pipeline", **options: Any) -> ClaimCheckPipeline:
    """The parts of a pipeline that an outbox uses."""
    return ClaimCheckPipeline(stack, name, alarms=False, **options)


class Sample:
    """An outbox for two pipelines, one of them FIFO, and an application that stages."""

    def __init__(self) -> None:
        self.stack = make_stack()
        self.invoices = make_pipeline(self.stack, "Invoices", fifo=FifoOptions(on_poison="dead-letter"))
        self.audit = make_pipeline(self.stack, "Audit")
        self.outbox = Outbox(self.stack, "Outbox", destinations={"invoices": self.invoices, "audit": self.audit})
        self.caller = iam.Role(self.stack, "Caller", assumed_by=iam.ServicePrincipal("ec2.amazonaws.com"))
        self.outbox.grant_stage(self.caller)
        self.environment = self.stack.resolve(self.outbox.stage_environment())
        self.findings = [one for one in findings(self.stack) if one[1].startswith("Stack/Outbox")]
        self.template = Template.from_stack(self.stack)

    def function(self, handler: str) -> Mapping[str, Any]:
        functions = resources(self.template, "AWS::Lambda::Function").values()
        return next(one for one in functions if one["Handler"] == handler)

    def allowed(self, role: str) -> dict[str, set[str]]:
        """Actions by resource, as text, of the policies whose logical id begins so."""
        found: dict[str, set[str]] = {}
        for logical_id, policy in resources(self.template, "AWS::IAM::Policy").items():
            for statement in statements(policy) if logical_id.startswith(role) else ():
                actions, targets = statement["Action"], statement["Resource"]
                for target in targets if isinstance(targets, list) else [targets]:
                    text = json.dumps(target)
                    found.setdefault(text, set()).update([actions] if isinstance(actions, str) else actions)
        return found


@pytest.fixture(scope="module")
def sample() -> Sample:
    return Sample()


def table_of(template: Template) -> Mapping[str, Any]:
    (found,) = [
        properties
        for logical_id, properties in resources(template, "AWS::DynamoDB::Table").items()
        if logical_id.startswith("Outbox")
    ]
    return found


# --- What is made ---------------------------------------------------------------------------------------------------


def test_the_table_has_a_keys_only_stream_a_ttl_and_data_protection(sample: Sample) -> None:
    table = table_of(sample.template)
    assert table["StreamSpecification"] == {"StreamViewType": "KEYS_ONLY"}  # no message passes through the stream
    assert table["PointInTimeRecoverySpecification"] == {"PointInTimeRecoveryEnabled": True}
    assert table["TimeToLiveSpecification"] == {"AttributeName": "ttl", "Enabled": True}
    assert table["BillingMode"] == "PAY_PER_REQUEST"
    assert table["DeletionProtectionEnabled"] is True


def test_the_table_has_the_index_of_unsent_rows_that_the_library_queries(sample: Sample) -> None:
    (index,) = table_of(sample.template)["GlobalSecondaryIndexes"]
    assert index["IndexName"] == "open"
    assert [key["AttributeName"] for key in index["KeySchema"]] == ["openShard", "openSince"]


def test_tables_are_retained_when_the_stack_is_deleted(sample: Sample) -> None:
    found = sample.template.find_resources("AWS::DynamoDB::Table")
    assert {one["DeletionPolicy"] for one in found.values()} == {"Retain"}


def test_the_stream_mapping_reads_inserts_and_sends_failures_to_the_undelivered_queue(sample: Sample) -> None:
    """TTL removals, first failed record, bisect, maximum age, destination on failure."""
    (mapping,) = [
        one
        for name, one in resources(sample.template, "AWS::Lambda::EventSourceMapping").items()
        if name.startswith("Outbox")
    ]
    assert [json.loads(one["Pattern"]) for one in mapping["FilterCriteria"]["Filters"]] == [{"eventName": ["INSERT"]}]
    assert mapping["FunctionResponseTypes"] == ["ReportBatchItemFailures"]
    assert mapping["BisectBatchOnFunctionError"] is True
    assert mapping["MaximumRecordAgeInSeconds"] == 3600
    assert mapping["MaximumRetryAttempts"] == 10
    assert mapping["StartingPosition"] == "TRIM_HORIZON"
    assert mapping["DestinationConfig"]["OnFailure"]["Destination"]["Fn::GetAtt"][0].startswith("OutboxUndelivered")


def test_a_pipeline_handler_can_be_given_the_variables_to_stage_events() -> None:
    stack = make_stack()
    outbox = Outbox(stack, "Outbox", destinations={"invoices": make_pipeline(stack, "Invoices")})
    orders = make_pipeline(
        stack, "Orders", handler="claim_check.handlers:consumer", handler_environment=outbox.stage_environment()
    )
    outbox.grant_stage(orders.consumer)
    template = Template.from_stack(stack)
    function = resources(template, "AWS::Lambda::Function")[stack.get_logical_id(orders.function.node.default_child)]  # type: ignore[arg-type]
    variables = function["Environment"]["Variables"]
    assert variables.items() >= stack.resolve(outbox.stage_environment()).items()
    assert variables[ConsumerSettings.variable("consumer")] == "Orders"


def test_the_stream_mapping_depends_on_the_relay_policy(sample: Sample) -> None:
    mappings = sample.template.find_resources("AWS::Lambda::EventSourceMapping")
    (mapping,) = [one for name, one in mappings.items() if name.startswith("Outbox")]
    assert any(name.startswith("OutboxRelayRoleDefaultPolicy") for name in mapping["DependsOn"])


def test_the_sweep_runs_every_minute(sample: Sample) -> None:
    rules = resources(sample.template, "AWS::Events::Rule")
    (rule,) = [one for name, one in rules.items() if name.startswith("Outbox")]
    assert rule["ScheduleExpression"] == "rate(1 minute)"
    assert rule["Targets"][0]["DeadLetterConfig"]["Arn"]["Fn::GetAtt"][0].startswith("OutboxUndelivered")


@pytest.mark.parametrize("handler", [RELAY_HANDLER, SWEEP_HANDLER])
def test_relay_and_sweep_variables_are_valid_relay_settings(sample: Sample, handler: str) -> None:
    variables = {
        name: value if isinstance(value, str) else as_text(value)
        for name, value in sample.function(handler)["Environment"]["Variables"].items()
    }
    settings = RelaySettings.from_environment(variables)
    assert settings.before_send_seconds == DAY
    assert settings.name == "Outbox"
    assert list(settings.destinations) == ["invoices", "audit"]
    assert settings.destinations["invoices"].on_poison == "block"
    assert settings.ttl_seconds == 2 * DAY + 2 * 28 * DAY + DAY + DAY  # before_send twice: pipeline's and outbox's


def as_text(value: Mapping[str, Any]) -> str:
    """A value that deployment makes, with every reference as a word."""
    if "Fn::Join" not in value:
        return "reference"
    return "".join(part if isinstance(part, str) else "reference" for part in value["Fn::Join"][1])


def test_stage_environment_returns_valid_outbox_settings(sample: Sample, monkeypatch: pytest.MonkeyPatch) -> None:
    variables = {
        name: value if isinstance(value, str) else as_text(value) for name, value in sample.environment.items()
    }
    settings = OutboxSettings.from_environment(variables)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    used: list[OutboxSettings] = []
    monkeypatch.setattr(wiring, "outbox", used.append)
    StagingOutbox.from_environment()
    assert used == [settings]
    assert settings.destinations["audit"].producer.before_send_seconds == DAY
    assert set(variables) <= {
        "CLAIM_CHECK_OUTBOX_NAME",
        "CLAIM_CHECK_OUTBOX_SERVICE",
        "CLAIM_CHECK_OUTBOX_TABLE",
        "CLAIM_CHECK_OUTBOX_DESTINATIONS",
    }


def destinations_of(outbox: Outbox) -> str:
    return as_text(cdk.Stack.of(outbox).resolve(outbox.stage_environment()["CLAIM_CHECK_OUTBOX_DESTINATIONS"]))


def test_a_destination_omits_only_the_defaults_that_the_previous_release_shares() -> None:
    """A function can have another release of the library than its stack, so a changed default must be written."""
    stack = make_stack()
    outbox = Outbox(stack, "Outbox", destinations={"plain": make_pipeline(stack)})
    text = destinations_of(outbox)
    written = json.loads(text)["plain"]
    assert written.keys() == {"producer"}
    assert written["producer"].keys() == {"bucket", "queue_url", "inline", "before_send_seconds", "service"}
    read = OutboxSettings.from_environment(OutboxSettings.to_environment(name="it", table="it", destinations=text))
    producer = read.destinations["plain"].producer
    sizes = (producer.inline_limit_bytes, producer.max_message_bytes, producer.max_payload_bytes)
    assert sizes == (64 * 1024, 1024 * 1024, 512 * 1024 * 1024)
    assert (producer.fair_queues, producer.wire_format) == (False, "claim-check")
    assert read.destinations["plain"].on_poison == "block"


def test_a_destination_keeps_every_value_that_is_not_a_default() -> None:
    stack = make_stack()
    sizes = {"inline_limit": cdk.Size.kibibytes(1), "max_payload": cdk.Size.mebibytes(1)}
    pipeline = make_pipeline(stack, fair_queues=True, compression="gzip", **sizes)
    producer = json.loads(destinations_of(Outbox(stack, "Outbox", destinations={"it": pipeline})))["it"]["producer"]
    assert (producer["inline_limit_bytes"], producer["max_payload_bytes"]) == ("1024", "1048576")
    assert (producer["fair_queues"], producer["compression"]) == ("true", "gzip")


@pytest.mark.slow
@pytest.mark.parametrize("fix", [None, "topic", "second outbox"])
def test_too_many_destinations_give_one_error_whose_fixes_work(fix: str | None) -> None:
    stack = make_stack("claim-check-orders-development")
    bucket = PayloadBucket(stack, "Payloads")
    pipelines = [make_pipeline(stack, f"Step{step}", bucket=bucket, event_types=[f"Type{step}"]) for step in range(13)]
    outbox = Outbox(stack, "Outbox", destinations={one.node.id: one for one in pipelines[:9]})
    stager = ClaimCheckFunction(
        stack, "Api", handler="claim_check.handlers.lambda_handler", environment=outbox.stage_environment()
    )
    outbox.grant_stage(stager)
    added = pipelines[9:]
    if fix == "topic":
        topic = sns.Topic(stack, "Steps")
        for pipeline in added:
            pipeline.subscribe(topic)
        outbox.add_destination("steps", added[0], topic=topic)
    else:
        target = Outbox(stack, "Second") if fix else outbox
        for pipeline in added:
            target.add_destination(pipeline.node.id, pipeline)
    errors = [text for _, text in all_errors_of(stack)]
    assert ["give the outbox fewer destinations" in text for text in errors] == ([] if fix else [True])


# --- Who may do what ------------------------------------------------------------------------------------------------


def test_relay_and_sweep_can_update_rows_and_send_messages_but_not_read_payloads(sample: Sample) -> None:
    rows = {"dynamodb:BatchGetItem", "dynamodb:ConditionCheckItem", "dynamodb:PutItem", "dynamodb:UpdateItem"}
    for role in ("OutboxRelayRole", "OutboxSweepRole"):
        allowed = sample.allowed(role)
        (table,) = [name for name in allowed if '"Arn"' in name and "OutboxTable" in name and "index" not in name]
        assert allowed[table] == rows
        index = [actions for name, actions in allowed.items() if "/index/open" in name]
        assert index == ([{"dynamodb:Query"}] if role == "OutboxSweepRole" else [])
        queues = [name for name in allowed if "InvoicesQueue" in name or "AuditQueue" in name]
        assert [allowed[name] for name in queues] == [{"sqs:SendMessage"}] * 2
        assert not any("s3:" in action for actions in allowed.values() for action in actions)  # no payload is read


def test_grant_stage_allows_writing_payloads_and_rows_but_not_sending(sample: Sample) -> None:
    allowed = sample.allowed("Caller")
    actions = set().union(*allowed.values())
    assert {one for one in actions if one.startswith("dynamodb:")} == {
        "dynamodb:BatchGetItem",
        "dynamodb:PutItem",
        "dynamodb:UpdateItem",
    }
    assert "s3:PutObject" in actions
    assert not any(one.startswith("sqs:") for one in actions)


def test_grant_operator_allows_reading_querying_and_updating_rows() -> None:
    stack = make_stack()
    table = OutboxTable(stack, "Table")
    table.retain_for(MessageQueue(stack, "Queue"))
    table.grant_operator(iam.Role(stack, "Operator", assumed_by=iam.ServicePrincipal("ec2.amazonaws.com")))
    (policy,) = resources(Template.from_stack(stack), "AWS::IAM::Policy").values()
    assert [one["Action"] for one in statements(policy)] == [
        ["dynamodb:BatchGetItem", "dynamodb:ConditionCheckItem", "dynamodb:PutItem", "dynamodb:UpdateItem"],
        "dynamodb:Query",
    ]


def test_cdk_nag_finds_nothing(sample: Sample) -> None:
    assert sample.findings == []


def test_cdk_nag_acknowledgements_are_limited_to_the_functions_that_need_them(sample: Sample) -> None:
    found = acknowledged(sample.outbox)
    stars = {path for path, rules in found.items() if "AwsSolutions-IAM5[Resource::*]" in rules}
    assert {path.rpartition("Outbox/")[2].partition("/")[0] for path in stars} == {"Relay", "Sweep"}
    assert "Serverless-LambdaDLQ" in found["Stack/Outbox/Relay/Function/Resource"]
    assert not any("Serverless-LambdaDLQ" in rules for path, rules in found.items() if "Sweep" in path)


# --- Retention ------------------------------------------------------------------------------------------------------


def test_payload_and_inbox_retention_include_the_time_spent_in_the_outbox() -> None:
    stack = make_stack()
    pipeline = make_pipeline(stack, retention_terms=RetentionTerms(before_send=cdk.Duration.days(2)))
    assert isinstance(pipeline.bucket, PayloadBucket)
    assert isinstance(pipeline.inbox, InboxTable)
    before = pipeline.bucket.retention_plan()
    Outbox(stack, "Outbox", destinations={"it": pipeline}, before_send=cdk.Duration.days(3))
    after = pipeline.bucket.retention_plan()
    assert before is not None
    assert after is not None
    assert after.before_send == before.before_send + 3 * DAY == 5 * DAY
    assert pipeline.inbox.retention_plan() == after


@pytest.mark.parametrize("wait", ["before_send", "max_delay"])
def test_synthesis_fails_if_payloads_expire_too_soon_for_the_outbox(wait: str) -> None:
    stack = make_stack()
    bucket = PayloadBucket(stack, "Bucket", expiration=cdk.Duration.days(41))
    pipeline = make_pipeline(stack, bucket=bucket)
    Outbox(stack, "Outbox", destinations={"it": pipeline}, **{wait: cdk.Duration.days(3)})
    with pytest.raises(RuntimeError, match="before_send"):
        Template.from_stack(stack)


class Reminders:
    """An outbox for one queue, and for a topic with two subscribers, one of which subscribes last."""

    def __init__(self, **options: Any) -> None:
        stack = make_stack()
        topic = sns.Topic(stack, "Topic")
        direct, orders, unrelated = (make_pipeline(stack, name) for name in ("Direct", "Orders", "Unrelated"))
        audit = make_pipeline(stack, "Audit", bucket=orders.bucket, consumer_name="auditor")
        orders.subscribe(topic)
        outbox = Outbox(stack, "Outbox", destinations={"direct": direct}, **options)
        outbox.add_destination("all", orders, topic=topic)
        audit.subscribe(topic)
        self.template = Template.from_stack(stack)
        self.inbox_seconds = {
            pipeline.node.id: int(stack.resolve(pipeline.inbox.ttl_text))
            for pipeline in (direct, orders, audit, unrelated)
        }
        self.payload_days = {
            name[:6]: next(
                rule["ExpirationInDays"]
                for rule in bucket["LifecycleConfiguration"]["Rules"]
                if rule["Id"] == "expire-payloads"
            )
            for name, bucket in resources(self.template, "AWS::S3::Bucket").items()
        }
        sweep, _ = resources(self.template, "AWS::Lambda::Function").values()
        variables = sweep["Environment"]["Variables"]
        self.settings = RelaySettings.from_environment(
            {name: value if isinstance(value, str) else as_text(value) for name, value in variables.items()}
        )


@pytest.fixture(scope="module")
def plain() -> Reminders:
    return Reminders()


@pytest.fixture(scope="module")
def delaying() -> Reminders:
    return Reminders(max_delay=cdk.Duration.days(30))


def test_max_delay_lengthens_the_retention_of_every_receiver(plain: Reminders, delaying: Reminders) -> None:
    rows = {name: (seconds - plain.inbox_seconds[name]) / DAY for name, seconds in delaying.inbox_seconds.items()}
    payloads = {name: days - plain.payload_days[name] for name, days in delaying.payload_days.items()}
    assert rows == {"Direct": 30, "Orders": 30, "Audit": 30, "Unrelated": 0}
    assert payloads == {"Direct": 30, "Orders": 30, "Unrela": 0}


def test_max_delay_leaves_the_limits_of_the_relay_and_the_producers(plain: Reminders, delaying: Reminders) -> None:
    assert delaying.settings.max_delay_seconds == 30 * DAY
    assert delaying.settings.before_send_seconds == DAY
    assert delaying.settings.late_seconds == plain.settings.late_seconds
    assert delaying.settings.destinations == plain.settings.destinations


def test_a_delaying_outbox_names_the_consumers_of_each_destination(delaying: Reminders) -> None:
    assert delaying.settings.consumers == {"direct": ("Direct",), "all": ("Orders", "auditor")}


def test_only_a_sweep_that_sends_delayed_events_gets_a_whole_core(plain: Reminders, delaying: Reminders) -> None:
    def memory(sample: Reminders) -> dict[str, int]:
        functions = resources(sample.template, "AWS::Lambda::Function").values()
        return {one["Handler"]: one["MemorySize"] for one in functions}

    assert memory(plain) == {SWEEP_HANDLER: 512, RELAY_HANDLER: 512}
    assert memory(delaying) == {SWEEP_HANDLER: 1769, RELAY_HANDLER: 512}


def test_max_delay_adds_no_resource_or_permission(plain: Reminders, delaying: Reminders) -> None:
    assert delaying.template.to_json()["Resources"].keys() == plain.template.to_json()["Resources"].keys()
    assert resources(delaying.template, "AWS::IAM::Policy") == resources(plain.template, "AWS::IAM::Policy")


# --- Alarms ---------------------------------------------------------------------------------------------------------


def test_lag_and_failed_rows_have_alarms(sample: Sample) -> None:
    alarms = {
        one.get("MetricName"): one
        for name, one in resources(sample.template, "AWS::CloudWatch::Alarm").items()
        if name.startswith("Outbox")
    }
    lag, failed = alarms[Metric.OUTBOX_LAG], alarms[Metric.OUTBOX_FAILED]
    assert (lag["Threshold"], lag["Statistic"], lag["DatapointsToAlarm"], lag["EvaluationPeriods"]) == (
        300,
        "Maximum",
        2,
        3,
    )
    assert failed["Threshold"] == 1
    assert lag["Dimensions"] == [{"Name": "service", "Value": "Stack/Outbox"}]
    of_jobs = {metric.name for metric in of_alarm("JobFailing", alarms[None])}
    assert of_jobs == {"IteratorAge", "Errors", "Throttles", "ApproximateNumberOfMessagesVisible"}
    assert [name for name, one in alarms.items() if one["TreatMissingData"] == "breaching"] == [Metric.OUTBOX_LAG]


def test_alarm_periods_follow_a_longer_sweep_interval() -> None:
    """Of three minutes, a sweep every ten minutes fills one at most: two of three would never be bad."""
    stack = make_stack()
    Outbox(stack, "Outbox", destinations={"it": make_pipeline(stack)}, sweep_every=cdk.Duration.minutes(10))
    alarms = resources(Template.from_stack(stack), "AWS::CloudWatch::Alarm").values()
    periods = {one["MetricName"]: one["Period"] for one in alarms if one.get("Namespace") == METRIC_NAMESPACE}
    assert (periods[Metric.OUTBOX_LAG], periods[Metric.OUTBOX_FAILED]) == (600, 600)


def test_the_outbox_creates_the_expected_alarms(sample: Sample) -> None:
    assert set(sample.outbox.alarms) == {"OutboxLag", "OutboxFailed", "JobFailing"}


# --- Alone, elsewhere, with keys ------------------------------------------------------------------------------------


@pytest.mark.slow
def test_the_outbox_can_be_in_a_different_stack_than_its_pipeline() -> None:
    app = with_silent_alarms(cdk.App(context=dict(make_stack().node.get_all_context())))
    home, away = make_stack("Home", app=app), make_stack("Away", app=app)
    pipeline = make_pipeline(home)
    outbox = Outbox(away, "Outbox", destinations={"it": pipeline})
    outbox.grant_stage(iam.Role(away, "Caller", assumed_by=iam.ServicePrincipal("ec2.amazonaws.com")))
    assert [one for one in findings(away) if one[1].startswith("Away/Outbox")] == []
    Template.from_stack(away)
    Template.from_stack(home)


@pytest.mark.slow
def test_a_customer_managed_key_encrypts_the_table_and_queue() -> None:
    stack = make_stack()
    key = kms.Key(stack, "Key")
    outbox = Outbox(stack, "Outbox", destinations={"it": make_pipeline(stack)}, encryption_key=key)
    outbox.grant_stage(iam.Role(stack, "Caller", assumed_by=iam.ServicePrincipal("ec2.amazonaws.com")))
    assert [one for one in findings(stack) if one[1].startswith("Stack/Outbox")] == []
    template = Template.from_stack(stack)
    assert table_of(template)["SSESpecification"]["SSEType"] == "KMS"
    policies = resources(template, "AWS::IAM::Policy")
    for role in ("OutboxRelayRole", "OutboxSweepRole", "Caller"):
        (policy,) = [one for name, one in policies.items() if name.startswith(role)]
        assert "kms:Decrypt" in json.dumps(policy)


@pytest.mark.slow
def test_a_destination_can_be_added_later() -> None:
    stack = make_stack()
    outbox = Outbox(stack, "Outbox", name="orders")
    outbox.add_destination("it", make_pipeline(stack), on_poison="continue")
    assert outbox.destination_names == ["it"]
    function = next(
        one
        for one in resources(Template.from_stack(stack), "AWS::Lambda::Function").values()
        if one["Handler"] == RELAY_HANDLER
    )
    assert '"on_poison":"continue"' in as_text(function["Environment"]["Variables"]["CLAIM_CHECK_OUTBOX_DESTINATIONS"])


# --- What is refused ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "settings, argument",
    [
        ({"name": "an outbox"}, "name"),
        ({"max_lag": cdk.Duration.days(1)}, "max_lag"),
        ({"max_delay": 30}, "max_delay"),
        ({"max_delay": cdk.Duration.days(cdk.Token.as_number(cdk.Fn.ref("Days")))}, "max_delay"),
        ({"max_delay": cdk.Duration.days(1), "sweep_every": cdk.Duration.minutes(5)}, "sweep_every"),
    ],
    ids=["name", "lag", "a delay without a unit", "a delay that is a token", "a sweep too rare for delays"],
)
def test_invalid_settings_are_rejected(settings: Mapping[str, Any], argument: str) -> None:
    with pytest.raises(InvalidSettingsError) as caught:
        Outbox(make_stack(), "Outbox", **settings)
    assert argument in {mistake.argument for mistake in caught.value.mistakes}


def test_add_destination_rejects_an_invalid_or_duplicate_name() -> None:
    stack = make_stack()
    pipeline = make_pipeline(stack)
    outbox = Outbox(stack, "Outbox", destinations={"taken": pipeline})
    for name in ("no name", "taken"):
        with pytest.raises(InvalidSettingsError) as caught:
            outbox.add_destination(name, pipeline)
        assert [mistake.argument for mistake in caught.value.mistakes] == ["name"]


@pytest.mark.slow
def test_a_producer_gets_the_settings_and_permissions_for_an_outbox_destination_added_later() -> None:
    stack = make_stack()
    outbox = Outbox(stack, "Outbox", destinations={"first": make_pipeline(stack)})
    function = make_function(stack)
    for name, value in outbox.stage_environment().items():
        function.add_environment(name, value)
    outbox.grant_stage(function)
    outbox.add_destination("second", make_pipeline(stack, "Second"))
    template = Template.from_stack(stack)
    (found,) = (one for one in resources(template, "AWS::Lambda::Function").values() if "ZipFile" in one["Code"])
    text = as_text(found["Environment"]["Variables"]["CLAIM_CHECK_OUTBOX_DESTINATIONS"])
    assert '"first"' in text
    assert '"second"' in text
    policies = str(
        [one for name, one in resources(template, "AWS::IAM::Policy").items() if name.startswith("Function")]
    )
    assert "SecondBucket" in policies


def test_an_outbox_without_a_destination_fails_the_synthesis() -> None:
    stack = make_stack()
    Outbox(stack, "Outbox")
    with pytest.raises(RuntimeError, match="add_destination"):
        Template.from_stack(stack)


def test_an_outbox_creates_only_one_table(sample: Sample) -> None:
    tables = resources(sample.template, "AWS::DynamoDB::Table")
    assert len(tables) == 3
    assert only(Template.from_stack(_alone()), "AWS::DynamoDB::Table")


def _alone() -> cdk.Stack:
    stack = make_stack()
    OutboxTable(stack, "Table").retain_for(MessageQueue(stack, "Queue"))
    return stack


def test_the_time_limit_for_relay_retries_is_the_shortest_that_any_subscriber_allows():
    stack = make_stack()
    topic = sns.Topic(stack, "Topic")
    orders = ClaimCheckPipeline(stack, "Orders")
    terms = RetentionTerms(redrive_rounds=0, triage=cdk.Duration.hours(2))
    audit = ClaimCheckPipeline(stack, "Audit", bucket=orders.bucket, retention_terms=terms)
    Outbox(stack, "Outbox").add_destination("orders", orders, topic=topic)
    orders.subscribe(topic)
    audit.subscribe(topic)
    functions = resources(Template.from_stack(stack), "AWS::Lambda::Function").values()
    assert {one["Environment"]["Variables"][RelaySettings.variable("late_seconds")] for one in functions} == {"7200"}


@pytest.mark.slow
def test_a_function_name_applies_only_to_the_sweep() -> None:
    stack = make_stack()
    Outbox(stack, "Outbox", destinations={"orders": make_pipeline(stack)}, function_options={"function_name": "sends"})
    functions = resources(Template.from_stack(stack), "AWS::Lambda::Function").values()
    assert [one["Handler"] for one in functions if "FunctionName" in one] == [SWEEP_HANDLER]


def test_the_relay_keeps_a_name_that_the_cdk_generates_for_another_account() -> None:
    app = make_stack().node.root
    stack, other = (
        cdk.Stack(app, f"Account{digit}", env={"account": digit * 12, "region": "eu-west-1"}) for digit in "12"
    )
    options = {"function_name": cdk.PhysicalName.GENERATE_IF_NEEDED}
    outbox = Outbox(stack, "Outbox", destinations={"orders": make_pipeline(stack)}, function_options=options)
    assert other.resolve(outbox.relay.function.function_name).startswith("account1")
