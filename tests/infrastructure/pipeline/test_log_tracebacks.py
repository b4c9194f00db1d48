"""``log_tracebacks`` is passed to the function's settings, and is off by default."""

import pytest
from aws_cdk.assertions import Template

from claim_check.settings import ConsumerSettings, IngestSettings
from claim_check_cdk import ClaimCheckPipeline, S3Ingest
from tests.support.templates import make_stack

pytestmark = pytest.mark.slow

HANDLER = "claim_check.handlers:consumer"


@pytest.mark.parametrize("options", [{}, {"log_tracebacks": True}], ids=["default", "on"])
def test_the_log_tracebacks_option_is_passed_to_the_functions_as_an_environment_variable(options):
    stack = make_stack()
    ClaimCheckPipeline(stack, "Pipeline", handler=HANDLER, alarms=False, **options)
    S3Ingest(stack, "Ingest", apply_put=HANDLER, apply_delete=HANDLER, reconcile=False, **options)
    functions = Template.from_stack(stack).find_resources("AWS::Lambda::Function").values()
    variables = {}
    for function in functions:
        variables |= function["Properties"].get("Environment", {}).get("Variables", {})
    found = [variables.get(kind.variable("tracebacks")) for kind in (ConsumerSettings, IngestSettings)]
    assert found == ["true" if options else None] * 2
