"""A bucket's wildcards are spread over several EventBridge rules if one rule can't hold them all."""

from fnmatch import fnmatchcase
from graphlib import TopologicalSorter

import aws_cdk as cdk
import pytest
from aws_cdk import aws_events as events
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Annotations, Match, Template

from claim_check_cdk import ClaimCheckPipeline, FifoOptions, InvalidSettingsError, KeyFilter, MessageQueue, S3Ingest
from claim_check_cdk.routes.key_filters import GivenKeys
from claim_check_cdk.rules.key_filters import check_not_list
from tests.support.templates import (
    HANDLER,
    PACKAGE,
    accept,
    broken_rules_of,
    errors_of,
    imported_queue,
    make_stack,
    new_app,
    notes_of,
    only,
    resources,
    rules_of,
    statements,
    with_partners,
    without_function,
)

pytestmark = pytest.mark.slow


def with_filters(count, **options):
    stack = make_stack(bare=True)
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


def test_overriding_an_eventbridge_rule_name_causes_a_synthesis_error_about_permissions():
    stack = with_partners(12, once_per="name")
    rules_in(stack)[0].add_property_override("Name", "company")
    assert broken_rules_of(stack) == {"permissions"}


def load_partners(tested, count):
    bucket = s3.Bucket(cdk.Stack.of(tested), f"Drops{count}")
    for number in range(count):
        tested.load_from(bucket, prefix=f"in/{number}/", suffix=".csv", tenant_id="acme", once_per="name")


@pytest.mark.parametrize("count, warnings", [(9, 0), (10, 1)])
def test_an_imported_queue_gets_a_warning_with_the_rule_name_pattern(count, warnings):
    stack = make_stack(bare=True)
    load_partners(without_function(stack, queue=imported_queue(stack)), count)
    text = Match.string_like_regexp(r"need 2 EventBridge rules.*:rule/\*-TestedLoadFromDrops1\*")
    assert len(Annotations.from_stack(stack).find_warning("*", text)) == warnings


# --- An ingest in several stacks --------------------------------------------------------------------------------------


def ingest_in(stack, **options):
    code = {"apply_put": HANDLER, "apply_delete": HANDLER, "handler_package": PACKAGE}
    return S3Ingest(stack, "Tested", reconcile=False, **code, **options)


def queue_in(stack):
    return MessageQueue(stack, "Queue", function_timeout=cdk.Duration.minutes(3))


@pytest.mark.parametrize("is_nested", [False, True])
def test_the_cycle_between_a_bucket_and_its_ingest_names_the_argument_that_ends_it(is_nested):
    def synthesize(**options):
        app = new_app()
        data, code = cdk.Stack(app, "Data"), cdk.Stack(app, "Code")
        bucket = s3.Bucket(cdk.NestedStack(data, "Inner") if is_nested else data, "Files", bucket_name="files")
        ingest_in(code, bucket=bucket, manage_notifications=True, **options)
        cdk.CfnOutput(code, "Used", value=bucket.bucket_arn)
        app.synth()

    with pytest.raises(RuntimeError, match=r"(?s)through='eventbridge'.*cyclic reference"):
        synthesize()
    synthesize(through="eventbridge")


def test_the_cycle_between_an_ingests_rule_and_its_queue_names_its_fix():
    app = new_app()
    ingest_in(cdk.Stack(app, "Code"), queue=queue_in(cdk.Stack(app, "Data")), through="eventbridge")
    with pytest.raises(RuntimeError, match="create the queue and the S3Ingest in one stack"):
        app.synth()


def test_an_ingest_may_send_to_a_queue_in_another_stack_that_has_its_own_policy():
    app = new_app()
    queue = queue_in(cdk.Stack(app, "Data"))
    ingest_in(cdk.Stack(app, "Code"), queue=queue, through="eventbridge")
    queue.queue.node.try_remove_child("Policy")
    accept(cdk.Stack.of(queue), "encryption", "permissions")
    assert [stack.id for stack in app.synth().get_stack_by_name("Code").dependencies if stack.id == "Data"] == ["Data"]


@pytest.mark.parametrize("nested, is_cycle", [("queue", True), ("ingest", False), ("queue ingest", True), ("", False)])
def test_a_cycle_through_nested_stacks_causes_an_error(nested, is_cycle):
    stack = make_stack(bare=True)
    at = {part: cdk.NestedStack(stack, part) if part in nested else stack for part in ("queue", "ingest")}
    ingest_in(at["ingest"], queue=queue_in(at["queue"]), through="eventbridge")
    assert ("nested-cycle" in broken_rules_of(stack)) == is_cycle


# --- Fair queues ------------------------------------------------------------------------------------------------------


def loading(*tenants_of_buckets, fair_queues=True):
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Scans", alarms=False, fair_queues=fair_queues)
    for number, tenants in enumerate(tenants_of_buckets):
        bucket = s3.Bucket(stack, f"Drops{number}", versioned=True)
        for folder, tenant in enumerate(tenants):
            pipeline.load_from(bucket, tenant_id=tenant, prefix=f"{folder}/", once_per="upload")
    return stack


def groups_in(stack):
    rules = resources(Template.from_stack(stack), "AWS::Events::Rule").values()
    return [rule["Targets"][0].get("SqsParameters", {}).get("MessageGroupId") for rule in rules]


def test_the_rule_of_one_tenant_sets_a_group_that_eventbridge_accepts():
    stack = loading(["acme", "acme"], ["x" * 128])
    assert groups_in(stack) == ["acme", "x" * 100]
    assert notes_of(stack, "fair_queues") == []


def test_a_rule_that_tenants_share_sets_no_group_and_gets_a_note():
    stack = loading(["acme", "globex", "initech"])
    assert groups_in(stack) == [None]
    (note,) = notes_of(stack, "fair_queues")
    assert "acme, globex, initech" in note


def test_there_is_no_group_or_note_by_default():
    stack = loading(["acme"], ["acme", "globex"], fair_queues=False)
    assert groups_in(stack) == [None, None]
    assert notes_of(stack, "fair_queues") == []


def test_an_event_bus_gets_a_note():
    stack = make_stack()
    ClaimCheckPipeline(stack, "Scans", alarms=False, fair_queues=True).subscribe(events.EventBus(stack, "Events"))
    assert len(notes_of(stack, "fair_queues")) == 1


# --- Key filters that look like lists ---------------------------------------------------------------------------------


HANDLERS = {"apply_put": "claim_check.handlers:consumer", "apply_delete": "claim_check.handlers:consumer"}


def ingest(stack, *selections):
    filters = [KeyFilter(**keys) for keys in selections]
    S3Ingest(stack, "Files", filters=filters, through="eventbridge", reconcile=False, **HANDLERS)


def load_from(stack, *selections):
    pipeline = ClaimCheckPipeline(stack, "Files", alarms=False)
    bucket = s3.Bucket(stack, "Drops")
    for keys in selections:
        pipeline.load_from(bucket, tenant_id="acme", once_per="name", **keys)


def warns(**keys):
    given = GivenKeys(cdk.Stack(), KeyFilter(**keys), one_for_each="KeyFilter")
    return any("looks like a list" in finding.text for finding in check_not_list(None, given))


def test_an_empty_list_of_filters_is_rejected_with_a_fix():
    with pytest.raises(InvalidSettingsError) as raised:
        ingest(make_stack(bundling=False))
    (mistake,) = raised.value.mistakes
    assert (mistake.argument, mistake.fix) == ("filters", "leave filters out to ingest every key")


@pytest.mark.parametrize("watch", [ingest, load_from])
@pytest.mark.parametrize("argument, value", [("suffix", [".a", ".b"]), ("suffix", {".a"}), ("prefix", ("a/", "b/"))])
def test_the_error_for_a_list_says_to_use_one_call_or_filter_for_each(watch, argument, value):
    with pytest.raises(InvalidSettingsError) as raised:
        watch(make_stack(bundling=False), {argument: value})
    (mistake,) = raised.value.mistakes
    assert mistake.argument == argument
    assert mistake.fix.endswith(f"one call or filter for each {argument}")


def test_the_error_for_a_list_never_says_to_convert_it_to_a_string():
    with pytest.raises(InvalidSettingsError, match=r"Fix: pass a single string\."):
        ClaimCheckPipeline(make_stack(bundling=False), "Files", consumer_name=["orders"])


@pytest.mark.parametrize("watch, advice", [(ingest, "KeyFilter"), (load_from, "load_from() call")])
def test_a_suffix_that_looks_like_a_list_gets_an_error_whose_fix_works(watch, advice):
    stack = make_stack(bundling=False)
    watch(stack, {"suffix": ".csv,.tsv"})
    (error,) = errors_of(stack, "key-filter")
    assert f"one {advice} for each suffix" in error

    fixed = make_stack(bundling=False)
    watch(fixed, {"suffix": ".csv"}, {"suffix": ".tsv"})
    rule = only(Template.from_stack(fixed), "AWS::Events::Rule")
    assert rule["EventPattern"]["detail"]["object"]["key"] == [{"suffix": ".csv"}, {"suffix": ".tsv"}]
    assert not errors_of(fixed, "key-filter")


@pytest.mark.parametrize("watch", [ingest, load_from])
@pytest.mark.parametrize("prefix, count", [("s3://drops/acme/", 1), ("acme/", 0), ("s3/acme/", 0)])
def test_a_prefix_that_is_a_url_gets_an_error(watch, prefix, count):
    stack = make_stack(bundling=False)
    watch(stack, {"prefix": prefix})
    assert [repr(prefix) in error for error in errors_of(stack, "key-filter")] == [True] * count


def test_the_usual_ways_to_write_a_list_are_recognized():
    printed = [str([".csv", ".tsv"]), str((".csv",)), str({".csv"}), '[".csv"]']
    joined = [".csv,.tsv", ".csv, .tsv", ".csv;.tsv", ".csv|.tsv", ".csv .tsv", "csv,tsv", "_a.csv,_b.csv.gz"]
    grouped = [".{csv,tsv}", ".(csv|tsv)", "[.csv, .tsv]"]
    assert [suffix for suffix in printed + joined + grouped if not warns(suffix=suffix)] == []
    assert [prefix for prefix in ("in/,out/", "in/ | out/", str(["in/"])) if not warns(prefix=prefix)] == []


def test_ordinary_names_are_not_taken_for_lists():
    suffixes = ["", ".csv", ".csv.gz", " (1).csv", "[final].csv", ", final.csv", "_1,5.csv", ".CSV;1", ".txt,v"]
    prefixes = ["", "in/", "Smith, John/", "[2026] reports/", "region=eu,day=1/", "in/a,b"]
    assert [suffix for suffix in suffixes if warns(suffix=suffix)] == []
    assert [prefix for prefix in prefixes if warns(prefix=prefix)] == []
