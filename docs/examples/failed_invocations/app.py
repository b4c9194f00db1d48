"""A producer function that sends its failed asynchronous invocations to your own queue.

Unlike a message in the ``undelivered`` queue, each record includes the error. To resend its event, invoke the function
with ``requestPayload``. If that has no ``messageId``, set it to ``requestContext.requestId``, or the event could be
applied twice.
"""

import aws_cdk as cdk
from aws_cdk import aws_sqs as sqs
from aws_cdk.aws_cloudwatch_actions import SnsAction
from aws_cdk.aws_lambda_destinations import SqsDestination

from claim_check_cdk import AlarmTopic, ClaimCheckPipeline, ProducerFunction

app = cdk.App()
stack = cdk.Stack(app, "Documents")
alarm_topic = AlarmTopic(stack, "AlarmTopic", emails=["oncall@example.com"]).topic
pipeline = ClaimCheckPipeline(stack, "Pipeline", alarm_topic=alarm_topic)  # add your handler

# Unlike the default queue, a destination also records the error.
failed = sqs.Queue(stack, "FailedInvocations", retention_period=cdk.Duration.days(14), enforce_ssl=True)
ProducerFunction(
    stack,
    "Producer",
    pipeline=pipeline,
    function_options={"on_failure": SqsDestination(failed)},
)
waiting = failed.metric_approximate_number_of_messages_visible()
waiting.create_alarm(stack, "Unpublished", threshold=1, evaluation_periods=1).add_alarm_action(SnsAction(alarm_topic))
app.synth()
