"""A queue, a table, and a function that uses Powertools' batch processor."""

from pathlib import Path

import aws_cdk as cdk
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_sqs as sqs
from aws_cdk.aws_lambda_event_sources import SqsEventSource

app = cdk.App()
stack = cdk.Stack(app, "Orders")
dlq = sqs.Queue(stack, "Dlq", retention_period=cdk.Duration.days(14), enforce_ssl=True)
queue = sqs.Queue(
    stack,
    "Queue",
    visibility_timeout=cdk.Duration.minutes(3),
    dead_letter_queue=sqs.DeadLetterQueue(queue=dlq, max_receive_count=3),
    enforce_ssl=True,
)
totals = dynamodb.TableV2(
    stack, "Totals", partition_key=dynamodb.Attribute(name="customer", type=dynamodb.AttributeType.STRING)
)
function = lambda_.Function(
    stack,
    "Function",
    runtime=lambda_.Runtime.PYTHON_3_14,
    code=lambda_.Code.from_asset(str(Path(__file__).parent / "orders")),
    handler="handler.handler",
    environment={"TOTALS_TABLE": totals.table_name},
    timeout=cdk.Duration.seconds(30),
    memory_size=256,
)
totals.grant_write_data(function)
function.add_event_source(SqsEventSource(queue, report_batch_item_failures=True))
app.synth()
