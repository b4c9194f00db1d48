"""The page on testing a stack. Its included examples run in `test_examples.py` and `tests/alone`."""

from aws_cdk.assertions import Template

from claim_check_cdk import ClaimCheckPipeline
from tests.support.examples import load
from tests.support.templates import findings, make_stack


def test_a_finding_is_acknowledged_as_the_page_says() -> None:
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Pipeline")
    Template.from_stack(stack)
    assert [rule for rule, _ in findings(stack)] == ["AwsSolutions-S1"]
    load("quickstart/accept_finding.py").accept_missing_access_logs(pipeline)
    assert findings(stack) == []
