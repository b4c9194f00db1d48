"""A new project's tests skip the CDK's validation, and get the settings that the CDK CLI would pass."""

import json
import os
import runpy

import pytest

from tests.support.pages import ROOT


@pytest.mark.parametrize("variables, expected", [({}, "false"), ({"CDK_VALIDATION": "true"}, "true")])
def test_validation_is_off_unless_you_ask_for_it(variables, expected, monkeypatch):
    environment = dict(variables)
    with monkeypatch.context() as patch:
        patch.setattr(os, "environ", environment)
        runpy.run_path(str(ROOT / "ops/claim_check_ops/project/conftest.py"))
    assert environment["CDK_VALIDATION"] == expected


def test_app_py_gets_the_variables_that_the_cdk_cli_would_set(monkeypatch):
    environment = {"CDK_CONTEXT_JSON": '{"stage": "test"}'}
    with monkeypatch.context() as patch:
        patch.setattr(os, "environ", environment)
        runpy.run_path(str(ROOT / "ops/claim_check_ops/project/conftest.py"))
    assert environment.keys() >= {"CDK_DEFAULT_ACCOUNT", "CDK_DEFAULT_REGION"}
    flags = json.loads((ROOT / "ops/claim_check_ops/project/cdk.json").read_text())["context"]
    assert json.loads(environment["CDK_CONTEXT_JSON"]) == flags | {"stage": "test"}
