"""Synthesis reports a function that would deploy, but couldn't reach or read what it needs."""

import aws_cdk as cdk
import pytest
from aws_cdk import aws_ec2 as ec2
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sqs as sqs

from claim_check_cdk import FifoOptions, ForeignMessages, InvalidSettingsError, ProducerFunction
from tests.support.templates import (
    add_endpoints,
    all_errors_of,
    all_warnings_of,
    imported_vpc,
    isolated_vpc,
    make_function,
    make_stack,
    missing_endpoints,
    pipeline,
    without_function,
)

pytestmark = pytest.mark.slow

FIFO = FifoOptions(on_poison="dead-letter")


@pytest.mark.parametrize("folders, fails", [(12, False), (14, True)])
@pytest.mark.parametrize("build", [pipeline, without_function])
def test_an_oversized_session_policy_fails_synthesis(build, folders, fails):
    stack = make_stack(bare=True)
    tested = build(stack, isolate_tenants=True)
    bucket = s3.Bucket(stack, "Drops")
    tested.load_from(bucket, prefix="globex/", tenant_id="globex", once_per="name")
    for number in range(folders):
        tested.load_from(bucket, prefix=f"incoming/acme/kind{number:02}/", tenant_id="acme", once_per="name")
    found = [(name, "'acme'" in text, "STS allows 2048" in text) for name, text in all_errors_of(stack)]
    assert found == [("quota", True, True)] * fails


def test_foreign_buckets_count_toward_the_session_policy_size():
    stack = make_stack(bare=True)
    buckets = [s3.Bucket(stack, f"Exports{number}") for number in range(7)]
    pipeline(stack, isolate_tenants=True, foreign=ForeignMessages(buckets=buckets, prefix="exports/{tenant}/"))
    assert [name for name, text in all_errors_of(stack) if "STS allows" in text] == ["quota"]


def test_missing_vpc_endpoints_are_reported_for_each_function_in_isolated_subnets():
    stack = make_stack(bare=True)
    vpc = isolated_vpc(stack)
    tested = pipeline(stack, function_options={"vpc": vpc})
    ProducerFunction(stack, "Producer", pipeline=tested, function_options={"vpc": vpc})
    tested.grant_publish(make_function(stack, "Own", vpc=vpc, environment=tested.producer_environment()))
    tested.grant_publish(make_function(stack, "Unrelated", vpc=vpc))
    tested.grant_publish(make_function(stack, "UnrelatedWithVariables", vpc=vpc, environment={"STAGE": "test"}))
    add_endpoints(vpc, "S3")
    assert sorted(missing_endpoints(stack)) == ["dynamodb, sqs", "sqs", "sqs"]


def test_missing_vpc_endpoints_are_reported_for_an_imported_vpc():
    stack = make_stack(bare=True)
    vpc = ec2.Vpc.from_vpc_attributes(stack, "Vpc", vpc_id="v", availability_zones=["a"], isolated_subnet_ids=["s"])
    pipeline(stack, function_options={"vpc": vpc})
    assert missing_endpoints(stack) == ["dynamodb, s3, sqs"]


@pytest.mark.parametrize("way", ["endpoints", "NAT gateway"])
def test_a_function_with_vpc_endpoints_or_a_nat_gateway_gets_no_missing_endpoint_warning(way):
    stack = make_stack(bare=True)
    vpc = isolated_vpc(stack, "Isolated")
    stack.isolated_subnets = vpc.isolated_subnets  # A network stack isn't a VPC.
    if way == "endpoints":
        add_endpoints(vpc, "S3", "SQS", "DYNAMODB")
    else:
        vpc = imported_vpc(stack)
    pipeline(stack, function_options={"vpc": vpc})
    assert missing_endpoints(stack) == []


TOKEN_ARNS = pytest.mark.parametrize(
    "arn_in",
    [lambda _: cdk.Fn.import_value("Arn"), lambda stack: stack.format_arn(service="sqs", resource="orders.fifo")],
    ids=["token", "partly a token"],
)


@TOKEN_ARNS
@pytest.mark.parametrize("argument", ["queue", "dead_letter_queue"])
def test_the_error_for_a_fifo_queue_with_a_token_arn_suggests_an_import_that_works(arn_in, argument):
    stack = make_stack(bare=True)
    unknown = sqs.Queue.from_queue_arn(stack, "Unknown", arn_in(stack))
    with pytest.raises(InvalidSettingsError, match=r"Fix: import it with .*from_queue_attributes.*fifo=True"):
        pipeline(stack, fifo=FIFO, **{argument: unknown})
    stated = sqs.Queue.from_queue_attributes(stack, "Stated", queue_arn=arn_in(stack), fifo=True)
    queues = without_function(stack, "Fixed", fifo=FIFO, **{argument: stated}).queue
    assert (queues.queue.fifo, queues.dead_letter_queue.fifo) == (True, True)


@TOKEN_ARNS
def test_a_queue_with_a_token_arn_gets_a_warning_that_it_is_treated_as_standard(arn_in):
    stack = make_stack(bare=True)
    pipeline(stack, queue=sqs.Queue.from_queue_arn(stack, "Queue", arn_in(stack)))
    assert ["fifo=True" in text for name, text in all_warnings_of(stack) if name == "imported-queue"] == [True]


def test_an_unrelated_function_may_get_its_properties_from_a_macro():
    stack = make_stack(bare=True)
    pipeline(stack)
    cdk.CfnResource(stack, "Other", type="AWS::Lambda::Function", properties={"Fn::Transform": {"Name": "Defaults"}})
    assert all_warnings_of(stack) == []
