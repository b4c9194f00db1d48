"""Deploys the bookkeeping handler, with a table for its results."""

from pathlib import Path

import aws_cdk as cdk

from claim_check_cdk import AlarmTopic, ClaimCheckPipeline, DomainTable

app = cdk.App()
is_disposable = app.node.try_get_context("disposable") == "true"
stack = cdk.Stack(app, "BookkeepingDisposable" if is_disposable else "Bookkeeping")
table = DomainTable(stack, "Invoices", partition_key="pk").table
pipeline = ClaimCheckPipeline(
    stack,
    "Pipeline",
    handler="bookkeeping.handler:handle",
    handler_package=Path(__file__).parent / "bookkeeping",
    handler_environment={"INVOICES_TABLE": table.table_name},
    alarm_topic=AlarmTopic(stack, "Alarms", emails=["you@example.com"]).topic,
)
pipeline.grant_handler_table(table, ["put"])
if is_disposable:
    cdk.RemovalPolicies.of(stack).destroy()
app.synth()
