"""Trace a pipeline with the AWS Distro for OpenTelemetry layer.

Before you deploy, change `LAYER` to a version that supports Python 3.15. If there's none, see ``traced_sdk``.
"""

from pathlib import Path

import aws_cdk as cdk
from aws_cdk import aws_iam as iam
from aws_cdk import aws_lambda as lambda_

from claim_check_cdk import AlarmTopic, ClaimCheckPipeline

LAYER = "arn:aws:lambda:us-east-1:615299751070:layer:AWSOpenTelemetryDistroPython:35"  # differs by Region

app = cdk.App()
stack = cdk.Stack(app, "Traced")
alarm_topic = AlarmTopic(stack, "AlarmTopic", emails=["oncall@example.com"]).topic
layer = lambda_.LayerVersion.from_layer_version_arn(stack, "OpenTelemetry", LAYER)
pipeline = ClaimCheckPipeline(
    stack,
    "Pipeline",
    consumer_name="invoices",
    handler="invoices.handler:handle",
    handler_package=Path(__file__).parents[1] / "placeholder" / "invoices",
    function_options={"layers": [layer], "environment": {"AWS_LAMBDA_EXEC_WRAPPER": "/opt/otel-instrument"}},
    alarm_topic=alarm_topic,
)
pipeline.consumer.role.add_managed_policy(
    iam.ManagedPolicy.from_aws_managed_policy_name("CloudWatchLambdaApplicationSignalsExecutionRolePolicy")
)
app.synth()
