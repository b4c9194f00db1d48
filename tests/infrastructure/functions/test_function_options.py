"""Every construct that creates a function passes function options on to the CDK's `Function`."""

import json
import re
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk import aws_dsql as dsql
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_sqs as sqs
from aws_cdk.assertions import Template

import claim_check_cdk as ours
from claim_check_cdk import (
    ClaimCheckPipeline,
    DlqMonitor,
    FifoOptions,
    Outbox,
    ProducerFunction,
    Reconciler,
    S3Ingest,
    UploadApi,
)
from claim_check_cdk.base.arguments import annotations_of
from tests.support.templates import (
    findings,
    imported_vpc,
    make_stack,
    only,
    pipeline,
    resources,
    rules_of,
    warnings_of,
)

pytestmark = pytest.mark.slow

HANDLER = "claim_check.handlers:consumer"
BOUNDARY = "arn:aws:iam::111122223333:policy/team"


class Company:
    """Every construct that makes functions, in a network with a permissions boundary and tags."""

    def __init__(self) -> None:
        stack = make_stack()
        vpc = imported_vpc(stack)
        options: dict[str, Any] = {"function_options": {"vpc": vpc, "environment": {"TEAM": "billing"}}}
        pipeline = ClaimCheckPipeline(stack, "Pipeline", handler=HANDLER, **options)
        ProducerFunction(stack, "Producer", pipeline=pipeline, **options)
        UploadApi(stack, "Uploads", pipeline=pipeline, **options)
        Outbox(stack, "Outbox", destinations={"pipeline": pipeline}, **options)
        options_of_ingest = {"through": "eventbridge", "fifo": FifoOptions(on_poison="dead-letter"), **options}
        S3Ingest(stack, "Ingest", apply_put=HANDLER, apply_delete=HANDLER, **options_of_ingest)
        Reconciler(stack, "Reconciler", bucket=pipeline.bucket, consumers=[pipeline], **options)
        DlqMonitor(stack, "Monitor", queue=pipeline.queue, consumer_name="Pipeline", **options)
        iam.PermissionsBoundary.of(stack).apply(iam.ManagedPolicy.from_managed_policy_arn(stack, "Team", BOUNDARY))
        cdk.Tags.of(stack).add("cost-center", "4711")
        self.findings = findings(stack)
        self.template = Template.from_stack(stack)


@pytest.fixture(scope="module")
def company() -> Company:
    return Company()


def test_function_options_apply_to_every_function(company: Company) -> None:
    functions = resources(company.template, "AWS::Lambda::Function")
    assert len(functions) == 10
    for function in functions.values():
        assert function["Environment"]["Variables"]["TEAM"] == "billing"
        assert function["VpcConfig"]["SubnetIds"] == ["subnet-1"]
        assert {"Key": "cost-center", "Value": "4711"} in function["Tags"]


def test_only_the_lambda_service_can_use_the_roles_vpc_permissions(company: Company) -> None:
    roles = resources(company.template, "AWS::IAM::Role")
    assert len(roles) == 10
    for role in roles.values():
        assert role["PermissionsBoundary"] == BOUNDARY
        assert "ManagedPolicyArns" not in role
        (network,) = [one["PolicyDocument"] for one in role["Policies"] if "ec2:" in json.dumps(one)]
        (statement,) = network["Statement"]
        assert statement["Condition"] == {"Null": {"lambda:SourceFunctionArn": "true"}}
    assert [one for one in company.findings if "IAM" in one[0] or "Permissions" in one[0]] == []


@pytest.mark.parametrize("given, expected", [({}, "false"), ({"POWERTOOLS_TRACER_CAPTURE_RESPONSE": "true"}, "true")])
def test_tracing_does_not_read_a_returned_stream_unless_the_app_asks(given, expected):
    stack = make_stack(bare=True)
    pipeline(stack, handler_environment=given)
    variables = only(Template.from_stack(stack), "AWS::Lambda::Function")["Environment"]["Variables"]
    assert variables["POWERTOOLS_TRACER_CAPTURE_RESPONSE"] == expected


# --- Options that a construct sets itself -----------------------------------------------------------------------------


CONSTRUCTS = [
    name
    for name in ours.__all__
    if isinstance(construct := getattr(ours, name), type) and "function_options" in annotations_of(construct.__init__)
]
ARGUMENTS = {
    "code": "handler_package",
    "ephemeral_storage_size": "ephemeral_storage",
    "memory_size": "memory_size_mib",
    "timeout": "timeout",
}


def create(name, stack, **function_options):
    pipeline = ours.ClaimCheckPipeline(stack, "Pipeline", alarms=False)
    required = {
        "ClaimCheckPipeline": {"handler": HANDLER},
        "DlqMonitor": {"queue": pipeline.queue, "consumer_name": "Pipeline"},
        "Outbox": {"destinations": {"pipeline": pipeline}},
        "ProducerFunction": {"pipeline": pipeline},
        "Reconciler": {"bucket": pipeline.bucket, "consumers": [pipeline]},
        "S3Ingest": {"apply_put": HANDLER, "apply_delete": HANDLER},
        "UploadApi": {"pipeline": pipeline},
    }.get(name, {})
    if name == "PostgresMigration":
        required["store"] = ours.PostgresStore(dsql.CfnCluster(stack, "Dsql"), user="admin")
    return getattr(ours, name)(stack, "Tested", function_options=function_options, **required)


@pytest.mark.parametrize("name", CONSTRUCTS)
def test_a_rejected_option_names_an_argument_that_exists_or_is_called_fixed(name):
    options = {*ARGUMENTS, "dead_letter_queue", "handler", "role"}
    if name == "ProducerFunction":
        options -= {"dead_letter_queue", "memory_size", "timeout"}
    with pytest.raises(ours.InvalidSettingsError) as caught:
        create(name, make_stack(), **dict.fromkeys(options))
    errors = dict(re.findall(r"function_options = '(\w+)': (.+)", str(caught.value)))
    assert errors.keys() == options

    construct = getattr(ours, name)
    arguments = annotations_of(construct.__init__)
    assert ("add_consumer" in errors.pop("role")) == hasattr(construct, "add_consumer")
    for option, error in errors.items():
        if named := re.search(r"Fix: pass (?:your handlers? as (?:the construct's own )?)?(\w+)", error):
            assert named[1] in arguments
        else:
            assert f"is fixed in {name}" in error
            assert ARGUMENTS.get(option) not in arguments


def test_the_advice_suits_a_subclass_inside_another_construct():
    class Uploads(ours.UploadApi):
        def __init__(self, pipeline):
            super().__init__(pipeline, "Uploads", pipeline=pipeline, function_options={"memory_size": 256})

    with pytest.raises(ours.InvalidSettingsError, match="is fixed in UploadApi"):
        Uploads(ours.ClaimCheckPipeline(make_stack(), "Pipeline"))


def test_a_producer_function_takes_a_timeout_memory_and_an_encrypted_dead_letter_queue():
    stack = make_stack()
    key = kms.Key(stack, "Key")
    queue = sqs.Queue(stack, "Failed", encryption_master_key=key)
    create("ProducerFunction", stack, timeout=cdk.Duration.seconds(3), memory_size=4096, dead_letter_queue=queue)
    template = Template.from_stack(stack)
    function = only(template, "AWS::Lambda::Function")
    assert (function["Timeout"], function["MemorySize"]) == (3, 4096)
    assert function["DeadLetterConfig"] == {"TargetArn": stack.resolve(queue.queue_arn)}
    (policy,) = resources(template, "AWS::IAM::Policy").values()
    for action, arn in (("sqs:SendMessage", queue.queue_arn), ("kms:GenerateDataKey", key.key_arn)):
        allowed = [one["Resource"] for one in policy["PolicyDocument"]["Statement"] if action in one["Action"]]
        assert json.dumps(stack.resolve(arn)) in json.dumps(allowed)
    assert "function-size" not in rules_of(stack)
    (warning,) = warnings_of(stack, "new-account-memory")
    assert "memory_size in function_options" in warning


def test_none_selects_a_producer_functions_defaults():
    stack = make_stack()
    create("ProducerFunction", stack, timeout=None, memory_size=None, dead_letter_queue=None)
    function = only(Template.from_stack(stack), "AWS::Lambda::Function")
    assert (function["Timeout"], function["MemorySize"], "Undelivered" in str(function["DeadLetterConfig"])) == (
        60,
        512,
        True,
    )


@pytest.mark.parametrize("option", ["timeout", "memory_size", "dead_letter_queue"])
def test_a_producer_function_reports_a_wrong_type_under_the_options_name(option):
    with pytest.raises(ours.InvalidSettingsError, match=re.escape(f"function_options[{option!r}] = '30'")):
        create("ProducerFunction", make_stack(), **{option: "30"})
