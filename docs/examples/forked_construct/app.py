"""A pipeline with forked queue and bucket constructs that keep their logical IDs and names."""

from pathlib import Path

import aws_cdk as cdk
from constructs import Construct
from team_bucket import TeamBucket
from team_queue import TeamQueue

from claim_check_cdk import AlarmTopic, ClaimCheckPipeline

HANDLERS = Path(__file__).parents[1] / "placeholder" / "invoices"
TIMEOUT = cdk.Duration.minutes(5)

app = cdk.App()
stack = cdk.Stack(app, "Forked")
alarm_topic = AlarmTopic(stack, "AlarmTopic", emails=["oncall@example.com"]).topic
# The CDK leaves "Default" out of logical IDs and names, so this scope stands in for the pipeline.
parts = Construct(Construct(stack, "Default"), "Pipeline")
ClaimCheckPipeline(
    stack,
    "Pipeline",
    handler="invoices.handler:handle",
    handler_package=HANDLERS,
    timeout=TIMEOUT,
    queue=TeamQueue(parts, "Queue", function_timeout=TIMEOUT, max_receive_count=57),  # if the diff lowers it
    bucket=TeamBucket(parts, "Bucket"),
    alarm_topic=alarm_topic,
)
app.synth()
