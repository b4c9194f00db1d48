"""`add_worker` runs a consumer on Fargate, and a pipeline can also serve a worker that runs elsewhere."""

import json
import re

import pytest
from aws_cdk import Duration, Size
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_ec2 as ec2
from aws_cdk import aws_ecs as ecs
from aws_cdk import aws_iam as iam
from aws_cdk import aws_rds as rds
from aws_cdk import aws_secretsmanager as secretsmanager
from aws_cdk.assertions import Annotations, Match, Template

from claim_check.settings import WORKER_OUTPUT
from claim_check.spec.limits import GIB, MIB
from claim_check_cdk import ClaimCheckPipeline, InvalidSettingsError, MessageQueue, PostgresMigration, PostgresStore
from claim_check_cdk.stores.postgres_store import DATABASE_CONTEXT
from tests.support.fargate import add_worker, make_service
from tests.support.templates import (
    accept,
    errors_of,
    findings,
    imported_vpc,
    make_function,
    make_stack,
    only,
    resources,
    warnings_of,
)

LARGE_FILES = {"max_payload": Size.gibibytes(20), "payload_access": "file"}


def stack_with(pipeline=None, task=None, **worker):
    stack = make_stack()
    scans = ClaimCheckPipeline(stack, "Scans", alarms=False, **pipeline or {})
    add_worker(scans, make_service(stack, vpc=imported_vpc(stack), **task or {}), **worker)
    return stack


def container_of(template):
    (container,) = only(template, "AWS::ECS::TaskDefinition")["ContainerDefinitions"]
    return container


def setting(template, name):
    variables = {entry["Name"]: entry["Value"] for entry in container_of(template)["Environment"]}
    return int(variables[f"CLAIM_CHECK_{name}"])


def option(template, name):
    command = container_of(template)["Command"]
    return int(command[command.index(name) + 1]) if name in command else None


def worker_outputs(stack):
    return [name for name in Template.from_stack(stack).to_json()["Outputs"] if WORKER_OUTPUT in name]


@pytest.fixture(scope="module")
def plain():
    stack = make_stack()
    add_worker(ClaimCheckPipeline(stack, "Scans"), make_service(stack))
    return stack


@pytest.fixture(scope="module")
def template(plain):
    return Template.from_stack(plain)


# --- The container --------------------------------------------------------------------------------------------------


def test_the_stop_timeout_leaves_time_after_the_grace_period(template):
    assert (option(template, "--grace"), container_of(template)["StopTimeout"]) == (110, 120)
    short = Template.from_stack(stack_with(grace=Duration.seconds(20)))
    assert (option(short, "--grace"), container_of(short)["StopTimeout"]) == (20, 30)


def test_timeout_sets_the_workers_time_limit_and_raises_the_age_alarm_threshold(template):
    assert option(template, "--time-limit") is None
    stack = make_stack()
    queue = MessageQueue(stack, "Queue", function_timeout=Duration.hours(12))
    add_worker(ClaimCheckPipeline(stack, "Scans", queue=queue, timeout=Duration.hours(12)), make_service(stack))
    long = Template.from_stack(stack)
    assert option(long, "--time-limit") == 43_080
    assert f"(age >= {12 * 3600}) + (oldest >= {18 * 3600})" in str(long.find_resources("AWS::CloudWatch::Alarm"))


@pytest.mark.partly_slow(keep_every=8)
@pytest.mark.parametrize(
    "pipeline, task, storage_gib, temp_gib, memory_mib, records",
    [
        ({}, {}, None, 16, 320, 10),
        ({"max_payload": Size.gibibytes(20)}, {}, 24, 20, 320, 10),
        (LARGE_FILES, {}, 24, 20, 320, 1),
        (LARGE_FILES, {"ephemeral_storage_gib": 70}, 70, 66, 320, 3),
        (LARGE_FILES | {"concurrent_records": 2}, {}, 44, 40, 320, 2),
        ({"payload_access": "memory"}, {"memory_limit_mib": 2048}, None, 16, 1856, 3),
        ({"concurrent_records": 50}, {}, None, 16, 320, 50),
        (
            {"memory_size_mib": 1024, "ephemeral_storage": Size.gibibytes(2)},
            {"memory_limit_mib": 2048},
            None,
            2,
            832,
            10,
        ),
    ],
)
def test_worker_memory_disk_and_concurrency_fit_the_task(pipeline, task, storage_gib, temp_gib, memory_mib, records):  # noqa: PLR0917 - a table
    sized = Template.from_stack(stack_with({"batch_size": 10} | pipeline, task))
    assert only(sized, "AWS::ECS::TaskDefinition").get("EphemeralStorage", {}).get("SizeInGiB") == storage_gib
    found = [setting(sized, name) for name in ("TEMP_BUDGET_BYTES", "MEMORY_BUDGET_BYTES", "CONCURRENCY")]
    assert found == [temp_gib * GIB, memory_mib * MIB, records]


def test_max_payload_above_the_tasks_storage_causes_a_warning(plain):
    text = Match.string_like_regexp("196 GiB for temporary files")
    Annotations.from_stack(stack_with({"max_payload": Size.gibibytes(500)})).has_warning("*", text)
    Annotations.from_stack(plain).has_no_warning("*", Match.string_like_regexp("temporary files"))


@pytest.mark.partly_slow(keep_every=4)
@pytest.mark.parametrize(
    "pipeline, task, worker, says",
    [
        (LARGE_FILES, {"ephemeral_storage_gib": 21}, {}, "ephemeral_storage_gib = 21: must be at least 24 GiB"),
        (LARGE_FILES | {"concurrent_records": 10}, {}, {}, "must be at least 204 GiB"),
        ({"payload_access": "memory"}, {}, {}, "memory_limit_mib = 512: must be at least 704 MiB"),
        ({"max_concurrency": 5}, {}, {}, "max_concurrency = 5: has no effect on a worker"),
        ({"timeout": Duration.hours(13)}, {}, {}, "timeout = 46800 s: must be from 0 to 43200 s"),
        ({}, {}, {"grace": Duration.minutes(2)}, "grace = 120 s: must be from 0 to 110 s"),
        ({}, {}, {"min_tasks": 3, "max_tasks": 2}, "max_tasks = 2: must be from 3"),
        ({}, {}, {"handler": "scans"}, "must be package.module:function"),
    ],
)
def test_settings_that_do_not_fit_the_task_are_rejected(pipeline, task, worker, says):
    with pytest.raises(InvalidSettingsError, match=re.escape(says)):
        stack_with(pipeline, task, **worker)


def test_a_second_worker_for_the_same_queue_or_service_is_rejected():
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Scans", alarms=False)
    service = make_service(stack)
    add_worker(pipeline, service)
    with pytest.raises(InvalidSettingsError, match="already receives its messages"):
        add_worker(pipeline, make_service(stack, "Second"))
    with pytest.raises(InvalidSettingsError, match="already has a container named Worker"):
        add_worker(ClaimCheckPipeline(stack, "Other", alarms=False), service)


def test_add_worker_adds_no_cdk_nag_findings(plain):
    assert {path.split("/")[1] for _, path in findings(plain)} - {"Scans"} == {"Cluster"}
    without_worker = make_stack()
    ClaimCheckPipeline(without_worker, "Scans")
    assert {found for found in findings(plain) if "/Scans/" in found[1]} == set(findings(without_worker))


# --- Scaling --------------------------------------------------------------------------------------------------------


def change_of_tasks(template, *, visible=0, hidden=0, empty_receives=None):
    """What the policies do whose alarms these values of SQS's metrics breach."""
    values = {
        "ApproximateNumberOfMessagesVisible": visible,
        "ApproximateNumberOfMessagesNotVisible": hidden,
        "NumberOfEmptyReceives": empty_receives,
    }
    functions = {
        "IF": lambda condition, then, otherwise: then if condition else otherwise,
        "FILL": lambda value, filler: filler if value is None else value,
    }
    policies = resources(template, "AWS::ApplicationAutoScaling::ScalingPolicy")
    changes = []
    for alarm in resources(template, "AWS::CloudWatch::Alarm").values():
        if "Metrics" not in alarm or "AlarmActions" not in alarm:
            continue
        expression, *metrics = alarm["Metrics"]
        names = {metric["Id"]: values[metric["MetricStat"]["Metric"]["MetricName"]] for metric in metrics}
        excess = eval(expression["Expression"], functions | names) - alarm["Threshold"]  # noqa: S307 - our own template
        is_above = alarm["ComparisonOperator"] == "GreaterThanOrEqualToThreshold"
        if excess and (excess > 0) != is_above:
            continue
        policy = policies[alarm["AlarmActions"][0]["Ref"]]["StepScalingPolicyConfiguration"]
        steps = [step for step in policy["StepAdjustments"] if step.get("MetricIntervalLowerBound", excess) <= excess]
        changes.append((policy["AdjustmentType"], steps[-1]["ScalingAdjustment"]))
    return changes


@pytest.mark.parametrize(
    "queue, changes",
    [
        pytest.param({"visible": 1}, [("ChangeInCapacity", 1)], id="one message and no task"),
        pytest.param({"visible": 500, "hidden": 10, "empty_receives": 0}, [("ChangeInCapacity", 4)], id="backlog"),
        pytest.param({"hidden": 1, "empty_receives": 3}, [], id="one long job"),
        pytest.param({"visible": 50, "hidden": 1, "empty_receives": 3}, [], id="behind a FIFO group"),
        pytest.param({"empty_receives": 3}, [("ExactCapacity", 0)], id="idle"),
    ],
)
def test_the_service_adds_tasks_for_a_backlog_and_removes_tasks_only_when_the_queue_is_idle(template, queue, changes):
    assert change_of_tasks(template, **queue) == changes
    target = only(template, "AWS::ApplicationAutoScaling::ScalableTarget")
    assert (target["MinCapacity"], target["MaxCapacity"]) == (0, 10)


def test_the_service_scales_out_after_one_minute_of_backlog_and_in_after_five_idle_minutes(template):
    policies = resources(template, "AWS::ApplicationAutoScaling::ScalingPolicy")
    seconds = {}
    for alarm in resources(template, "AWS::CloudWatch::Alarm").values():
        if "Metrics" in alarm and "AlarmActions" in alarm:
            policy = policies[alarm["AlarmActions"][0]["Ref"]]["StepScalingPolicyConfiguration"]
            (period,) = {metric["MetricStat"]["Period"] for metric in alarm["Metrics"][1:]}
            seconds[policy["AdjustmentType"]] = period * alarm["EvaluationPeriods"]
    assert seconds == {"ChangeInCapacity": 60, "ExactCapacity": 5 * 60}


# --- Other stacks, databases and workers that run elsewhere ---------------------------------------------------------


@pytest.mark.slow
def test_the_service_can_be_in_another_stack():
    home = make_stack("Home")
    other = make_stack("Other", app=home.node.root)
    pipeline = ClaimCheckPipeline(home, "Scans", isolate_tenants=True)
    add_worker(pipeline, make_service(other))
    pipeline.grant_handler_table(dynamodb.Table.from_table_name(other, "Table", "rows"), ["delete"])
    assert len(worker_outputs(home)) == 1
    assert "dynamodb:DeleteItem" in json.dumps(resources(Template.from_stack(other), "AWS::IAM::Policy"))


@pytest.mark.slow
def test_a_postgres_worker_gets_database_access_and_starts_after_the_migration():
    stack = make_stack()
    vpc = ec2.Vpc(stack, "Vpc")
    engine = rds.DatabaseInstanceEngine.postgres(version=rds.PostgresEngineVersion.of("17.5", "17"))
    database = rds.DatabaseInstance(stack, "Database", engine=engine, vpc=vpc, database_name="scans")
    store = PostgresStore(database)
    add_worker(
        ClaimCheckPipeline(stack, "Scans", store=store, batch_size=10, alarms=False), make_service(stack, vpc=vpc)
    )
    PostgresMigration(stack, "Migration", store=store)
    template = Template.from_stack(stack)
    rules = resources(template, "AWS::EC2::SecurityGroupIngress")
    (rule_id,) = (name for name in rules if "ServiceSecurityGroup" in json.dumps(rules[name]["SourceSecurityGroupId"]))
    rule = rules[rule_id]
    assert "DatabaseSecurityGroup" in json.dumps(rule["GroupId"])
    assert rule["FromPort"] == rule["ToPort"] == stack.resolve(database.instance_endpoint.port)
    assert "Database1from" in rule_id, "under a new ID, an update creates the rule again, and EC2 rejects the duplicate"
    (service,) = template.find_resources("AWS::ECS::Service").values()
    policies = template.find_resources("AWS::IAM::Policy")
    (policy,) = (policies[name] for name in service["DependsOn"] if name in policies)
    assert "secretsmanager:GetSecretValue" in json.dumps(policy)
    assert any(name.startswith("Migration") for name in policy["DependsOn"])
    with pytest.raises(InvalidSettingsError, match="must be at most max_connections"):
        add_worker(
            ClaimCheckPipeline(stack, "More", store=store, batch_size=10, alarms=False),
            make_service(stack, "Second"),
            max_tasks=7,
        )


@pytest.mark.parametrize(
    "context, in_vpc, warnings",
    [({}, True, 1), ({}, False, 0), ({DATABASE_CONTEXT: "local"}, True, 0)],
    ids=["in a VPC", "outside a VPC", "replaced by a local database"],
)
def test_an_unknown_security_group_is_a_warning_only_if_the_database_is_in_a_vpc(context, in_vpc, warnings):
    stack = make_stack(context=context)
    vpc = imported_vpc(stack)
    store = PostgresStore(secretsmanager.Secret(stack, "Secret"), vpc=vpc if in_vpc else None)
    add_worker(
        ClaimCheckPipeline(stack, "Scans", consumer_name="scans", store=store, alarms=False),
        make_service(stack, vpc=vpc),
    )
    assert len(warnings_of(stack, "database-network")) == warnings


@pytest.mark.parametrize(
    "arguments, says",
    [(LARGE_FILES, "Lambda allows at most 10240 MiB"), ({"concurrent_records": 50}, "exceed batch_size")],
)
def test_lambda_limits_are_checked_only_when_a_function_is_added(arguments, says):
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Scans", alarms=False, **arguments)
    with pytest.raises(InvalidSettingsError, match=says):
        pipeline.add_consumer(make_function(stack))


@pytest.mark.slow
def test_worker_settings_are_a_stack_output_only_when_the_consumer_is_an_external_worker():
    stack = make_stack()
    ClaimCheckPipeline(stack, "Elsewhere", alarms=False).grant_worker(
        iam.Role(stack, "Role", assumed_by=iam.AccountRootPrincipal())
    )
    ClaimCheckPipeline(stack, "Foreign", alarms=False).grant_consume(iam.AccountPrincipal("111122223333"))
    function = make_function(stack)
    function.node.default_child.timeout = 180
    function.node.default_child.memory_size = 512
    ClaimCheckPipeline(stack, "Own", alarms=False).add_consumer(function)
    (output,) = worker_outputs(stack)
    assert output.startswith("Elsewhere")


def test_a_service_with_auto_scaling_is_rejected_and_left_unchanged():
    stack = make_stack()
    service = make_service(stack)
    service.auto_scale_task_count(max_capacity=3)  # as QueueProcessingFargateService does
    with pytest.raises(InvalidSettingsError, match=r"1 invalid setting:\n.*already has auto scaling.*grant_worker"):
        add_worker(ClaimCheckPipeline(stack, "Scans", alarms=False), service)
    assert service.task_definition.find_container("Worker") is None


@pytest.mark.parametrize("enabled, is_consumer, warnings", [(True, False, 1), (False, False, 0), (True, True, 0)])
def test_a_function_that_takes_the_workers_messages_is_an_error(enabled, is_consumer, warnings):
    stack = make_stack(bare=True)
    pipeline = ClaimCheckPipeline(stack, "Scans", alarms=False)
    add_worker(pipeline, make_service(stack))
    environment = pipeline.consumer_environment() if is_consumer else {}
    function = make_function(stack, environment=environment)
    accept(stack, "function-size")  # The variables describe the worker's task.
    function.add_event_source_mapping(
        "Old", event_source_arn=pipeline.queue.queue.queue_arn, enabled=enabled, report_batch_item_failures=True
    )
    assert len(errors_of(stack, "second-consumer")) == warnings


@pytest.mark.slow
def test_a_tasks_memory_can_be_given_in_gigabytes():
    def budget(memory):
        stack = make_stack(bare=True)
        task = ecs.TaskDefinition(
            stack, "Task", compatibility=ecs.Compatibility.FARGATE, cpu="1 vCPU", memory_mib=memory
        )
        pipeline = ClaimCheckPipeline(stack, "Scans", alarms=False)
        add_worker(
            pipeline, ecs.FargateService(stack, "Service", cluster=ecs.Cluster(stack, "Cluster"), task_definition=task)
        )
        assert only(Template.from_stack(stack), "AWS::ECS::TaskDefinition")["Memory"] == memory
        return pipeline.consumer_environment()["CLAIM_CHECK_MEMORY_BUDGET_BYTES"]

    assert budget("2 GB") == budget("2048")


def test_zone_rebalancing_does_not_stop_busy_workers_unless_the_app_asks_for_it(template):
    assert only(template, "AWS::ECS::Service")["AvailabilityZoneRebalancing"] == "DISABLED"
    stack = make_stack()
    service = make_service(stack, vpc=imported_vpc(stack))
    service.node.default_child.availability_zone_rebalancing = "ENABLED"
    add_worker(ClaimCheckPipeline(stack, "Scans", alarms=False), service)
    assert only(Template.from_stack(stack), "AWS::ECS::Service")["AvailabilityZoneRebalancing"] == "ENABLED"


def test_a_desired_count_is_rejected_only_beside_scaling():
    stack = make_stack()
    scans = ClaimCheckPipeline(stack, "Scans", alarms=False)
    service = make_service(stack, vpc=imported_vpc(stack))
    service.node.default_child.desired_count = 2
    with pytest.raises(InvalidSettingsError, match="leave desired_count out"):
        add_worker(scans, service)
    add_worker(scans, service, min_tasks=2, max_tasks=2)
    assert only(Template.from_stack(stack), "AWS::ECS::Service")["DesiredCount"] == 2
