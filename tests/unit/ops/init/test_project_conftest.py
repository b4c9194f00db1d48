"""A new project's tests skip the CDK's validation."""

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
