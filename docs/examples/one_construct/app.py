"""A queue with its dead-letter queue and an alarm, for a function that doesn't use the library.

Before you deploy, run: pip install --target function aws-lambda-powertools
"""

from pathlib import Path

import aws_cdk as cdk
from aws_cdk import aws_cloudwatch as cloudwatch
from aws_cdk import aws_cloudwatch_actions as actions
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_sns as sns
from aws_cdk import aws_sns_subscriptions as subscriptions

from claim_check_cdk import PYTHON_RUNTIME, MessageQueue

app = cdk.App()
stack = cdk.Stack(app, "Orders")
timeout = cdk.Duration.minutes(2)
orders = MessageQueue(stack, "Orders", function_timeout=timeout, max_receive_count=5)
worker = lambda_.Function(
    stack,
    "Worker",
    runtime=PYTHON_RUNTIME,
    handler="order_worker.handler",
    code=lambda_.Code.from_asset(str(Path(__file__).parent / "function")),
    timeout=timeout,
)
orders.grant_consume(worker)
worker.add_event_source_mapping("Orders", event_source_arn=orders.queue.queue_arn, report_batch_item_failures=True)

assert orders.dead_letter_queue is not None
alarm = orders.dead_letter_queue.metric_approximate_number_of_messages_visible().create_alarm(
    stack, "DeadLetters", threshold=1, evaluation_periods=1, treat_missing_data=cloudwatch.TreatMissingData.IGNORE
)
alerts = sns.Topic(stack, "Alerts")
alerts.add_subscription(subscriptions.EmailSubscription("you@example.com"))
alarm.add_alarm_action(actions.SnsAction(alerts))
cdk.CfnOutput(stack, "QueueUrl", value=orders.queue.queue_url)
app.synth()
