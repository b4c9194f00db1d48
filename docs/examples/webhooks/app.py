"""A pipeline that delivers events to HTTPS endpoints."""

import aws_cdk as cdk

from claim_check_cdk import AlarmTopic, WebhookDelivery

app = cdk.App()
stack = cdk.Stack(app, "Shop")
alarms = AlarmTopic(stack, "Alarms", emails=["oncall@example.com"]).topic  # reports failed deliveries
webhooks = WebhookDelivery(stack, "Webhooks", alarm_topic=alarms)
app.synth()
