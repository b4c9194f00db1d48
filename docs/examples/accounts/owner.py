"""The account that owns the queue and the payload bucket."""

import aws_cdk as cdk
from aws_cdk import aws_iam as iam

from claim_check_cdk import ClaimCheckPipeline

app = cdk.App(context={"claim-check:one-message": True})
stack = cdk.Stack(app, "Orders", env=cdk.Environment(account="111122223333", region="eu-west-1"))
pipeline = ClaimCheckPipeline(stack, "Pipeline")  # no handler: the consumer is in the other account
pipeline.grant_consume(iam.AccountPrincipal("444455556666"))
pipeline.grant_publish(iam.AccountPrincipal("444455556666"))
app.synth()
