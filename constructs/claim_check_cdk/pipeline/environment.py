"""The environment variables through which a pipeline's producers and consumer get its resources and options."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from typing import Final

from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sqs as sqs

from claim_check.settings import ConsumerSettings, InlineMode, ProducerSettings, WireFormat
from claim_check.spec.limits import DEFAULT_INLINE_LIMIT_BYTES
from claim_check.spec.state_settings import StateSettings
from claim_check_cdk.base.tokens import known_bytes, known_seconds, number_text
from claim_check_cdk.consumers.queue_consumer import QueueConsumer
from claim_check_cdk.parts import PipelineBucket, PipelineInbox
from claim_check_cdk.pipeline.mismatches import Receiver
from claim_check_cdk.pipeline.props import PipelineProps, accepted_versions
from claim_check_cdk.policies.payload_role import PayloadRole
from claim_check_cdk.queues.queue_arguments import group_settings
from claim_check_cdk.queues.retained_for_queues import RetentionTerms
from claim_check_cdk.routes.subscription import Topic, destination_of, message_bytes_of

WEBHOOK_HANDLER: Final = "claim_check.aws.webhooks:deliver"
"""The handler of a `WebhookDelivery`, which reads nothing from the bucket, but sends small payloads to endpoints."""


@dataclass(frozen=True, kw_only=True)
class Environment:
    """Turns a pipeline's options and resources into `ProducerSettings` and `ConsumerSettings`."""

    props: PipelineProps
    handler: str | None
    consumer_name: str
    service: str
    retention_terms: RetentionTerms
    queue_consumer: QueueConsumer
    bucket: PipelineBucket
    inbox: PipelineInbox
    payload_role: PayloadRole | None

    def of_producer(self, wire_format: WireFormat, topic: Topic | None) -> dict[str, str]:
        """Return the variables for publishing to the queue, or to ``topic``."""
        queue = self.queue_consumer.queue
        settings = self._shared_settings()
        largest = queue.max_message_bytes
        if topic is not None:
            settings["queue_url"] = destination_of(topic)
            largest = min(largest, message_bytes_of(topic))
        inline_limit = known_bytes(self.props.get("inline_limit"))
        return ProducerSettings.to_environment(
            **settings,
            **group_settings(queue),
            max_message_bytes=largest,
            inline=self._inline_mode(to_topic=topic is not None),
            inline_limit_bytes=min(DEFAULT_INLINE_LIMIT_BYTES if inline_limit is None else inline_limit, largest),
            before_send_seconds=known_seconds(self.retention_terms.before_send) or 0,
            fair_queues=self.props["fair_queues"],
            service=f"{self.service}-producer",
            wire_format=wire_format,
        )

    def of_consumer(self, more: dict[str, str]) -> dict[str, str]:
        """Return the variables of a function or worker, including ``more``."""
        queue = self.queue_consumer.queue
        redrive: sqs.DeadLetterQueue | None = getattr(queue.queue, "dead_letter_queue", None)
        event_types = accepted_versions(self.props) or {}
        foreign = self.props.get("foreign")
        consumer = ConsumerSettings.to_environment(
            **self._shared_settings(),
            inbox_table=self.inbox.table.table_name,
            inbox_ttl_seconds=self.inbox.ttl_text,
            consumer=self.consumer_name,
            service=self.service,
            handler=self.handler,
            **self.queue_consumer.settings(),
            content_types=sorted(self.props.get("content_types") or ()) or None,
            event_types={name: sorted(event_types[name]) for name in sorted(event_types)} or None,
            tenants=sorted(self.props.get("tenants") or ()) or None,
            foreign=foreign.settings() if foreign else None,
            payload_role=self.payload_role.role_arn if self.payload_role else None,
            tracebacks=self.props["log_tracebacks"] or None,
            keep_messages=None if self.props["keep_messages"] else False,
            max_receive_count=number_text(redrive.max_receive_count) if redrive else None,
        )
        for_send_command = ProducerSettings.to_environment(
            max_message_bytes=queue.max_message_bytes, **group_settings(queue)
        )
        return consumer | more | for_send_command

    def of_states(self) -> dict[str, str]:
        """Return the variables for looking up events."""
        return StateSettings.to_environment(consumer=self.consumer_name, table=self.inbox.table.table_name)

    @cached_property
    def of_scripts(self) -> dict[str, str]:
        """The variables that the ``from_stack`` methods read from the stack's output."""
        return self.of_producer("claim-check", None) | self.of_states()

    def receiver(self, foreign_buckets: list[s3.IBucket]) -> Receiver:
        """Describe the pipeline for the constructs that share its queue or topic."""
        return Receiver(
            path=self.queue_consumer.scope.node.path,
            consumer_name=self.consumer_name,
            event_types=self.props.get("event_types"),
            buckets=[self.bucket.bucket, *foreign_buckets],
            dead_letter_queue=self.queue_consumer.queue.dead_letter_queue,
            variables=self.of_scripts | ProducerSettings.to_environment(inline=self._inline_mode(to_topic=True)),
        )

    def _inline_mode(self, *, to_topic: bool) -> InlineMode:
        """Return ``inline``, or its default. Only the bucket can withhold a payload, or keep it for an audit."""
        needs_bucket = self.props["payload_access"] == "none" or known_seconds(self.retention_terms.audit) != 0
        is_webhook = self.handler == WEBHOOK_HANDLER
        return self.props.get("inline") or ("never" if to_topic or (needs_bucket and not is_webhook) else "auto")

    def _shared_settings(self) -> dict[str, object]:
        return {
            "bucket": self.bucket.bucket.bucket_name,
            "queue_url": self.queue_consumer.queue.queue.queue_url,
            "max_payload_bytes": self.queue_consumer.size.sizing.max_payload,
            "compression": self.props.get("compression"),
        }
