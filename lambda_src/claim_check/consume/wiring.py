"""Builds a consumer, and the store of its inbox, from their settings and AWS clients."""

import sys
from collections.abc import Callable
from functools import partial

from claim_check.aws.powertools import consumer_runtime
from claim_check.aws.regions import region_of
from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import Clients, shared
from claim_check.aws.sqs import queue_at
from claim_check.consume.brief_failures import FailureCounter
from claim_check.consume.consumer import Consumer
from claim_check.consume.dead_lettering import DeadLetterSender
from claim_check.consume.outcomes import MessageProcessor
from claim_check.consume.processor import Processor
from claim_check.handler.loading import load
from claim_check.handler.signatures import Handler
from claim_check.inbox import Inbox
from claim_check.inbox_stores import inbox_table
from claim_check.messages.delivery import QueueLimits
from claim_check.messages.envelope import Envelope
from claim_check.payloads.ranges import ReadAhead
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings
from claim_check.sharing.permits import read_ahead_bytes
lazy from claim_check.aws.queue_limits import read_limits
lazy from claim_check.aws.tenants import tenant_objects
lazy from claim_check.drops.processor import DropProcessor
lazy from claim_check.drops.repeated_uploads import RepeatedUploads
lazy from claim_check.inbox.repairs import InboxRepairs
lazy from claim_check.sql.annotated_handlers import load_driver_for


def consumer(
    settings: ConsumerSettings,
    *,
    handler: Handler | None = None,
    clients: Clients | None = None,
    runtime: Runtime | None = None,
) -> Consumer:
    """Create a consumer. ``handler`` defaults to the function that the settings name."""
    clients = clients or shared()
    runtime = consumer_runtime(runtime, settings, settings.consumer)
    read_ahead = ReadAhead(read_ahead_bytes(settings))
    queue = queue_at(clients, settings.queue_url)
    own = S3ObjectStore(clients.s3, read_ahead=read_ahead)
    objects_of: Callable[[str], S3ObjectStore] = own.of_tenant
    if settings.payload_role:
        objects_of = tenant_objects(
            clients,
            role=settings.payload_role,
            bucket=settings.bucket,
            read_ahead=read_ahead,
            foreign=settings.foreign,
            load_from=settings.load_from,
        )
    dead_lettering = (
        DeadLetterSender(queue_at(clients, settings.dlq_url), settings.dlq_url) if settings.dlq_url else None
    )
    table = inbox_table(settings.inbox_table, clients, runtime)
    inbox = Inbox(
        table,
        consumer=settings.consumer,
        ttl_seconds=settings.inbox_ttl_seconds,
        has_dlq=dead_lettering is not None,
        keep_messages=settings.keep_messages,
        runtime=runtime,
    )
    handler = handler or load(settings.handler or "")
    if "claim_check.sql" in sys.modules:  # otherwise, no handler can have its annotation
        load_driver_for(handler, settings.event_types)
    decode = settings.foreign.decode if settings.foreign else None
    processor: MessageProcessor[Envelope] = Processor(
        handler,
        settings,
        inbox=inbox,
        objects=objects_of,
        dead_lettering=dead_lettering,
        runtime=runtime,
        decoder=load(decode, kind="foreign decode") if decode else None,
        read_limits=partial(_queue_limits, clients, settings.queue_url, runtime),
    )
    if settings.load_from:
        repairs = InboxRepairs(table, consumer=settings.consumer, ttl_seconds=inbox.ttl_seconds, runtime=runtime)
        uploads = RepeatedUploads(settings, inbox=repairs, reader=table, objects=objects_of, runtime=runtime)
        processor = DropProcessor(processor, runtime.telemetry, uploads)
    return Consumer(
        FailureCounter(processor, runtime),
        queue,
        queue_url=settings.queue_url,
        concurrency=settings.concurrency,
        visibility_seconds=settings.visibility_seconds,
        runtime=runtime,
    )


def _queue_limits(clients: Clients, url: str, runtime: Runtime) -> QueueLimits | None:
    return read_limits(clients.client("sqs", region_of(url)), url, runtime.telemetry, to_check="a handler's delay")
