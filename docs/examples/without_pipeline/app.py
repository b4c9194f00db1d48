"""A bucket, a queue, and two functions of your own, without a pipeline."""

from pathlib import Path

import aws_cdk as cdk
from aws_cdk import aws_lambda as lambda_
from aws_cdk.aws_lambda_event_sources import SqsEventSource

from claim_check_cdk import PYTHON_RUNTIME, LibraryLayer, MessageQueue, PayloadBucket

app = cdk.App()
stack = cdk.Stack(app, "Reports")


def function(name: str, handler: str) -> lambda_.Function:
    return lambda_.Function(
        stack,
        name,
        runtime=PYTHON_RUNTIME,
        code=lambda_.Code.from_asset(str(Path(__file__).parent / "reports")),
        handler=handler,
        timeout=cdk.Duration.minutes(1),
        memory_size=512,
        ephemeral_storage_size=cdk.Size.gibibytes(1),  # more than the largest payload
    )


sender = function("Sender", "send_report.handler")
reader = function("Reader", "read_report.handler")

bucket = PayloadBucket(stack, "Payloads")
queue = MessageQueue(stack, "Queue", function_timeout=reader.timeout)
bucket.retain_for(queue)  # payloads outlive their messages, even in the dead-letter queue

bucket.grant_put(sender)
queue.grant_publish(sender)
sender.add_environment("BUCKET", bucket.bucket.bucket_name)
sender.add_environment("QUEUE_URL", queue.queue.queue_url)
LibraryLayer(stack, "SenderLibrary", function=sender)

bucket.grant_read(reader)
reader.add_event_source(SqsEventSource(queue.queue, report_batch_item_failures=True))
reader.add_environment("BUCKET", bucket.bucket.bucket_name)
LibraryLayer(stack, "ReaderLibrary", function=reader)

app.synth()
