"""Three pipelines that send each other events through one outbox."""

from pathlib import Path

import aws_cdk as cdk

from claim_check_cdk import AlarmTopic, ClaimCheckPipeline, DomainTable, Outbox

HERE = Path(__file__).parent

app = cdk.App()
stack = cdk.Stack(app, "Cases")
alarm_topic = AlarmTopic(stack, "AlarmTopic", emails=["oncall@example.com"]).topic
cases = DomainTable(stack, "Cases").table
outbox = Outbox(stack, "Outbox", max_delay=cdk.Duration.days(30), alarm_topic=alarm_topic)
pipelines = {}
for name in ("workflow", "extract", "notify"):
    pipelines[name] = ClaimCheckPipeline(
        stack,
        name.title(),
        handler=f"cases.steps:{name}",
        handler_package=HERE / "cases",
        handler_environment={**outbox.stage_environment(), "CASES_TABLE": cases.table_name},
        requirements_lock=HERE / "requirements.txt",
        alarm_topic=alarm_topic,
    )
    outbox.add_destination(name, pipelines[name])
outbox.grant_stage(pipelines["workflow"].function)
outbox.grant_stage(pipelines["extract"].function)
pipelines["workflow"].grant_handler_table(cases, ["get", "put"])

for pipeline in pipelines.values():
    # pydantic is public, so it does no harm that uv ignores any index that is configured for pip.
    cdk.Annotations.of(pipeline).acknowledge_warning("claim-check:package-index")
app.synth()
