"""A pipeline for documents, with a bucket and a table for its results."""

from pathlib import Path

import aws_cdk as cdk
from aws_cdk import aws_s3 as s3

from claim_check_cdk import ClaimCheckPipeline, DomainTable

HERE = Path(__file__).parent

app = cdk.App(context={"claim-check:one-message": True})
stack = cdk.Stack(app, "Files")
pipeline = ClaimCheckPipeline(
    stack,
    "Pipeline",
    handler="files.handler:router",
    handler_package=HERE / "files",
    requirements_lock=HERE / "requirements.lock",
)

results = s3.Bucket(stack, "Results", enforce_ssl=True)
results.grant_put(pipeline.function)
pipeline.function.add_environment("RESULTS_BUCKET", results.bucket_name)

orders = DomainTable(stack, "Orders").table
pipeline.grant_handler_table(orders, ["put"])
pipeline.function.add_environment("ORDERS_TABLE", orders.table_name)
app.synth()
