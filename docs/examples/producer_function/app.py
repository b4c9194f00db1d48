"""A Lambda function of your own that publishes to a pipeline."""

from pathlib import Path

import aws_cdk as cdk
from aws_cdk import aws_lambda as lambda_

from claim_check_cdk import PYTHON_RUNTIME, AlarmTopic, ClaimCheckPipeline

app = cdk.App()
stack = cdk.Stack(app, "Orders")
alarm_topic = AlarmTopic(stack, "AlarmTopic", emails=["oncall@example.com"]).topic
pipeline = ClaimCheckPipeline(stack, "Pipeline", compression="gzip", alarm_topic=alarm_topic)  # add your handler
function = lambda_.Function(
    stack,
    "Api",
    runtime=PYTHON_RUNTIME,
    code=lambda_.Code.from_asset(str(Path(__file__).parent / "orders")),
    handler="api.handler",
    timeout=cdk.Duration.seconds(30),  # the default of 3 seconds leaves no time for retries
    memory_size=512,
)
pipeline.add_producer(function, library_layer=True)
app.synth()
