"""Only the inbox and its stores read a row's raw fields. All other code asks `InboxRow` what they mean."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
STORES = re.compile(r"claim_check/(inbox/|(dynamodb|sql|testing)/inbox\.py|dynamodb/message_compression\.py)")

ONLY_IN_ROWS = {"last_code", "last_message", "attempts_spent"}
AMBIGUOUS = {"state", "owner", "fingerprint", "message"}
"""Other objects have these too, so they count only on something that's named like a row."""

CODES = {"SKIPPED", "ERASED", "DELETED", "WITHDRAWN", "REPLACING", "REOPENED", "REOPENED_AFTER_SKIP"}
OTHER_ROWS = re.compile("outbox|ledger", re.IGNORECASE)
"""Their rows have fields with the same names. A file or a definition that handles them must say so."""


def is_leak(node):
    match node:
        case ast.Attribute(attr=field, value=owner):
            is_row = re.search(r"(row|present|record|failed)$", ast.unparse(owner)) if field in AMBIGUOUS else None
            return field in ONLY_IN_ROWS or bool(is_row)
        case ast.ImportFrom(module=module, names=names):
            return module.startswith("claim_check.inbox") and any(name.name in CODES for name in names)
        case ast.Compare(left=left, comparators=others):
            sides = [ast.unparse(side) for side in (left, *others)]
            return any(".display." in side for side in sides) and any(re.search("'|[A-Z]{3}", side) for side in sides)
    return False


def leaks_in(source):
    lines = source.splitlines()
    found = []
    for statement in ast.parse(source).body:
        is_class = isinstance(statement, ast.ClassDef) and not OTHER_ROWS.search(statement.name)
        for definition in statement.body if is_class else [statement]:
            if not OTHER_ROWS.search("".join(lines[definition.lineno - 1 : definition.end_lineno])):
                called = {node.func for node in ast.walk(definition) if isinstance(node, ast.Call)}
                nodes = [node for node in ast.walk(definition) if node not in called]
                found += [f"{node.lineno}: {ast.unparse(node)}" for node in nodes if is_leak(node)]
    return found


@pytest.mark.parametrize(
    "source",
    [
        'message.row.state == "FAILED"',
        'lease.row.last_message == "an earlier attempt was never closed"',
        'row.display.code in {"Skipped"}',
        "from claim_check.inbox.rows import SKIPPED",
    ],
)
def test_each_kind_of_leak_is_found(source):
    assert len(leaks_in(source)) == 1


def test_no_other_code_reads_the_raw_fields_or_decides_by_the_displayed_words():
    paths = [
        path.relative_to(ROOT).as_posix() for part in ("lambda_src", "ops") for path in (ROOT / part).rglob("*.py")
    ]
    checked = [path for path in paths if not STORES.search(path) and not OTHER_ROWS.search(path)]
    assert "lambda_src/claim_check/consume/processor.py" in checked
    assert [f"{path}:{leak}" for path in checked for leak in leaks_in((ROOT / path).read_text(encoding="utf-8"))] == []
