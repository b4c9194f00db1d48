"""The same queue, table, and function, now in a pipeline."""

from pathlib import Path

import aws_cdk as cdk
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_sqs as sqs

from claim_check_cdk import PYTHON_RUNTIME, AlarmTopic, ClaimCheckPipeline, ForeignMessages

app = cdk.App()
stack = cdk.Stack(app, "Orders")
alarm_topic = AlarmTopic(stack, "AlarmTopic", emails=["oncall@example.com"]).topic
dlq = sqs.Queue(stack, "Dlq", retention_period=cdk.Duration.days(14), enforce_ssl=True)
queue = sqs.Queue(
    stack,
    "Queue",
    visibility_timeout=cdk.Duration.minutes(18),  # at least six times the function's timeout
    dead_letter_queue=sqs.DeadLetterQueue(queue=dlq, max_receive_count=60),  # the library counts attempts
    enforce_ssl=True,
)
totals = dynamodb.TableV2(
    stack, "Totals", partition_key=dynamodb.Attribute(name="customer", type=dynamodb.AttributeType.STRING)
)
function = lambda_.Function(
    stack,
    "Function",
    runtime=PYTHON_RUNTIME,
    code=lambda_.Code.from_asset(str(Path(__file__).parent / "orders")),
    handler="handler.handler",
    environment={
        "TOTALS_TABLE": totals.table_name,
        "POWERTOOLS_TRACER_CAPTURE_RESPONSE": "false",  # or Tracer would use up a returned stream
    },
    timeout=cdk.Duration.minutes(3),  # the pipeline's timeout
    memory_size=512,  # at least the pipeline's memory_size_mib
)
totals.grant_write_data(function)
pipeline = ClaimCheckPipeline(
    stack,
    "Pipeline",
    queue=queue,
    foreign=ForeignMessages(id_field="orderId", tenant_id="shop", event_type="OrderPlaced"),
    retry_for=cdk.Duration.minutes(9),  # as long as before: 3 receives, 3 minutes apart
    alarm_topic=alarm_topic,
)
pipeline.add_consumer(function, library_layer=True)
app.synth()
