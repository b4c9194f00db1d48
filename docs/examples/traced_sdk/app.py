"""Trace a pipeline without a layer, with the OpenTelemetry SDK among the handler's dependencies."""

from pathlib import Path

import aws_cdk as cdk
from aws_cdk import aws_lambda as lambda_

from claim_check_cdk import AlarmTopic, ClaimCheckPipeline

COLLECTOR = "https://collector.example.com:4318"

app = cdk.App()
stack = cdk.Stack(app, "TracedSdk")
alarm_topic = AlarmTopic(stack, "AlarmTopic", emails=["oncall@example.com"]).topic
pipeline = ClaimCheckPipeline(
    stack,
    "Pipeline",
    handler="invoices:handle",
    handler_package=Path(__file__).parent / "function",
    function_options={"environment": {"OTEL_EXPORTER_OTLP_ENDPOINT": COLLECTOR, "OTEL_SERVICE_NAME": "invoices"}},
    alarm_topic=alarm_topic,
)
cfn_function = pipeline.function.node.default_child
assert isinstance(cfn_function, lambda_.CfnFunction)
cfn_function.handler = "invoices.entry_point"

# These packages are all public, so it does no harm that uv ignores any index that is configured for pip.
cdk.Annotations.of(pipeline).acknowledge_warning("claim-check:package-index")
app.synth()
