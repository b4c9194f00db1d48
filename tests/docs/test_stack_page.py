"""The page on testing a stack. Its included examples run in `test_examples.py` and `tests/integration/installs`."""

from aws_cdk.assertions import Template

from claim_check_cdk import ClaimCheckPipeline
from tests.support.examples import load
from tests.support.templates import findings, make_stack


def test_the_documented_example_suppresses_the_cdk_nag_finding_about_s3_access_logs() -> None:
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Pipeline")
    Template.from_stack(stack)
    assert [rule for rule, _ in findings(stack)] == ["AwsSolutions-S1"]
    load("quickstart/accept_finding.py").accept_missing_access_logs(pipeline)
    assert findings(stack) == []
