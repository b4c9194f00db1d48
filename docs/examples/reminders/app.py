"""A pipeline whose handler sends a delayed event to the same pipeline."""

from pathlib import Path

import aws_cdk as cdk

from claim_check_cdk import AlarmTopic, ClaimCheckPipeline, DomainTable, Outbox

HERE = Path(__file__).parent

app = cdk.App()
stack = cdk.Stack(app, "Payments")
alarm_topic = AlarmTopic(stack, "AlarmTopic", emails=["oncall@example.com"]).topic
outbox = Outbox(stack, "Outbox", max_delay=cdk.Duration.days(7), alarm_topic=alarm_topic)
pipeline = ClaimCheckPipeline(
    stack,
    "Pipeline",
    handler="payments.handler:router",
    handler_package=HERE / "payments",
    handler_environment=outbox.stage_environment(),
    requirements_lock=HERE / "requirements.txt",
    alarm_topic=alarm_topic,
)
outbox.add_destination("payments", pipeline)
outbox.grant_stage(pipeline.function)

# pydantic is public, so it does no harm that uv ignores any index that is configured for pip.
cdk.Annotations.of(pipeline).acknowledge_warning("claim-check:package-index")

payments = DomainTable(stack, "Payments").table
pipeline.function.add_environment("PAYMENTS_TABLE", payments.table_name)
pipeline.grant_handler_table(payments, ["get", "put"])
app.synth()
