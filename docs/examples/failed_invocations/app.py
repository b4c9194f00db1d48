"""A producer function that keeps the events of its failed asynchronous invocations."""

import aws_cdk as cdk
from aws_cdk import aws_sqs as sqs
from aws_cdk.aws_lambda_destinations import SqsDestination

from claim_check_cdk import ClaimCheckPipeline, ProducerFunction

app = cdk.App(context={"claim-check:one-message": True})
stack = cdk.Stack(app, "Documents")
pipeline = ClaimCheckPipeline(stack, "Pipeline")  # add your handler
failed = sqs.Queue(stack, "FailedInvocations", retention_period=cdk.Duration.days(14), enforce_ssl=True)
ProducerFunction(stack, "Producer", pipeline=pipeline, function_options={"on_failure": SqsDestination(failed)})
app.synth()
