"""The stack that users copy stands alone, and the name that earlier releases exported keeps its resources."""

from __future__ import annotations

import json
import sys

import aws_cdk as cdk
import pytest
from aws_cdk.assertions import Template

from stacks import documents_extras, documents_stack
from stacks.settings import Settings
from tests.support.templates import findings, flags, resources


def test_the_plain_stack_needs_no_extras_and_accepts_no_foreign_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "stacks.documents_extras", None)
    app = cdk.App(context=flags())
    stack = documents_stack.PlainDocumentsStack(app, "Documents", settings=Settings.from_context(app.node))
    functions = resources(Template.from_stack(stack), "AWS::Lambda::Function")
    assert len(functions) == 2, "a producer and a consumer"
    assert "FOREIGN" not in json.dumps(functions)
    assert findings(stack) == []


@pytest.mark.parametrize(
    "name", ["DocumentsStack", "FOREIGN_EVENT_TYPE", "FOREIGN_TENANT", "RECONCILER", "RECONCILIATION"]
)
def test_a_released_name_is_still_in_its_module(name: str) -> None:
    assert getattr(documents_stack, name) is getattr(documents_extras, name)


def test_an_unknown_name_is_an_attribute_error() -> None:
    with pytest.raises(AttributeError, match="UploadApi"):
        _ = documents_stack.UploadApi
