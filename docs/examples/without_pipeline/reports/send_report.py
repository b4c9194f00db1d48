"""Publishes a report."""

import os

from claim_check import Event, Producer

producer = Producer.for_queue(os.environ["QUEUE_URL"], bucket=os.environ["BUCKET"], compression="gzip")


def handler(request: dict[str, str], _: object) -> None:
    producer.publish(Event("Report", tenant_id="acme", message_id=request["id"], payload=request["text"].encode()))
