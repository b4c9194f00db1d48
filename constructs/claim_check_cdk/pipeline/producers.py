"""Configures the Lambda functions that publish to a pipeline, and remembers where each one publishes."""

from dataclasses import dataclass, field
from typing import Final

from aws_cdk import aws_iam as iam
from aws_cdk import aws_lambda as lambda_
from constructs import Construct

from claim_check.settings import ProducerSettings
from claim_check_cdk.consumers.consumer_function import reserve_function, set_environment
from claim_check_cdk.functions.function_records import record_function
from claim_check_cdk.monitoring.pipeline_alarms import PipelineAlarms, add_publisher_alarms
from claim_check_cdk.routes.subscription import Topic
from claim_check_cdk.stores.handler_grants import HandlerGrants

_GRANT_MORE: Final = "to allow more tenants or event types, call grant_publish() with them, and with the same topic"
_SECOND_DESTINATION: Final = (
    "in a handler, publish to other destinations through an Outbox. For any other function, call grant_publish() "
    "instead, put stack.to_json_string(pipeline.producer_environment()) in a variable of your own, and pass its "
    "json.loads() to Producer.from_environment(). Give tenants and event_types to grant_publish(), wire_format to "
    "producer_environment(), and topic to both"
)


@dataclass
class Producers:
    """The functions that were passed to `ClaimCheckPipeline.add_producer`, each with its topic or None."""

    pipeline: Construct
    alarms: PipelineAlarms
    handler_grants: HandlerGrants
    added: list[tuple[iam.IGrantable, Topic | None]] = field(default_factory=list)

    def add(self, function: lambda_.IFunction, topic: Topic | None, variables: dict[str, str]) -> None:
        """Give a function the variables for one destination, unless it already has another's."""
        service = ProducerSettings.variable("service")
        if function in self.handler_grants.consumers and topic is None:
            del variables[service]  # The consumer keeps its own service name, which the alarms watch.
        else:
            fix = _GRANT_MORE if (function, topic) in self.added else _SECOND_DESTINATION
            reserve_function(self.pipeline, function, fix=fix)
            add_publisher_alarms(self.alarms, variables[service])
        set_environment(self.pipeline, function, variables, kind="producer")
        record_function(function, ProducerSettings, is_configured=True)
        self.added.append((function, topic))

    def may_bypass_topic(self, grantee: iam.IGrantable) -> bool:
        """Return True for the consumer, which sends to its queue on purpose, and for a producer that uses a topic."""
        exempt = [*self.handler_grants.consumers, *(producer for producer, topic in self.added if topic)]
        # Comparing principals isn't enough: for a role that the CDK generated, jsii returns a new proxy each time.
        return any(other is grantee or other.grant_principal is grantee.grant_principal for other in exempt)
