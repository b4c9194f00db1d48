"""Builds a producer on a test's own writer and queue."""

from typing import Any

from claim_check.payloads.writer import PayloadWriter
from claim_check.publish.producer import Producer
from claim_check.settings import ProducerSettings


def make_producer(writer: PayloadWriter, queue: Any, **options: Any) -> Producer:
    """Create a producer. ``options`` are its keyword arguments, or fields of `ProducerSettings`."""
    arguments = {name: options.pop(name) for name in ("runtime", "parallel", "flushes") if name in options}
    settings = ProducerSettings(bucket=writer.bucket, before_send_seconds=1, **options)  # only a writer reads these two
    return Producer(settings, writer, queue, **arguments)
