"""A pipeline with an upload API, and a role that can call the API."""

import aws_cdk as cdk
from aws_cdk import aws_iam as iam

from claim_check_cdk import ClaimCheckPipeline, UploadApi

app = cdk.App(context={"claim-check:one-message": True})
stack = cdk.Stack(app, "Uploads")
pipeline = ClaimCheckPipeline(stack, "Pipeline")  # add your handler
api = UploadApi(stack, "UploadApi", pipeline=pipeline)

caller = iam.Role(stack, "Caller", assumed_by=iam.ServicePrincipal("ecs-tasks.amazonaws.com"))
api.grant_invoke(caller)
cdk.CfnOutput(stack, "ApiUrl", value=api.url)
app.synth()
