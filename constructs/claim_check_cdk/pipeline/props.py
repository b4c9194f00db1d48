"""The options that a pipeline has beyond `ConsumerProps`, and the checks of those that contradict each other."""

import re
from collections.abc import Collection, Mapping
from typing import Annotated, Any, Final, TypedDict

from aws_cdk import Size
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_s3 as s3

from claim_check.settings import InlineMode
from claim_check.spec.limits import DEFAULT_INLINE_LIMIT_BYTES, KIB
from claim_check.spec.wire_format import Compression
from claim_check_cdk.base.arguments import Default
from claim_check_cdk.base.tokens import known_bytes
from claim_check_cdk.base.validation import Mistakes
from claim_check_cdk.buckets.bucket_policies import check_names
from claim_check_cdk.buckets.extended_client import ForeignMessages, check_foreign
from claim_check_cdk.consumers.event_source import check_event_source_options
from claim_check_cdk.consumers.props import ConsumerProps, archive_days
from claim_check_cdk.parts import PipelineBucket, PipelineInbox, PipelineQueue
from claim_check_cdk.stores.postgres_store import PostgresStore

_CONTENT_TYPE: Final = re.compile(r"[a-z0-9!#$&^_.+-]+/([a-z0-9!#$&^_.+-]+|\*)", re.ASCII)


class EventProps(TypedDict, total=False):
    """Which events a pipeline accepts, and how they're published and stored. `WebhookDelivery` takes these too."""

    consumer_name: str | None
    """The name that identifies this consumer in inbox rows and metrics. Don't change it after you deploy, or the
    consumer won't recognize the events that it has completed. Defaults to the construct ID. It's required with an inbox
    table or a database that your app doesn't create."""
    bucket: PipelineBucket | s3.IBucket | None
    """Where payloads are stored: a `PayloadBucket` shared with other pipelines, or any existing bucket. By default, the
    pipeline creates one."""
    bucket_name: str | None
    """The name of the bucket that the pipeline creates. Naming or renaming a deployed bucket replaces it, and strands
    its payloads. By default, CloudFormation generates a name."""
    cold_storage: Annotated[bool, Default(value=True)]
    """Whether payloads over 2 MiB move to Glacier Instant Retrieval, where that saves money, once only a redrive or a
    rerun can read them. Pass False if you often read old payloads, or delete them early. That applies to the whole
    bucket, even a shared one."""
    inbox: PipelineInbox | dynamodb.ITable | None
    """Where the state of each event is recorded: a shared `InboxTable`, or any DynamoDB table whose only key is the
    string ``pk``. By default, the pipeline creates one."""
    store: PostgresStore | None
    """A PostgreSQL database to keep the inbox in. Your handler's ``tx`` is then a transaction in that database. Can't
    be combined with ``inbox``. By default, the inbox is in DynamoDB."""
    keep_messages: Annotated[bool, Default(value=True)]
    """Whether completed and dead-lettered inbox rows keep their message, so that ``claim-check inbox rerun`` can send
    it again."""

    event_types: Mapping[str, Collection[int]] | Collection[str] | None
    """The event types to accept. A list, such as ``["OrderPlaced"]``, accepts version 1 of each, which is an event's
    default. For other versions, pass ``{"OrderPlaced": [1, 2]}``. Other events are dead-lettered, and the consumer
    can't read payloads of other types. By default, all are accepted."""
    tenants: Collection[str] | None
    """The tenants to accept. Events from other tenants are dead-lettered, and the consumer can't read their payloads in
    the pipeline's own bucket. To limit its reads in a foreign bucket too, use ``isolate_tenants``. By default, all are
    accepted."""
    content_types: Collection[str] | None
    """The content types to accept, in lowercase, such as ``application/pdf`` or ``image/*``. By default, all are
    accepted."""
    max_payload: Size | None
    """The largest payload that producers can publish and the consumer accepts. Defaults to 512 MiB."""
    foreign: ForeignMessages | None
    """Which messages to accept from producers that don't use this library, such as hand-written claims, CloudEvents,
    and Amazon's Extended Client messages. By default, they're dead-lettered."""

    inline: InlineMode | None
    """With ``auto``, producers put small payloads in the message itself. With ``never``, every payload goes to S3.
    Defaults to ``never`` for a topic or event bus, whose subscribers may not be allowed to read payloads, with
    ``payload_access="none"``, and with an ``audit`` term. Otherwise, it's ``auto``."""
    inline_limit: Size | None
    """The largest message that can carry its payload inline. Larger payloads go to S3. Defaults to 64 KiB."""
    compression: Compression | None
    """Pass ``gzip`` to have producers, outboxes, and ``message.derive`` compress payloads in S3. Handlers still see the
    original bytes. By default, payloads aren't compressed."""
    fair_queues: Annotated[bool, Default(value=False)]
    """Whether producers use the tenant as the message group for events that have no group, so that a standard queue
    shares consumers fairly among tenants. This doesn't order events. It also applies to `load_from`, unless several
    tenants share a bucket. On a standard SNS topic, it applies to all of the app's publishers, so the other subscribers
    get that group too. It doesn't apply to events from an event bus."""

    alarms: Annotated[bool, Default(value=True)]
    """Whether to create alarms. Pass False if you monitor the pipeline another way; it still emits metrics."""
    event_source_options: Mapping[str, Any] | None
    """Additional arguments for ``aws_lambda.EventSourceMapping``, such as ``enabled`` or ``metrics_config``."""


class PipelineProps(ConsumerProps, EventProps, total=False):
    """The options of `ClaimCheckPipeline`."""


def accepted_versions(props: EventProps) -> Mapping[str, Collection[int]] | None:
    """Return ``event_types`` with the accepted versions of each type, even if it was passed as a list."""
    event_types = props.get("event_types")
    return event_types if event_types is None or isinstance(event_types, Mapping) else dict.fromkeys(event_types, (1,))


def check_props(
    mistakes: Mistakes,
    props: PipelineProps,
    queue: PipelineQueue,
    name: str,
    handler: str | None,
    *,
    isolate_tenants: bool,
) -> None:
    """Report the options that are malformed, have no effect, or contradict each other."""
    mistakes.require_name("consumer_name", name, "pass consumer_name; it defaults to the construct ID")
    _check_accepted(mistakes, props)
    check_event_source_options(mistakes, props.get("event_source_options") or {})
    of_function = ("handler_package", "handler_environment", "requirements_lock", "function_options")
    if handler is None and any(map(props.get, of_function)):
        fix = "pass handler, or configure your own function and pass that to add_consumer()"
        mistakes.add("handler", None, "is required when you pass arguments that configure its function", fix)
    foreign = props.get("foreign")
    if isolate_tenants and foreign and not foreign.keys_name_tenants and props["payload_access"] != "none":
        limit = "requires the tenant in every payload key, so each foreign prefix must contain {tenant}"
        fix = "leave it out, or create a separate pipeline for messages from other producers"
        mistakes.add("isolate_tenants", isolate_tenants, limit, fix)
    if (inline_limit := known_bytes(props.get("inline_limit")) or 0) > queue.max_message_bytes:
        limit = f"must be at most the queue's MaximumMessageSize, {queue.max_message_bytes} bytes"
        fix = f"leave it out to use the default of {DEFAULT_INLINE_LIMIT_BYTES // KIB} KiB"
        mistakes.add("inline_limit", f"{inline_limit} bytes", limit, fix)
    if props["fair_queues"] and queue.queue.fifo:
        mistakes.add("fair_queues", props["fair_queues"], "is for standard queues only", "leave it out")
    for argument in ("alarm_topic", "max_age"):
        if props.get(argument) is not None and not props["alarms"]:
            mistakes.add(argument, "given", "has no effect with alarms=False", "leave it out")
    if props.get("store") is not None and props.get("inbox") is not None:
        fix = "pass only one of them. Keep the one that is deployed, or the consumer forgets its completed events"
        mistakes.add("inbox", "given", "cannot be combined with store", fix)
    if props.get("bucket") is not None:
        unused_logs = None if archive_days(props) else props.get("access_logs_bucket")
        mistakes.refuse_unused("bucket", {"access_logs_bucket": unused_logs, "bucket_name": props.get("bucket_name")})


def _check_accepted(mistakes: Mistakes, props: EventProps) -> None:
    event_types = accepted_versions(props)
    check_names(mistakes, "event_types", props.get("event_types"))
    check_names(mistakes, "tenants", props.get("tenants"))
    for name, versions in (event_types or {}).items():
        if min(versions, default=0) < 1:
            limit = "must list at least one version, and versions start at 1"
            fix = "list the versions that the handler understands"
            mistakes.add("event_types", f"{name}: {sorted(versions)}", limit, fix)
    content_types = props.get("content_types")
    if content_types is not None and not (content_types and all(map(_CONTENT_TYPE.fullmatch, content_types))):
        limit = "must be a collection of lowercase type/subtype or type/* values, without parameters"
        fix = "use values such as application/pdf or image/*, or leave it out to accept all"
        mistakes.add("content_types", repr(content_types), limit, fix)
    check_foreign(mistakes, props.get("foreign"), event_types, props.get("tenants"))
