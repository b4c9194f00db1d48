"""A pipeline whose consumer is your own container image."""

from pathlib import Path

import aws_cdk as cdk
from aws_cdk import aws_lambda as lambda_

from claim_check_cdk import ClaimCheckPipeline

app = cdk.App(context={"claim-check:one-message": True})
stack = cdk.Stack(app, "Scans")
pipeline = ClaimCheckPipeline(stack, "Scans")
function = lambda_.DockerImageFunction(
    stack,
    "Function",
    code=lambda_.DockerImageCode.from_image_asset(str(Path(__file__).parent / "function")),
    timeout=cdk.Duration.minutes(3),
    memory_size=512,
)
pipeline.add_consumer(function)
app.synth()
