"""`load_from` supports many prefixes within the limits of Lambda and EventBridge, and a bucket in another stack."""

import json

import aws_cdk as cdk
import pytest
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Template

from claim_check.errors import InvalidSetting
from claim_check.settings import ConsumerSettings, DropLocation
from tests.support.templates import (
    all_errors_of,
    broken_rules_of,
    cfn_at,
    errors_of,
    findings,
    flags,
    make_stack,
    new_app,
    only,
    pipeline,
    rules_of,
    with_partners,
    without_function,
)

pytestmark = pytest.mark.slow

VARIABLE = "CLAIM_CHECK_LOAD_FROM"
REQUIRED = ConsumerSettings.to_environment(
    consumer="orders", bucket="payloads", queue_url="q", inbox_table="inbox", inbox_ttl_seconds=86_400
)


@pytest.mark.parametrize("context", [{}, flags()], ids=["without flags", "with flags"])
def test_a_pipeline_with_60_watched_s3_prefixes_synthesizes_without_warnings(context):
    stack = with_partners(60, context=context, once_per="name")
    assert rules_of(stack) == set()
    assert [found for found in findings(stack) if "IAM" in found[0]] == []


def test_an_event_pattern_over_the_eventbridge_limit_is_reported():
    assert rules_of(with_partners(55, suffix="", once_per="name")) == set()
    ((name, text),) = all_errors_of(with_partners(58, suffix="", once_per="name"))
    assert (name, "EventBridge allows 2048" in text) == ("quota", True)


def test_synthesis_fails_when_watched_s3_prefixes_overflow_the_lambda_environment():
    with pytest.raises(RuntimeError, match=r"Lambda allows 4096.*shorten the prefixes"):
        Template.from_stack(with_partners(90, once_per="name"))


def test_the_environment_size_check_counts_json_escaping_as_lambda_does():
    def errors(character):
        stack = make_stack(bare=True)
        pipeline(stack, handler_environment={"TEXT": character * 2000})
        return errors_of(stack, "settings")

    assert errors("a") == []
    (error,) = errors('"')
    assert "Lambda allows 4096" in error


@pytest.mark.parametrize("once_per", ["upload", "name"])
def test_the_consumer_settings_parse_back_to_the_locations_that_were_added(once_per):
    stack = make_stack(bare=True)
    tested = without_function(stack)
    buckets = {name: s3.Bucket.from_bucket_name(stack, name, name) for name in ("drops", "lonely")}
    locations = [
        DropLocation("drops", "acme", "acme/", ".csv", "FileDropped", once_per),
        DropLocation("drops", "globex", "globex/", ".csv", "FileDropped", once_per),
        DropLocation("drops", "acme", "acme/", ".json", "Orders", "content"),
        DropLocation("drops", "initech", "", ".xml", "FileDropped", once_per),
        DropLocation("lonely", "acme", "", "", "Orders", once_per),
    ]
    for location in locations:
        tested.load_from(**location._asdict() | {"bucket": buckets[location.bucket]})
    written = tested.consumer_environment()[VARIABLE]
    assert set(ConsumerSettings.from_environment(REQUIRED | {VARIABLE: written}).load_from) == set(locations)
    assert written.count('"drops"') == 1


@pytest.mark.parametrize("groups", ["acme", ["acme"], [{"suffix": ".csv"}], [{"tenant_by_prefix": {"a/": 1}}]], ids=str)
def test_malformed_location_groups_are_rejected(groups):
    with pytest.raises(InvalidSetting, match=VARIABLE):
        ConsumerSettings.from_environment(REQUIRED | {VARIABLE: json.dumps([{"bucket": "drops", "groups": groups}])})


@pytest.mark.parametrize("count, rules", [(30, set()), (31, {"quota"})])
def test_too_many_rules_with_wildcards_are_reported(count, rules):
    stack = make_stack(bare=True)
    for number in range(count - 1):
        pattern = {"detail": {"key": [{"wildcard": "a*b"}]}}
        cdk.CfnResource(stack, f"Rule{number}", type="AWS::Events::Rule", properties={"EventPattern": pattern})
    bucket = s3.Bucket(stack, "Drops")
    without_function(stack).load_from(bucket, prefix="a/", suffix=".csv", tenant_id="acme", once_per="name")
    assert broken_rules_of(stack) == rules


def in_two_stacks(name="drops"):
    app = new_app()
    code, data = cdk.Stack(app, "Code"), cdk.Stack(app, "Data")
    tested = pipeline(code)
    tested.load_from(s3.Bucket(data, "Drops", bucket_name=name), tenant_id="acme", once_per="name")
    return tested, code, data


@pytest.mark.parametrize("name", ["drops", f"drops-{cdk.Aws.ACCOUNT_ID}"], ids=["literal", "with the account"])
def test_a_bucket_with_an_explicit_name_can_be_in_a_stack_that_depends_on_the_pipeline_stack(name):
    tested, code, data = in_two_stacks(name)
    cdk.CfnOutput(data, "Queue", value=tested.queue.queue.queue_url)
    pattern = only(Template.from_stack(code), "AWS::Events::Rule")["EventPattern"]
    assert pattern["detail"]["bucket"]["name"] == [code.resolve(name)]
    assert (data.dependencies, code.dependencies) == ([code], [])
    assert rules_of(data) == set()


def test_by_default_the_pipeline_stack_depends_on_the_buckets_stack_without_an_export():
    _, code, data = in_two_stacks()
    assert Template.from_stack(data).find_outputs("*") == {}
    assert "Fn::ImportValue" not in json.dumps(Template.from_stack(code).to_json())
    assert code.dependencies == [data]


def test_overriding_the_name_of_a_bucket_in_another_stack_is_reported():
    *_, data = in_two_stacks()
    cfn_at(data, "Drops").add_property_override("BucketName", "other")
    assert broken_rules_of(data) == {"event-source"}
