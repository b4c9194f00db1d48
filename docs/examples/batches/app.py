"""A pipeline whose handler sends 50 orders at a time to a search index."""

from pathlib import Path

import aws_cdk as cdk

from claim_check_cdk import AlarmTopic, ClaimCheckPipeline

app = cdk.App()
stack = cdk.Stack(app, "Search")
alarm_topic = AlarmTopic(stack, "AlarmTopic", emails=["oncall@example.com"]).topic
ClaimCheckPipeline(
    stack,
    "Pipeline",
    handler="search.handler:handle",
    handler_package=Path(__file__).parent / "search",
    batch_size=50,
    concurrent_records=50,  # a thread for each message, or a batch would stop at ten
    max_batching_window=cdk.Duration.seconds(1),  # Lambda needs one for more than ten messages
    memory_size_mib=1769,  # one whole core
    alarm_topic=alarm_topic,
)
app.synth()
