"""A bucket's wildcards are spread over several EventBridge rules if one rule can't hold them all."""

from fnmatch import fnmatchcase
from graphlib import TopologicalSorter

import aws_cdk as cdk
import pytest
from aws_cdk import aws_events as events
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Annotations, Match, Template

from claim_check_cdk import FifoOptions, KeyFilter, S3Ingest
from tests.support.templates import (
    HANDLER,
    PACKAGE,
    imported_queue,
    new_stack,
    resources,
    rules_of,
    statements,
    with_partners,
    without_function,
)

pytestmark = pytest.mark.slow


def with_filters(count, **options):
    stack = new_stack()
    S3Ingest(
        stack,
        "Tested",
        apply_put=HANDLER,
        apply_delete=HANDLER,
        handler_package=PACKAGE,
        filters=[KeyFilter(prefix=f"incoming/partner-{number:02}/", suffix=".csv") for number in range(count)],
        through="eventbridge",
        reconcile=False,
        **options,
    )
    return stack


every_route = pytest.mark.parametrize(
    "build",
    [
        pytest.param(lambda count: with_partners(count, once_per="name"), id="load_from"),
        pytest.param(with_filters, id="ingest"),
        pytest.param(lambda count: with_filters(count, fifo=FifoOptions(on_poison="dead-letter")), id="FIFO ingest"),
    ],
)


def keys_by_rule(template):
    """The wildcards of each rule, from the first rule to the last."""
    rules = resources(template, "AWS::Events::Rule").items()
    keys = {name: [key["wildcard"] for key in rule["EventPattern"]["detail"]["object"]["key"]] for name, rule in rules}
    return dict(sorted(keys.items(), key=lambda item: item[1]))


def sources_by_permission(template):
    """The source ARN that each queue policy or function permission allows."""
    sources = {name: one["SourceArn"] for name, one in resources(template, "AWS::Lambda::Permission").items()}
    for name, policy in resources(template, "AWS::SQS::QueuePolicy").items():
        for statement in statements(policy):
            if statement["Effect"] == "Allow":
                assert name not in sources, "SQS allows only 20 statements"
                sources[name] = statement["Condition"]["ArnLike"]["aws:SourceArn"]
    return sources


def name_patterns(template):
    return [source["Fn::Join"][1][-1].removeprefix(":rule/") for source in sources_by_permission(template).values()]


@every_route
def test_extra_s3_prefixes_go_into_new_eventbridge_rules_without_changing_the_first_rule(build):
    ((first, nine),) = keys_by_rule(Template.from_stack(build(9))).items()
    stack = build(20)
    template = Template.from_stack(stack)
    keys = keys_by_rule(template)
    assert keys[first] == nine
    assert [len(wildcards) for wildcards in keys.values()] == [9, 9, 2]
    assert len({key for wildcards in keys.values() for key in wildcards}) == 20
    assert len({str(rule["Targets"]) for rule in resources(template, "AWS::Events::Rule").values()}) == 1
    assert rules_of(stack) == set()


@every_route
def test_the_eventbridge_rules_for_a_bucket_are_deployed_one_at_a_time_after_their_permissions(build):
    template = Template.from_stack(build(20))
    first, second, third = keys_by_rule(template)
    permissions = sources_by_permission(template)
    bodies = template.to_json()["Resources"]
    assert len(permissions) == 2
    assert second in bodies[first]["DependsOn"]
    assert third in bodies[second]["DependsOn"]
    assert permissions.keys() <= set(bodies[third]["DependsOn"])

    needs = {
        name: [other for other in bodies.keys() - {name} if f"'{other}'" in str(body)] for name, body in bodies.items()
    }
    TopologicalSorter(needs).prepare()  # raises if there is a cycle

    # CloudFormation cuts a long stack name to 25 characters, and then the logical ID to 24.
    names = [f"{'s' * 25}-{rule[:24]}-1GD7M49G9D2VE" for rule in (first, second, third)]
    for pattern in name_patterns(template):
        assert all(fnmatchcase(name, pattern) for name in names)
        assert not fnmatchcase("Stack-AnotherRule-1GD7M49G9D2VE", pattern)


def rules_in(stack):
    return [construct for construct in stack.node.find_all() if isinstance(construct, events.CfnRule)]


def test_permissions_still_cover_rules_with_explicit_names():
    stack = with_partners(12, once_per="name")
    for number, rule in enumerate(rules_in(stack)):
        rule.name = f"company-{number}"
    assert name_patterns(Template.from_stack(stack)) == ["*", "*"]
    assert rules_of(stack) == set()


def test_overriding_an_eventbridge_rule_name_causes_a_synthesis_warning_about_permissions():
    stack = with_partners(12, once_per="name")
    rules_in(stack)[0].add_property_override("Name", "company")
    assert rules_of(stack) == {"permissions"}


def load_partners(tested, count):
    bucket = s3.Bucket(cdk.Stack.of(tested), f"Drops{count}")
    for number in range(count):
        tested.load_from(bucket, prefix=f"in/{number}/", suffix=".csv", tenant_id="acme", once_per="name")


@pytest.mark.parametrize("count, warnings", [(9, 0), (10, 1)])
def test_an_imported_queue_gets_a_warning_with_the_rule_name_pattern(count, warnings):
    stack = new_stack()
    load_partners(without_function(stack, queue=imported_queue(stack)), count)
    text = Match.string_like_regexp(r"need 2 EventBridge rules.*:rule/\*-TestedLoadFromDrops1\*")
    assert len(Annotations.from_stack(stack).find_warning("*", text)) == warnings
