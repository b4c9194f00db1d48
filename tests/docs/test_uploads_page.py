"""The stack in the guide to direct uploads."""

from __future__ import annotations

from pathlib import Path

from tests.support.pages import EXAMPLES, template_of


def test_the_caller_is_only_allowed_to_invoke_the_two_routes_of_the_upload_api(tmp_path: Path) -> None:
    template = template_of(EXAMPLES / "uploads" / "app.py", tmp_path)
    policies = [one["Properties"] for one in template["Resources"].values() if one["Type"] == "AWS::IAM::Policy"]
    (caller,) = [one for one in policies if one["PolicyName"].startswith("Caller")]
    (statement,) = caller["PolicyDocument"]["Statement"]
    assert (statement["Action"], len(statement["Resource"])) == ("execute-api:Invoke", 2)
    assert "ApiUrl" in template["Outputs"]
