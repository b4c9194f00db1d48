"""Waits for each route to work. A new rule or subscription can drop events, so these checks keep sending new ones.

The later checks send each event once, so they notice if one is lost.
"""

import json
import time

from claim_check_ops.shell.aws import client
from tests.aws.deployed_app import unique
from tests.aws.names import DROPPED_PREFIX, OBSERVED_PREFIX, OBSERVED_SOURCE

_RESEND_SECONDS = 20


def the_topic_starts_to_deliver(app):
    _until_handled(app, lambda name: app.produce("TopicProducer", name, "probe"))


def the_bus_starts_to_deliver(app):
    _until_handled(app, lambda name: app.produce("BusProducer", name, "probe"))


def the_outbox_stream_starts_to_deliver(app):
    """Look in the stream relay's log, because the sweep would deliver the events even without a stream."""

    def stage(name):
        app.invoke("Stager", {"event_type": "Tested", "tenant_id": name, "message_id": name, "text": "probe"})

    def was_relayed(name):
        return any(line.get("message") == "published" and line.get("tenantId") == name for _, line in app.log("Relay"))

    _until_one_arrives(app, stage, was_relayed, prefix="")


def load_from_starts_to_deliver(app):
    _until_handled(app, _uploader(app, "Drops"), prefix=DROPPED_PREFIX)


def s3_notifications_start_to_deliver(app):
    _until_handled(app, _uploader(app, "NotifiedBucket"))


def s3_events_through_eventbridge_start_to_deliver(app):
    _until_handled(app, _uploader(app, "BridgedBucket"))


def the_rules_for_observing_events_start_to_deliver(app):
    def put_event(name):
        entry = {"EventBusName": app.outputs["Bus"], "Source": OBSERVED_SOURCE, "DetailType": "Probe"}
        client("events").put_events(Entries=[entry | {"Detail": json.dumps({"name": name})}])

    def was_observed(name):
        return any(name in body for body in app.observe())

    _until_one_arrives(app, put_event, was_observed, prefix="")
    _until_one_arrives(app, _uploader(app, "Drops"), was_observed, prefix=OBSERVED_PREFIX)


def _uploader(app, bucket):
    return lambda key: client("s3").put_object(Bucket=app.outputs[bucket], Key=key, Body=b"probe")


def _until_handled(app, send, prefix=""):
    _until_one_arrives(app, send, app.effects, prefix=prefix)


def _until_one_arrives(app, send, has_arrived, *, prefix):
    sent = []
    due = 0

    def probe():
        nonlocal due
        if any(map(has_arrived, sent[-3:])):
            return True
        if time.monotonic() >= due:
            sent.append(f"{prefix}{unique()}")
            send(sent[-1])
            due = time.monotonic() + _RESEND_SECONDS
        return False

    app.wait("an event to arrive", probe)
