"""A pipeline whose handler delivers events to HTTPS endpoints."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final, Unpack, cast

from aws_cdk import Duration, RemovalPolicy, Stack
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_lambda as lambda_
from aws_cdk import aws_secretsmanager as secretsmanager
from constructs import Construct

from claim_check.settings import ProducerSettings, WebhookSettings
from claim_check.spec.limits import (
    MAX_RETRY_DELAY_SECONDS,
    SQS_MAX_BATCH_ENTRIES,
    WEBHOOK_DELAYS,
    WEBHOOK_RETRY_AFTER_SECONDS,
)
from claim_check.spec.tables import PARTITION_KEY, SORT_KEY, TTL
from claim_check_cdk.base.acknowledgements import acknowledge
from claim_check_cdk.base.arguments import checks_arguments
from claim_check_cdk.base.durations import HOUR, format_seconds
from claim_check_cdk.base.imported import is_imported
from claim_check_cdk.base.records import OwnResource, Record, record
from claim_check_cdk.base.tokens import known_seconds
from claim_check_cdk.base.validation import Mistakes, describe
from claim_check_cdk.consumers.consumer_function import set_environment
from claim_check_cdk.consumers.props import HandlerProps
from claim_check_cdk.functions.own_options import passes_on_function_options, reject_own_options
from claim_check_cdk.pipeline.claim_check_pipeline import ClaimCheckPipeline
from claim_check_cdk.pipeline.environment import WEBHOOK_HANDLER
from claim_check_cdk.pipeline.props import EventProps
from claim_check_cdk.policies.grants import grant_key
from claim_check_cdk.queues.message_queue import MessageQueue
from claim_check_cdk.queues.retained_for_queues import RetentionTerms
from claim_check_cdk.retention_plan import RetentionPlan
from claim_check_cdk.stores.consumer_names import DefaultConsumerName
from claim_check_cdk.stores.tables import DomainTable, grant_actions

_MAX_DELAYS: Final = 60 * HOUR
"""The limit for the sum of the retry delays, so that retries end well before the queue's retention of 4 days."""

_BEFORE_DISPATCH: Final = Duration.days(5)
"""How long an event can wait in the queue before it's split into one message per endpoint.

Those messages get the queue's full retention again, so this time is added to the retention plan.
"""

_TIMEOUT_SECONDS: Final = 60

_RECEIVES: Final = 950
"""The queue's maxReceiveCount, which is high because messages are received repeatedly while their endpoint is paused.

If the function can't start, each receive takes 6 minutes, so a message reaches the DLQ after 95 of its 96 hours.
"""

_OWN_QUEUE: Final = "leave it out: the construct creates a standard queue and a DLQ that fit its retries"
_FIXES: Final = {
    "handler": "leave it out; to run your own code, subscribe another pipeline to the same topic",
    "payload_access": "leave it out: endpoints receive links to payloads, and the function reads none",
    "isolate_tenants": "leave it out: endpoints receive links to payloads, and the function reads none",
    "timeout": "leave it out: an endpoint has 10 seconds to respond",
    "max_attempts": "pass retry_delays, with one delay for each attempt after the first",
    "retry_for": "pass retry_delays; their sum determines how long an event is retried",
    "max_batching_window": _OWN_QUEUE,
    "queue": _OWN_QUEUE,
    "dead_letter_queue": _OWN_QUEUE,
    "dead_letter_queue_name": _OWN_QUEUE,
    "fifo": _OWN_QUEUE,
    "retention": _OWN_QUEUE,
    "dead_letter_retention": _OWN_QUEUE,
}
"""The `ClaimCheckPipeline` arguments that `WebhookDelivery` doesn't accept, each with the fix to suggest."""


class WebhookProps(HandlerProps, EventProps, total=False):
    """The `ClaimCheckPipeline` options that `WebhookDelivery` accepts and passes on."""


@passes_on_function_options
@checks_arguments(tokens=("batch_size", "inline", "max_concurrency"), unchecked=_FIXES)
class WebhookDelivery(Construct):
    """Delivers each event to the HTTPS endpoints that are registered for its tenant.

    ::

        webhooks = WebhookDelivery(stack, "Webhooks", alarm_topic=alarm_topic)
        webhooks.pipeline.grant_publish(role)

    Each endpoint has its own retries and its own circuit breaker. Events that an endpoint never accepts go to the
    dead-letter queue. Register endpoints with ``claim-check webhooks add``.

    This construct isn't a grantee. To give its function a permission, pass ``webhooks.pipeline.function`` to a
    ``grant_*`` method.

    The breaker opens after five failures in a row. New events still get one attempt, unless the endpoint responded with
    429 or timed out, but their retries wait. To see whether the endpoint has recovered, the pipeline retries the event
    with the fewest attempts. Time spent waiting counts toward the time limit of ``retry_delays``, although
    ``Retry-After`` can delay an attempt beyond that limit. A failure in the pipeline itself uses no attempt, and
    doesn't open the breaker.

    If an endpoint is new, or has left a request unanswered for a second, it gets one event at a time until it responds
    or the request ends. So an endpoint that hangs while it gets 8 events per second ties up about 8 function instances
    for up to 10 seconds, and then just one. Interim responses, such as 103, are ignored.

    An inline JSON object or array arrives as ``data``, whatever its declared type. Other content, such as CSV in a
    CloudEvent, arrives as a download with the event's content type, or with ``application/octet-stream`` if that type
    is malformed.

    Attributes:
        pipeline: The pipeline to publish your events to.
        endpoints: The table of registered endpoints. It also records the status code or error of failed delivery
            attempts.
        secret: The secret from which each endpoint's signing secret is derived.
    """

    def __init__(
        self,
        scope: Construct,
        construct_id: str,
        *,
        retry_delays: Sequence[Duration] | None = None,
        allow_private: bool = False,
        **props: Unpack[WebhookProps],
    ) -> None:
        """Create the pipeline and the table.

        It takes a pipeline's options, except ``handler``, ``timeout``, ``max_attempts``, ``retry_for``,
        ``payload_access``, ``isolate_tenants``, and those that configure the queue. Here, ``max_concurrency`` defaults
        to 20, and ``batch_size`` to 10.

        Args:
            scope: The parent construct, usually your stack.
            construct_id: An ID that is unique within ``scope``.
            retry_delays: The delay before each retry. By default, an event gets 51 attempts over at least 38 minutes.
                An open circuit breaker postpones attempts, so retries also stop at a time limit, even if attempts
                remain. The limit is one day by default. If you pass delays, the limit is their sum, but at least one
                minute. An endpoint can stretch any shorter delay to 30 minutes with ``Retry-After``. Even then, your
                delays must fit in 60 hours. A delay over 11 hours is split into equal parts, with an extra attempt
                between them, because SQS can't hide a message for much longer.
            allow_private: Whether to allow endpoints with private IP addresses.
            props: The options in `WebhookProps`.
        """
        super().__init__(scope, construct_id)
        delays: Sequence[int] = WEBHOOK_DELAYS
        if retry_delays is not None:
            delays = [int(delay.to_seconds()) for delay in retry_delays]
        mistakes = Mistakes(describe(self))
        _check_delays(mistakes, delays)
        _check_arguments(mistakes, props)
        reject_own_options(mistakes, WebhookDelivery, props.get("function_options") or {})
        mistakes.raise_all()
        delays = [part for delay in delays for part in _split(delay)]

        key = props.get("encryption_key")
        timeout = Duration.seconds(_TIMEOUT_SECONDS)
        queue = MessageQueue(self, "Queue", function_timeout=timeout, max_receive_count=_RECEIVES, encryption_key=key)
        self.endpoints = DomainTable(
            self, "Endpoints", partition_key=PARTITION_KEY, sort_key=SORT_KEY, encryption_key=key
        ).table
        cfn_table = cast("dynamodb.CfnTable", self.endpoints.node.default_child)
        cfn_table.time_to_live_specification = dynamodb.CfnTable.TimeToLiveSpecificationProperty(
            attribute_name=TTL, enabled=True
        )
        self.secret = secretsmanager.Secret(
            self,
            "Secret",
            generate_secret_string=secretsmanager.SecretStringGenerator(exclude_punctuation=True, password_length=64),
            encryption_key=key,
            removal_policy=RemovalPolicy.RETAIN_ON_UPDATE_OR_DELETE,
        )
        reason = "Receivers must know a new secret before the old one is removed, so it is rotated by hand."
        acknowledge(self.secret, "AwsSolutions-SMG4", reason=reason)
        record(self.secret, OwnResource(self.secret))
        self.pipeline = ClaimCheckPipeline(
            self,
            "Pipeline",
            handler=WEBHOOK_HANDLER,
            queue=queue,
            timeout=timeout,
            payload_access="none",
            max_attempts=1 + len(delays),
            retry_for=Duration.seconds(0),
            **_pipeline_options(construct_id, props),
        )
        if not props.get("consumer_name"):
            record(self, DefaultConsumerName(self, construct_id, self.pipeline.inbox.table, lambda: True))
        function = self.pipeline.function
        before_send = ProducerSettings.variable("before_send_seconds")
        settings = WebhookSettings.to_environment(
            table=self.endpoints.table_name,
            secret=self.secret.secret_arn,
            delays=None if retry_delays is None else delays,
            allow_private=allow_private,
        )
        set_environment(self, function, {**settings, before_send: self.pipeline.producer_environment()[before_send]})
        grant_actions(function, self.endpoints, "GetItem", "Query", "UpdateItem")
        self._grant_secret(function, key)
        event_types = props.get("event_types")
        tenants = props.get("tenants")
        # A presigned payload link works with the permissions of the role that signed it, so the function needs read
        # access.
        self.pipeline.bucket.grant_read(function, event_types=event_types, tenants=tenants)
        self.pipeline.grant_publish(function, event_types=event_types, tenants=tenants)
        self.pipeline.bucket.retain_for(self)  # payload links are used after their events are completed
        record(self, WebhookPipeline(self, self.pipeline))

    def retention_plan(self, terms: RetentionTerms | None = None) -> RetentionPlan:
        """Calculate how long payloads must be kept for the messages in the webhook delivery queue."""
        return replace(self.pipeline.queue.retention_plan(terms), name=describe(self))

    def _grant_secret(self, function: lambda_.IFunction, key: kms.IKey | None) -> None:
        key = key.alias_target_key if isinstance(key, kms.Alias) else key
        has_precreated_role = function.role is None or is_imported(function.role)
        if key is None or is_imported(key) or has_precreated_role or Stack.of(key) is Stack.of(self):
            self.secret.grant_read(function)
            return
        # The CDK's grant names the role in the key's policy, which would make the two stacks depend on each other.
        actions = ["secretsmanager:DescribeSecret", "secretsmanager:GetSecretValue"]
        iam.Grant.add_to_principal(grantee=function, actions=actions, resource_arns=[self.secret.secret_arn])
        grant_key(function, key, "kms:Decrypt")


@dataclass(frozen=True)
class WebhookPipeline(Record):
    """The pipeline whose events a `WebhookDelivery` sends to endpoints."""

    delivery: Construct
    pipeline: ClaimCheckPipeline


def _check_delays(mistakes: Mistakes, delays: Sequence[int]) -> None:
    longest = sum(max(delay, WEBHOOK_RETRY_AFTER_SECONDS) for delay in delays)
    if not 0 < longest <= _MAX_DELAYS:
        limit = (
            f"must have at least one delay and total at most {format_seconds(_MAX_DELAYS)}, where each delay counts as "
            f"at least {format_seconds(WEBHOOK_RETRY_AFTER_SECONDS)}"
        )
        default = f"{len(WEBHOOK_DELAYS) + 1} attempts in {sum(WEBHOOK_DELAYS) // 60} minutes"
        fix = f"leave it out to use the default of {default}"
        mistakes.add("retry_delays", f"{len(delays)} delays, up to {format_seconds(longest)} in total", limit, fix)


def _split(delay: int) -> list[int]:
    """Split a delay into the fewest equal parts that a consumer can wait for, keeping their sum."""
    parts = max(1, math.ceil(delay / MAX_RETRY_DELAY_SECONDS))
    seconds, remainder = divmod(delay, parts)
    return [seconds + 1] * remainder + [seconds] * (parts - remainder)


def _check_arguments(mistakes: Mistakes, arguments: Mapping[str, object]) -> None:
    for name, value in arguments.items():
        is_no_window = name == "max_batching_window" and isinstance(value, Duration) and known_seconds(value) == 0
        if name in _FIXES and not (value is None or value is False or is_no_window):
            mistakes.add(name, "given", "cannot be set for a WebhookDelivery", _FIXES[name])


def _pipeline_options(construct_id: str, given: WebhookProps) -> WebhookProps:
    options = cast("WebhookProps", {name: value for name, value in given.items() if name not in _FIXES})
    options.setdefault("consumer_name", construct_id)
    if given.get("batch_size") is None:
        options["batch_size"] = SQS_MAX_BATCH_ENTRIES  # the handler is thread-safe, and mostly waits
    terms = given.get("retention_terms") or RetentionTerms()
    options["retention_terms"] = replace(terms, delivery=terms.delivery.plus(_BEFORE_DISPATCH))
    if content_types := given.get("content_types"):
        options["content_types"] = {*content_types, "application/json"}  # the type of the per-endpoint messages
    if not given.get("provisioned_pollers") and not given.get("store"):
        options.setdefault("max_concurrency", 20)  # each call to an unresponsive endpoint takes 10 seconds
    # The function sends one message per endpoint to its own queue, and Lambda stops such chains after about 16 steps.
    # Batches mix these messages with new events, so Lambda's count could keep growing. A real loop is impossible,
    # because an endpoint's message never produces another one.
    options["function_options"] = {
        "recursive_loop": lambda_.RecursiveLoop.ALLOW,
        **(given.get("function_options") or {}),
    }
    return options
