"""Print how long a queue's payloads are kept, and why."""

import aws_cdk as cdk

from claim_check_cdk import MessageQueue

stack = cdk.Stack(cdk.App(), "Orders")
queue = MessageQueue(stack, "Queue", function_timeout=cdk.Duration.minutes(3))
print(queue.retention_plan().table())
