"""Operations return reports, so that the CLI and the console can share them."""

import ast

import pytest

from tests.unit.project.test_imports import import_graph, imports_of, modules, within

OPERATIONS = sorted(name for name in modules() if within(name, "claim_check_ops.operations"))


def reached_from(module):
    reached, pending = set(), {module}
    while pending:
        reached |= pending
        pending = {name for one in pending for name in import_graph(with_types=True)[one]} - reached
    return {name for name in reached if within(name, "claim_check_ops")}


@pytest.mark.medium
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
