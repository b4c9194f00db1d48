"""The topic that alarms are sent to."""

from __future__ import annotations

from collections.abc import Sequence

from aws_cdk import Stack
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_sns as sns
from aws_cdk import aws_sns_subscriptions as subscriptions
from constructs import Construct

from claim_check_cdk.shared.acknowledgements import acknowledge
from claim_check_cdk.shared.arguments import checks_arguments

_CLOUDWATCH = "cloudwatch.amazonaws.com"


@checks_arguments()
class AlarmTopic(Construct):
    """An SNS topic for alarm notifications, which requires TLS and lets this account's CloudWatch alarms publish.

    A topic policy that enforces TLS replaces the default policy, so it must allow CloudWatch explicitly, and so must
    the policy of a customer managed key. Otherwise, notifications are silently lost. You can't use the AWS managed key
    for SNS, because its policy doesn't allow CloudWatch.

    Attributes:
        topic: The underlying SNS topic. Pass it as ``alarm_topic`` to other constructs.
    """

    def __init__(
        self,
        scope: Construct,
        construct_id: str,
        *,
        emails: Sequence[str] | str = (),
        encryption_key: kms.IKey | None = None,
    ) -> None:
        """Create the topic.

        Args:
            scope: The parent construct, usually your stack.
            construct_id: An ID that is unique within ``scope``.
            emails: Email addresses to notify. Each recipient must confirm the subscription first. You can also
                subscribe a pager or a chat integration to `topic`.
            encryption_key: A customer managed KMS key, which CloudWatch is granted permission to use. By default, the
                topic isn't encrypted at rest, because its messages contain only alarm names and descriptions.
        """
        super().__init__(scope, construct_id)
        self.topic = sns.Topic(self, "Topic", enforce_ssl=True, master_key=encryption_key)
        account = {"aws:SourceAccount": Stack.of(self).account}
        self.topic.add_to_resource_policy(
            iam.PolicyStatement(
                sid="AlarmsOfThisAccount",
                principals=[iam.ServicePrincipal(_CLOUDWATCH)],
                actions=["sns:Publish"],
                resources=[self.topic.topic_arn],
                conditions={"StringEquals": account},
            )
        )
        if encryption_key is not None:
            encryption_key.add_to_resource_policy(
                iam.PolicyStatement(
                    sid="AlarmsOfThisAccount",
                    principals=[iam.ServicePrincipal(_CLOUDWATCH)],
                    actions=["kms:Decrypt", "kms:GenerateDataKey*"],
                    resources=["*"],
                    conditions={"StringEquals": account},
                )
            )
        for email in [emails] if isinstance(emails, str) else emails:
            subscription = self.topic.add_subscription(subscriptions.EmailSubscription(email))
            acknowledge(
                subscription,
                "Serverless-SNSRedrivePolicy",
                reason="SNS retries mails for hours, and the dashboard shows the alarm's state.",
            )
