"""Publishes an inline payload and an S3 payload for each tenant, event type, and version in its environment."""

import itertools
import os

from claim_check import Event, Producer, PublishError

PRODUCER = Producer.from_environment()
GROUP = "orders" if os.environ["CLAIM_CHECK_QUEUE_URL"].endswith(".fifo") else None


def publish(request, _context):
    kinds = itertools.product(
        *(os.environ[name].split() for name in ("TENANTS", "EVENT_TYPES", "VERSIONS")), ("inline", "S3")
    )
    results = []
    for tenant, event_type, version, place in kinds:
        name = f"{request['round']}/{tenant}/{event_type}/{version}/{place}"
        event = Event.json(
            name,
            event_type=event_type,
            event_version=int(version),
            tenant_id=tenant,
            message_id=name.replace("/", "-"),
            group_id=GROUP,
            sensitive=place == "S3",
        )
        error = None
        try:
            PRODUCER.publish(event)
        except PublishError as denial:
            error = str(denial)
        results.append({"name": name, "tenant": tenant, "event_type": event_type, "error": error})
    return results
