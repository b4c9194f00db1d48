"""What the code assumes about the events that S3 and EventBridge send, and about EventBridge's rules."""

import json

from claim_check.ingest.events import OtherEvent
from claim_check.ingest.ledger import newer
from claim_check.ingest.notifications import TEST_EVENT, parse
from claim_check.messages.event import DOMAIN_INTEGER_MAX
from claim_check.spec.limits import S3_MAX_OBJECT_BYTES
from claim_check_ops.discovery.inventory import DeploymentNotFound
from claim_check_ops.operations.verify.subscriptions import subscriptions_in
from claim_check_ops.shell.aws import client, get_queue
from tests.aws.deployed_app import unique
from tests.aws.names import AWKWARD, OBSERVED_PREFIX, OBSERVED_SOURCE
from tests.aws.runner import Mismatch, expect, needs_aws


@needs_aws
def eventbridge_leaves_object_keys_unencoded(app):
    name = unique()
    _put(app, f"{name}{AWKWARD}")
    (event,) = _object_events(app, name, count=1)
    expect("key", event.key.text, f"{OBSERVED_PREFIX}{name}{AWKWARD}")


@needs_aws
def eventbridge_names_an_objects_version_id(app):
    name = unique()
    version = _put(app, name)
    (event,) = _object_events(app, name, count=1)
    expect("action and version", (event.action, event.version_id), ("put", version))


@needs_aws
def eventbridge_tells_a_delete_marker_from_a_deleted_version(app):
    name = unique()
    version = _put(app, name)
    marker = _delete(app, name)
    _delete(app, name, VersionId=version)
    found = {(event.action, event.version_id) for event in _object_events(app, name, count=3)}
    expect("actions and versions", found, {("put", version), ("delete", marker), ("look", version)})


@needs_aws
def eventbridge_sequencers_order_the_changes_to_a_key(app):
    name = unique()
    versions = [_put(app, name), _put(app, name), _delete(app, name)]
    sequencers = {event.version_id: event.sequencer for event in _object_events(app, name, count=3)}
    first, second, third = in_order = [sequencers.get(version) for version in versions]
    if None in in_order or not (newer(second, first) and newer(third, second)):
        raise Mismatch(f"the sequencers don't ascend: {in_order}")


@needs_aws
def the_s3_test_event_has_the_body_that_an_ingest_ignores(app):
    body = app.wait("the test event", lambda: next((body for body in app.observe() if TEST_EVENT in body), None))
    expect("parsed events", parse(body), [OtherEvent(TEST_EVENT, known=True)])


@needs_aws
def eventbridge_passes_a_details_numbers_and_text_unchanged(app):
    name = unique()
    text = f'{AWKWARD} "1.10" \\ <&> \n \u2028 \U0001f600'
    detail = {"name": name, "numbers": [0, -1, S3_MAX_OBJECT_BYTES, DOMAIN_INTEGER_MAX], "text": text}
    entry = {"EventBusName": app.outputs["Bus"], "Source": OBSERVED_SOURCE, "DetailType": "Tested"}
    client("events").put_events(Entries=[entry | {"Detail": json.dumps(detail, ensure_ascii=False)}])
    body = app.wait("the event", lambda: next((body for body in app.observe() if name in body), None))
    expect("detail", json.loads(body, parse_float=str), detail)  # or 1.0 would equal 1


@needs_aws
def a_rules_physical_id_ends_with_its_name(app):
    (rule,) = (one for one in subscriptions_in(app.name) if one.resource_type == "AWS::Events::Rule")
    try:
        target = rule.read().endpoint
    except DeploymentNotFound as error:
        raise Mismatch(f"no rule has the name in {rule.physical_id}") from error
    expect("the rule's target", target, get_queue(client("sqs"), app.consumer().queue_url).arn)


def _put(app, name):
    return client("s3").put_object(Bucket=app.outputs["Drops"], Key=f"{OBSERVED_PREFIX}{name}", Body=b"x")["VersionId"]


def _delete(app, name, **version):
    return client("s3").delete_object(Bucket=app.outputs["Drops"], Key=f"{OBSERVED_PREFIX}{name}", **version)[
        "VersionId"
    ]


def _object_events(app, name, *, count):
    """Wait for the events about an object, and return them as the library parses them, without repeated deliveries."""

    def arrived():
        events = [event for body in app.observe() if name in body for event in parse(body)]
        distinct = {(event.kind, event.version_id, event.sequencer): event for event in events}
        return list(distinct.values()) if len(distinct) >= count else None

    return app.wait(f"event number {count}", arrived)
