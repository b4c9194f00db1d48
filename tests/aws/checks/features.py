"""The other ways in which an event or a file reaches a handler."""

from http import HTTPStatus

from claim_check.spec.limits import DEFAULT_INLINE_LIMIT_BYTES
from claim_check_ops.shell.aws import client
from tests.aws.checks.uploads import CONTENT, granted_upload
from tests.aws.deployed_app import sha256, unique
from tests.aws.names import AWKWARD, DROPPED_PREFIX
from tests.aws.runner import expect

_LARGE = "x" * DEFAULT_INLINE_LIMIT_BYTES


def a_topic_delivers_an_event(app):
    tenant = unique()
    app.expect_effects(tenant, [app.produce("TopicProducer", tenant, _LARGE)])


def a_bus_delivers_an_event(app):
    tenant = unique()
    app.expect_effects(tenant, [app.produce("BusProducer", tenant, AWKWARD)])


def the_dynamodb_outbox_relays_an_event(app):
    tenant = unique()
    app.invoke("Stager", {"event_type": "Tested", "tenant_id": tenant, "message_id": tenant, "text": _LARGE})
    app.expect_effects(tenant, [sha256(_LARGE)])


def load_from_loads_a_dropped_file(app):
    key = f"{DROPPED_PREFIX}{unique()}{AWKWARD}"
    client("s3").put_object(Bucket=app.outputs["Drops"], Key=key, Body=CONTENT)
    app.expect_effects(key, [sha256(CONTENT)])


def an_ingest_follows_s3_notifications(app):
    _put_and_delete(app, app.outputs["NotifiedBucket"])


def an_ingest_follows_eventbridge(app):
    _put_and_delete(app, app.outputs["BridgedBucket"])


def a_direct_upload_reaches_the_handler(app):
    api, declared, upload = granted_upload(app)
    expect("status of the upload", api.put(upload, CONTENT), HTTPStatus.OK)
    app.eventually("the confirmation", lambda: expect("status", api.call("/events", declared)[0], HTTPStatus.OK))
    app.expect_effects(declared["tenantId"], [sha256(CONTENT)])


def _put_and_delete(app, bucket):
    key = f"{unique()}{AWKWARD}"
    client("s3").put_object(Bucket=bucket, Key=key, Body=CONTENT)
    app.expect_effects(key, [sha256(CONTENT)])
    client("s3").delete_object(Bucket=bucket, Key=key)
    app.expect_effects(key, [sha256(CONTENT), "deleted"])
