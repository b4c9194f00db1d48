"""Builds a producer from its settings and AWS clients."""

import os
from typing import Final

from claim_check.aws.powertools import default_runtime
from claim_check.aws.regions import region_of
from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import Clients, shared
from claim_check.aws.sqs import queue_at
from claim_check.messages.delivery import MessageSender
from claim_check.payloads.writer import PayloadWriter
from claim_check.publish.producer import Producer
from claim_check.runtime import Retry, Runtime
from claim_check.settings import ProducerSettings
from claim_check.telemetry.gathered_metrics import GatheredMetrics
lazy from claim_check.aws.stacks import producer_variables
lazy from claim_check.aws.topics import Destinations

WITHIN_A_REQUEST: Final = Retry(attempts=3, budget=5)
"""A short retry policy, because an HTTP API times out after 30 seconds and its clients retry anyway."""


def producer(
    settings: ProducerSettings,
    *,
    clients: Clients | None = None,
    runtime: Runtime | None = None,
    retry: Retry = Retry(),
) -> Producer:
    """Create a producer. It flushes its own metrics, unless you pass a ``runtime``, in which case you flush them.

    Args:
        settings: The producer's settings.
        clients: The AWS clients to use. Default: the clients that the process shares.
        runtime: The clock and telemetry to use. Default: the real clock and Powertools.
        retry: The policy for retrying outages and rejected messages.
    """
    clients = clients or shared()
    flushes = runtime is None
    runtime = runtime or Runtime(telemetry=GatheredMetrics(default_runtime(settings, "producer").telemetry))
    writer = PayloadWriter(
        S3ObjectStore(clients.s3),
        bucket=settings.bucket,
        before_send_seconds=settings.before_send_seconds,
        runtime=runtime,
        multipart_threshold=settings.multipart_threshold_bytes,
        compression=settings.compression,
    )
    return Producer(
        settings, writer, sender(clients, settings.queue_url), runtime=runtime, retry=retry, flushes=flushes
    )


def sender(clients: Clients, *destinations: str) -> MessageSender:
    regions = {region_of(destination) for destination in destinations}
    if len(regions) != 1 or any(destination.startswith("arn:") for destination in destinations):
        return Destinations(clients)
    return queue_at(clients, destinations[0])


def stack_settings(
    stack: str, pipeline: str | None = None, clients: Clients | None = None, *, topic: str | None = None
) -> ProducerSettings:
    """Read a producer's settings from the stack output that `ClaimCheckPipeline` creates."""
    variables = producer_variables(clients or shared(), stack, pipeline, topic)
    tuning = ProducerSettings.variable("multipart_threshold_bytes")
    own = {tuning: os.environ[tuning]} if tuning in os.environ else {}
    return ProducerSettings.from_environment({**variables, **own})
