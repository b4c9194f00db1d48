"""Every finding has an ID and a severity, and acknowledging the ID accepts an error."""

import ast
import re
from dataclasses import dataclass

import aws_cdk as cdk
import pytest
from constructs import Construct

from claim_check_cdk.base.findings import report, severity_of
from claim_check_cdk.base.records import FinalStep, Record, record
from claim_check_cdk.rules.findings import ConstructFinding
from claim_check_cdk.rules.pack import rule
from tests.support.templates import PROJECT, all_errors_of, make_stack, rules_of

SOURCES = sorted((PROJECT / "constructs" / "claim_check_cdk").rglob("*.py"))
ID_POSITIONS = {"Finding": 0, "ConstructFinding": 0, "report": 1}


@dataclass(frozen=True)
class Wrong(Record):
    construct: Construct


@rule(Wrong)
def check_wrong(_, wrong):
    yield ConstructFinding("key-filter", wrong.construct, "Wrong.")


REPORTERS = {
    "now": lambda construct: report(construct, "key-filter", "Wrong."),
    "from a final step": lambda construct: record(
        construct, FinalStep(lambda _: report(construct, "key-filter", "Wrong."))
    ),
    "from a rule": lambda construct: record(construct, Wrong(construct)),
}


@pytest.mark.parametrize("removed, is_checked", [("Part", False), ("Group", False), ("Other", True)])
def test_a_record_is_checked_only_while_its_construct_is_in_the_app(removed, is_checked):
    stack = make_stack(bare=True)
    group = Construct(stack, "Group")
    Construct(stack, "Other")
    record(Construct(group, "Part"), Wrong(stack))
    assert group.node.try_remove_child(removed) or stack.node.try_remove_child(removed)
    assert len(all_errors_of(stack)) == is_checked


def acknowledge(scope, finding_id="claim-check:key-filter"):
    cdk.Annotations.of(scope).acknowledge_warning(finding_id)


@pytest.mark.parametrize("reporter", REPORTERS)
def test_an_error_fails_synthesis_unless_its_own_id_is_acknowledged_above_it(reporter):
    stack = make_stack(bare=True)
    construct = Construct(stack, "Tested")
    for _ in range(2):
        REPORTERS[reporter](construct)
    acknowledge(construct, "claim-check:bus-filter")
    acknowledge(Construct(stack, "Neighbor"))
    assert all_errors_of(stack) == [("key-filter", "Wrong. [ack: claim-check:key-filter]")]


@pytest.mark.parametrize("reporter", REPORTERS)
@pytest.mark.parametrize("is_early", [True, False])
@pytest.mark.parametrize("level", ["app", "stack", "construct"])
def test_an_acknowledgment_accepts_an_error_wherever_and_whenever_it_is_made(reporter, is_early, level):
    stack = make_stack(bare=True)
    construct = Construct(stack, "Tested")
    scope = {"app": stack.node.root, "stack": stack, "construct": construct}[level]
    steps = [lambda: acknowledge(scope), lambda: REPORTERS[reporter](construct)]
    for step in steps if is_early else reversed(steps):
        step()
    assert all_errors_of(stack) == []
    assert rules_of(stack) == set()


def test_a_rule_fails_its_own_stage_for_a_construct_that_has_been_synthesized_with_another():
    stack = make_stack(bare=True)
    earlier = cdk.Stack(cdk.Stage(stack.node.root, "Stage"), "Earlier")
    record(stack, Wrong(earlier))
    assert all_errors_of(stack) == [("key-filter", "Wrong. [ack: claim-check:key-filter]")]


def test_warnings_and_info_messages_do_not_fail_synthesis():
    stack = make_stack(bare=True)
    report(stack, "cors", "Check it.")
    report(stack, "route-order", "Good to know.")
    assert rules_of(stack) == {"cors"}


def test_only_one_module_adds_annotations():
    adding = [file for file in SOURCES if re.search(r"\.add_(warning|error|info)", file.read_text(encoding="utf-8"))]
    assert [(file.parent.name, file.name) for file in adding] == [("base", "findings.py")]


def ids_in(file):
    text = file.read_text(encoding="utf-8")
    yield from re.findall(r'^_RULE: Final = "([a-z-]+)"', text, re.MULTILINE)
    for call in ast.walk(ast.parse(text)):
        name = getattr(call.func, "id", getattr(call.func, "attr", "")) if isinstance(call, ast.Call) else ""
        arguments = call.args[ID_POSITIONS[name] :] if name in ID_POSITIONS else []
        if arguments and (literal := re.match(r"f?'([^:']+)", ast.unparse(arguments[0]))):
            yield from (literal[1].format(kind=kind) for kind in ("producer", "consumer"))


def test_the_manual_lists_every_finding_with_its_severity():
    page = (PROJECT / "docs" / "reference" / "template-rules.md").read_text(encoding="utf-8")
    listed = {
        name: severity
        for severity, rules in re.findall(r"^### (Error|Warning|Info)(.*?)(?=^#)", page, re.MULTILINE | re.DOTALL)
        for name in re.findall(r"^- `claim-check:([\w-]+)`: ", rules, re.MULTILINE)
    }
    assert listed == {name: severity_of(name).name.title() for file in SOURCES for name in ids_in(file)}
