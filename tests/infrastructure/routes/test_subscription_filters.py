"""A subscription's filters are well formed, and can match the library's events."""

import ast

import aws_cdk as cdk
import pytest
from aws_cdk import aws_events as events
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Template

from claim_check_cdk import ClaimCheckPipeline, InvalidSettingsError
from tests.support.templates import accept, errors_of, make_stack, only, warnings_of

pytestmark = pytest.mark.slow

both = pytest.mark.parametrize("kind", [sns.Topic, events.EventBus], ids=["topic", "bus"])
EU = {"region": ["eu"]}


def subscribe(kind, filters, stack=None):
    stack = stack or make_stack()
    ClaimCheckPipeline(stack, "Scans", alarms=False).subscribe(kind(stack, "Events"), filters=filters)
    return stack


def mistake_in(kind, filters):
    with pytest.raises(InvalidSettingsError) as raised:
        subscribe(kind, filters)
    (mistake,) = raised.value.mistakes
    return mistake


def deployed(kind, stack):
    accept(stack, "bus-filter", "numeric-filter")
    template = Template.from_stack(stack)
    if kind is sns.Topic:
        return only(template, "AWS::SNS::Subscription").get("FilterPolicy")
    return only(template, "AWS::Events::Rule")["EventPattern"].get("detail")


@both
@pytest.mark.parametrize(
    "value, corrected",
    [("eu", ["eu"]), (0, [0]), (False, [False]), (("eu", "us"), ["eu", "us"]), ({"prefix": "e"}, [{"prefix": "e"}])],
    ids=str,
)
def test_the_fix_for_a_condition_that_is_not_a_list_synthesizes(kind, value, corrected):
    mistake = mistake_in(kind, {"region": value})
    advised = ast.literal_eval(mistake.fix.removeprefix("write "))
    assert mistake.argument == "filters['region']"
    assert deployed(kind, subscribe(kind, {"region": advised})) == {"region": corrected}


@both
@pytest.mark.parametrize(
    "filters, argument, limit",
    [
        ({"region": []}, "filters['region']", "empty"),
        ({"region": [None]}, "filters['region']", "empty"),
        ({"region": {}}, "filters['region']", "empty"),
        ({"region": ["eu", ["us"]]}, "filters['region'][1]", "not be a list"),
        ({"region": [{"startswith": "e"}]}, "filters['region'][0]", "operators"),
        ({"region": [{"prefix": "e", "suffix": "u"}]}, "filters['region'][0]", "exactly one"),
        ({"$or": []}, "filters['$or']", "empty"),
        ({"$or": [EU]}, "filters['$or']", "at least two"),
        ({"$or": [EU, "us"]}, "filters['$or']", "at least two"),
        ({"$or": [EU, {"plan": "pro"}]}, "filters['$or'][1]['plan']", "list of values"),
    ],
    ids=str,
)
def test_a_malformed_condition_is_named(kind, filters, argument, limit):
    mistake = mistake_in(kind, filters)
    assert mistake.argument == argument
    assert limit in mistake.limit


@pytest.mark.parametrize("filters", [{"domainRef": EU}, {"$or": [EU, {"domainRef": EU}]}], ids=str)
def test_only_an_event_bus_accepts_nested_fields(filters):
    assert "nested" in mistake_in(sns.Topic, filters).limit
    assert deployed(events.EventBus, subscribe(events.EventBus, filters)) == filters


def test_the_nested_fields_of_an_event_bus_are_checked_too():
    assert mistake_in(events.EventBus, {"domainRef": {"region": "eu"}}).argument == "filters['domainRef']['region']"


def test_the_fix_for_a_subscription_filter_object_synthesizes():
    condition = sns.SubscriptionFilter.string_filter(allowlist=["eu"])
    assert "conditions" in mistake_in(sns.Topic, {"region": condition}).fix
    assert deployed(sns.Topic, subscribe(sns.Topic, {"region": condition.conditions})) == EU


@both
def test_operators_and_alternatives_reach_the_template(kind):
    operators = [
        {"prefix": "e"},
        {"suffix": "u"},
        {"equals-ignore-case": "EU"},
        {"wildcard": "e*"},
        {"anything-but": {"prefix": "u"}},
        {"numeric": [">", 0, "<=", 5]},
        {"cidr": "10.0.0.0/24"},
        {"exists": False},
    ]
    filters = {"region": ["eu", 1, True, *operators], "$or": [{"prefix": ["a"]}, {"$or": [EU, {"plan": ["pro"]}]}]}
    assert deployed(kind, subscribe(kind, filters)) == filters


@both
@pytest.mark.parametrize(
    "condition",
    [
        lambda stack: cdk.CfnParameter(stack, "Regions", type="CommaDelimitedList").value_as_list,
        lambda stack: cdk.CfnParameter(stack, "Regions", type="CommaDelimitedList").value,
        lambda stack: cdk.Token.as_string(cdk.Fn.split(",", stack.region)),
        lambda stack: [cdk.CfnParameter(stack, "Region").value_as_string, {"prefix": stack.region}],
        lambda _: events.Match.prefix("e"),
        lambda _: {"Fn::Split": [",", "eu,us"]},
        lambda _: [{"Ref": "AWS::Region"}],
    ],
    ids=["list", "resolvable", "string", "items", "match", "function", "reference"],
)
def test_a_condition_that_is_known_only_at_deployment_passes(kind, condition):
    stack = make_stack()
    assert deployed(kind, subscribe(kind, {"region": condition(stack)}, stack)).keys() == {"region"}


@both
def test_none_means_no_condition(kind):
    assert deployed(kind, subscribe(kind, {"region": ["eu", None], "plan": None})) == {"region": ["eu"]}
    assert deployed(kind, subscribe(kind, {"plan": None})) is None


# --- Filters on an event bus that no event would match ----------------------------------------------------------------


def subscribed_to_bus(filters, **options):
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Scans", alarms=False, **options)
    pipeline.subscribe(events.EventBus(stack, "Events"), filters=filters)
    return stack


def pattern_in(stack):
    return only(Template.from_stack(stack), "AWS::Events::Rule")["EventPattern"]["detail"]


def test_each_field_that_the_library_never_writes_gets_an_error_and_stays_in_the_rule():
    filters = {**EU, "payload": EU, "inline": {"body": EU}, "$or": [{"domain_ref": EU}, {"domainRef": ["eu"]}]}
    stack = subscribed_to_bus(filters)
    named = {error.split("'")[1] for error in errors_of(stack, "bus-filter")}
    assert named == {"region", "payload.region", "inline.body.region", "domain_ref.region", "domainRef"}
    accept(stack, "bus-filter")
    assert pattern_in(stack) == filters


def test_conditions_that_an_envelope_can_match_get_no_error():
    filters = {
        "domainRef": {"$or": [EU, {"plan": ["pro"]}]},
        "domainRef.country": ["fr"],
        "eventVersion": [1],
        "tenantId": {"Fn::Split": [",", "a,b"]},
        "payloadRef": {"contentType": ["text/csv"]},
        "region": ["eu", {"exists": False}],
        "test": events.Match.does_not_exist(),
        "plan": None,
    }
    assert errors_of(subscribed_to_bus(filters), "bus-filter") == []


def test_sns_filter_objects_are_replaced_by_their_conditions():
    in_eu = sns.SubscriptionFilter.string_filter(allowlist=["eu"])
    filters = {
        "tenantId": sns.SubscriptionFilter.string_filter(allowlist=["acme"]),
        "eventVersion": sns.SubscriptionFilter.numeric_filter(greater_than=1),
        "$or": [
            {"domainRef": {"region": [in_eu, "us"]}},
            {"domainRef": sns.FilterOrPolicy.policy({"region": sns.FilterOrPolicy.filter(in_eu)})},
        ],
    }
    stack = subscribed_to_bus(filters, tenants=["acme", "globex"])
    assert pattern_in(stack) == {
        "tenantId": ["acme"],
        "eventVersion": [{"numeric": [">", 1]}],
        "$or": [{"domainRef": {"region": ["eu", "us"]}}, {"domainRef": EU}],
    }
    assert warnings_of(stack, "(bus|replaced)-filter") == []


def test_a_condition_whose_values_all_have_the_wrong_type_gets_an_error():
    wrong = {"eventVersion": ["1"], "tenantId": [42]}
    right = {"payloadRef": {"contentLength": ["1", 1]}, "domainRef": {"shop": [1], "order": ["1"]}}
    assert {text.split("'")[1] for text in errors_of(subscribed_to_bus(wrong | right), "bus-filter")} == set(wrong)


# --- SNS filters that compare string attributes with numbers ----------------------------------------------------------


LARGE = [{"numeric": [">", 100]}]


def subscribed(filters, kind=sns.Topic):
    stack = make_stack()
    ClaimCheckPipeline(stack, "Orders", alarms=False).subscribe(kind(stack, "Events"), filters=filters)
    return stack


def test_each_attribute_that_is_compared_with_a_number_gets_one_error_and_stays_in_the_policy():
    filters = {
        "cents": sns.SubscriptionFilter.numeric_filter(greater_than=100).conditions,
        "priority": ["high", 0],
        "$or": [
            {"cents": LARGE, "rate": [{"anything-but": 0.5}]},
            {"$or": [EU, {"zone": [{"anything-but": [1, 2]}]}]},
        ],
    }
    stack = subscribed(filters)
    named = [error.split("'")[1] for error in errors_of(stack, "numeric-filter")]
    assert named == ["cents", "priority", "rate", "zone"]
    accept(stack, "numeric-filter")
    assert only(Template.from_stack(stack), "AWS::SNS::Subscription")["FilterPolicy"] == filters


def test_strings_unknown_values_and_payload_sizes_get_no_error():
    filters = {
        "priority": ["1", {"anything-but": ["2"]}, {"exists": True}, True],
        "zone": [cdk.Fn.select(0, cdk.Fn.get_azs())],
        "plan": None,
        "$or": [{"ExtendedPayloadSize": LARGE}, {"SQSLargePayloadSize": LARGE}, {"Fn::Select": [0, [EU]]}],
    }
    assert errors_of(subscribed(filters), "numeric-filter") == []


def test_an_event_bus_can_compare_numbers():
    assert errors_of(subscribed({"eventVersion": LARGE}, events.EventBus), "numeric-filter") == []


def test_the_error_can_be_acknowledged_on_the_pipeline():
    stack = subscribed({"cents": LARGE})
    cdk.Annotations.of(stack.node.find_child("Orders")).acknowledge_warning("claim-check:numeric-filter")
    assert errors_of(stack, "numeric-filter") == []
