"""Operations return reports, so that the CLI and the console can share them, and tables word their codes."""

import ast
import re
from importlib import import_module

import pytest

from claim_check_ops.operations.find.wording import Remark
from claim_check_ops.operations.notes import Code, Note
from tests.support.pages import ROOT, anchors
from tests.unit.project.test_imports import import_graph, imports_of, modules, within

OPERATIONS = sorted(name for name in modules() if within(name, "claim_check_ops.operations"))


def reached_from(module):
    reached, pending = set(), {module}
    while pending:
        reached |= pending
        pending = {name for one in pending for name in import_graph(with_types=True)[one]} - reached
    return {name for name in reached if within(name, "claim_check_ops")}


@pytest.mark.slow
def test_no_operation_imports_a_front_ends_library_even_indirectly():
    assert len(OPERATIONS) > 30
    users = {
        name for name in modules() if any(within(one, "typer", "rich", "flask") for one in imports_of(modules()[name]))
    }
    assert "claim_check_ops.shell.terminal" in users
    assert {name: reached_from(name) & users for name in OPERATIONS if reached_from(name) & users} == {}


def test_no_operation_prints():
    printing = [
        f"{name}:{node.lineno}"
        for name in OPERATIONS
        for node in ast.walk(ast.parse(modules()[name].read_text(encoding="utf-8")))
        if isinstance(node, ast.Name | ast.Attribute) and ast.unparse(node) in {"print", "sys.stdout", "sys.stderr"}
    ]
    assert printing == []


def tables():
    for name in OPERATIONS:
        import_module(name)
    return Code.__subclasses__()


def test_no_two_codes_of_a_table_have_the_same_row():
    """An enumeration would silently make them one code."""
    assert tables()
    assert [name for table in tables() for name, code in table.__members__.items() if name != code.name] == []


def test_each_link_in_a_sentence_leads_to_a_section():
    sentences = " ".join(code.sentence for table in tables() for code in table)
    links = set(re.findall(r"(docs/[\w/-]+\.md)#([\w-]+)", sentences))
    assert links
    assert {(page, anchor) for page, anchor in links if anchor not in anchors(ROOT / page)} == set()


@pytest.mark.parametrize(
    "template, value, expected",
    [
        ("{value:file is|files are}", 1, "1 file is"),
        ("{value:file is|files are}", 2000, "2,000 files are"),
        ("{value:time}", 60.5, "1970-01-01T00:01:00Z"),
        ("{value:duration}", 7200, "2 h"),
        ("{value:size}", 1500, "1.5 kB"),
        ("{value} `{run[dlq list --all]}`", "{run[status]}", "{run[status]} `claim-check dlq list --all`"),
    ],
)
def test_a_sentence_formats_its_facts(template, value, expected):
    assert Note(Remark.LEFT_DLQ, value=value).fill(template) == expected
