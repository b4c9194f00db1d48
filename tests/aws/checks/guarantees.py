"""The README's guarantees, with the deployed roles and bucket policies."""

import json
import time
from collections import defaultdict
from dataclasses import replace

from claim_check.spec.limits import (
    DEFAULT_INLINE_LIMIT_BYTES,
    DEFAULT_MULTIPART_THRESHOLD_BYTES,
    DEFAULT_PAYLOAD_DAYS,
    MIB,
)
from claim_check.spec.object_keys import PAYLOAD_PREFIX, tenant_prefix
from claim_check_ops.operations.dlq.announcement import Stopped
from claim_check_ops.operations.dlq.pace import Limit
from claim_check_ops.operations.dlq.planner import RedrivePlanner
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.dlq.redrive import Confirmed, ConfirmedPlanner
from claim_check_ops.operations.dlq.sending import WINDOW, Redrive, RedriveOptions
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.shell.aws import client, get_queue, listed
from tests.aws.checks.claims import CLAIMED, publish_claim_to, publish_false_claim
from tests.aws.deployed_app import sha256, unique
from tests.aws.runner import Undecided, expect, needs_aws

_BATCH_TRIES = 5
_REDELIVERY_SECONDS = 60
"""How long a message may take to show in the consumer's log after it becomes visible again."""


def a_producer_function_sends_an_inline_payload(app):
    tenant = unique()
    app.expect_effects(tenant, [app.produce("QueueProducer", tenant, "small")])
    expect("parts of each object", _parts_of_payloads(app, tenant), [])


def a_producer_function_stores_a_payload_in_a_single_request(app):
    tenant = unique()
    app.expect_effects(tenant, [app.produce("QueueProducer", tenant, "x" * DEFAULT_INLINE_LIMIT_BYTES)])
    expect("parts of each object", _parts_of_payloads(app, tenant), [None])


def a_large_payload_is_stored_in_parts(app):
    tenant = unique()
    size = DEFAULT_MULTIPART_THRESHOLD_BYTES + 1
    app.invoke("StandardPublisher", {"events": [_event(tenant, "x") | {"times": size}]})
    app.expect_effects(tenant, [sha256(b"x" * size)])
    expect("parts of each object", _parts_of_payloads(app, tenant), [5])


def a_duplicate_has_no_second_effect(app):
    tenant = unique()
    digest = app.produce("QueueProducer", tenant, "once")
    app.expect_effects(tenant, [digest])
    attempts = app.settled_row(tenant).attempts  # a retry of the first message isn't the duplicate
    app.produce("QueueProducer", tenant, "once")
    app.wait("the duplicate to be received", lambda: len(_invocations_with(app, {tenant})) > attempts)
    expect("effects", app.effects(tenant), [digest])


def a_wrong_checksum_leads_to_no_write(app):
    tenant, row = publish_false_claim(app, stored=True)
    expect("outcome", (row.state, row.last_code), ("DEAD_LETTERED", "ChecksumMismatch"))
    expect("effects", app.effects(tenant), [])


def a_payload_in_glacier_instant_retrieval_is_read_without_a_restore(app):
    tenant, _ = publish_claim_to(app, CLAIMED, StorageClass="GLACIER_IR")
    app.expect_effects(tenant, [sha256(CLAIMED)])


def only_the_failed_message_of_a_batch_is_retried(app):
    for _ in range(_BATCH_TRIES):
        if _retried_from_a_shared_batch(app):
            return
    raise Undecided(f"In {_BATCH_TRIES} tries, Lambda never put the failing message in a batch with another.")


def with_the_flag_each_message_has_the_process_to_itself(app):
    tenants = [unique() for _ in range(10)]
    app.invoke("OneMessagePublisher", {"events": [_event(tenant, tenant, "NeedsTheProcess") for tenant in tenants]})
    for tenant in tenants:
        app.expect_effects(tenant, [sha256(tenant)])


def with_the_flag_a_failed_message_is_retried(app):
    tenant = unique()
    app.invoke("OneMessagePublisher", {"events": [_event(tenant, "text", "FailsOnce")]})
    app.expect_effects(tenant, [sha256("text")])


def a_fifo_group_keeps_its_order_after_a_failure(app):
    tenant = unique()
    texts = ["first", "second", "third", "fourth", "fifth"]
    events = [_event(tenant, text) | {"message_id": text, "group_id": "group"} for text in texts]
    events[1]["event_type"] = "FailsOnce"
    app.invoke("FifoPublisher", {"events": events})
    app.expect_effects(tenant, [sha256(text) for text in texts])


def a_dead_letter_is_redriven(app):
    """Use the FIFO pipeline, whose dead-letter queue no concurrent check fills."""
    tenant = unique()
    app.invoke("FifoPublisher", {"events": [_event(tenant, "text", "FailsUntilRedriven") | {"group_id": "group"}]})
    row = app.settled_row(tenant, pipeline="Fifo")
    expect("outcome", (row.state, row.last_code), ("DEAD_LETTERED", "NotRedriven"))
    expect("effects before the redrive", app.effects(tenant), [])
    selection = ["--function", app.outputs["FifoConsumer"], "--id", tenant]

    def redrive():  # the inbox can record the outcome before the message shows in the dead-letter queue
        done = app.command("dlq", "redrive", *selection, "--canary-timeout", f"{app.patience}s", "--go")
        last_lines = (done.stdout + done.stderr).splitlines()[-3:]  # the report can't redact half of an account ID
        expect(f"exit code after {last_lines}", done.returncode, 0)

    app.eventually("the redrive", redrive)
    app.expect_effects(tenant, [sha256("text")])


def a_previewed_redrive_accounts_for_each_message(app):
    """Redrive as the console does, from more dead letters than it reads at once, in whatever order SQS returns them."""
    settings = app.consumer("OneMessage")  # no other check uses its dead-letter queue

    def dead_letter(count):
        tenants = [unique() for _ in range(count)]
        events = [_event(tenant, "text", "FailsUntilRedriven") for tenant in tenants]
        keys = app.invoke("OneMessagePublisher", {"events": events})
        for tenant in tenants:
            expect("state", app.settled_row(tenant, pipeline="OneMessage").state, "DEAD_LETTERED")
        return tenants, keys

    sendable, _ = dead_letter(5)
    for _ in range(WINDOW // 10 + 1):
        others = [{"Id": str(number), "MessageBody": "of another cause"} for number in range(10)]
        client("sqs").send_message_batch(QueueUrl=settings.dlq_url, Entries=others)
    lost, keys = dead_letter(3)
    for key in keys:
        client("s3").delete_object(Bucket=settings.bucket, Key=key)

    dlq = DeadLetterQueue.of(settings)

    def take_preview():
        selected = dlq.sample(keep=lambda message: message.reason == "NotRedriven").messages
        expect("previewed events", {message.event_id for message in selected}, {*sendable, *lost})
        return Confirmed.of(RedrivePlanner(dlq).plan(selected))

    def heartbeat(_report):
        if app.stopping.is_set():
            raise Stopped("interrupted")

    preview = app.eventually("the preview", take_preview)
    options = RedriveOptions(selection=Selection(), limit=Limit(rate=10), canary_seconds=app.patience)
    planner = ConfirmedPlanner(dlq, preview)
    report = Redrive(dlq, planner, preview.narrowed(options), run=unique(), heartbeat=heartbeat).run()
    expect("why it stopped, and what it missed", (report.stopped, set(report.unhandled)), (None, set()))
    stayed = {(one.message.event_id, one.code) for one in report.stayed}
    expect("messages that stay", stayed, {(tenant, "MissingPayload") for tenant in lost})
    for tenant in sendable:
        app.expect_effects(tenant, [sha256("text")])


@needs_aws  # the emulator's CloudFormation ignores lifecycle rules
def the_lifecycle_rule_keeps_payloads_for_39_days(app):
    rules = client("s3").get_bucket_lifecycle_configuration(Bucket=app.consumer("OneMessage").bucket)["Rules"]
    expect("days", [rule["Expiration"]["Days"] for rule in rules if _expires_payloads(rule)], [DEFAULT_PAYLOAD_DAYS])
    moves = [(rule["Filter"], rule["Transitions"]) for rule in rules if "Transitions" in rule]
    large = {"And": {"Prefix": PAYLOAD_PREFIX, "ObjectSizeGreaterThan": 2 * MIB}}
    expect("transitions", moves, [(large, [{"Days": 6, "StorageClass": "GLACIER_IR"}])])


@needs_aws  # the emulator doesn't turn logs into metrics
def a_wrong_checksum_fires_its_alarm(app):
    """`a_wrong_checksum_leads_to_no_write` provides the cause."""
    _wait_for_alarm(app, "ChecksumAlarm")


@needs_aws  # the emulator doesn't turn logs into metrics
def new_dead_letters_fire_their_alarm(app):
    """`a_previewed_redrive_accounts_for_each_message` provides the cause."""
    _wait_for_alarm(app, "DeadLettersAlarm")


def _wait_for_alarm(app, output):
    """Read an alarm's history, which also shows an alarm that has recovered."""

    def has_fired():
        request = {"AlarmName": app.outputs[output], "HistoryItemType": "StateUpdate"}
        history = listed(client("cloudwatch"), "describe_alarm_history", "AlarmHistoryItems", **request)
        return any(json.loads(item["HistoryData"])["newState"]["stateValue"] == "ALARM" for item in history)

    app.wait("the alarm to fire", has_fired, only_on_aws=True)


def _event(tenant, text, event_type="Tested"):
    return {"event_type": event_type, "tenant_id": tenant, "message_id": tenant, "text": text}


def _expires_payloads(rule):
    """Return whether a lifecycle rule expires any untagged payload. If several rules do, the shortest wins."""
    conditions = rule.get("Filter", rule)
    conditions = conditions.get("And", conditions)
    prefix = conditions.get("Prefix", "")
    overlaps = PAYLOAD_PREFIX.startswith(prefix) or prefix.startswith(PAYLOAD_PREFIX)
    needs_tag = conditions.get("Tag") or conditions.get("Tags")
    return rule["Status"] == "Enabled" and "Days" in rule.get("Expiration", {}) and overlaps and not needs_tag


def _parts_of_payloads(app, tenant):
    """Return how many parts each of a tenant's objects has, or None for one that wasn't a multipart upload."""
    objects = listed(
        client("s3"), "list_objects_v2", "Contents", Bucket=app.consumer().bucket, Prefix=tenant_prefix(tenant)
    )
    suffixes = [stored["ETag"].strip('"').partition("-")[2] for stored in objects]
    return [int(suffix) if suffix else None for suffix in suffixes]


def _retried_from_a_shared_batch(app):
    """Send a batch with one failing message. Return whether Lambda delivered that message together with another."""
    failing, *others = tenants = [unique() for _ in range(10)]
    events = [_event(tenant, "text") for tenant in others]
    events.insert(5, _event(failing, "text", "FailsOnce"))  # a poller often takes the first message alone
    app.invoke("StandardPublisher", {"events": events})
    for tenant in tenants:
        app.expect_effects(tenant, [sha256("text")])

    def both_attempts():
        batches = [batch for batch in _invocations_with(app, set(tenants)) if failing in batch]
        return batches if len(batches) > 1 else None

    companions = app.wait("both attempts in the log", both_attempts)[0] - {failing}
    if companions:
        _expect_no_redelivery(app, companions)
    return bool(companions)


def _expect_no_redelivery(app, tenants):
    """Wait out the visibility timeout, which hides a message that was wrongly reported as failed."""
    sqs = client("sqs")
    url = app.consumer().queue_url
    attributes = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["VisibilityTimeout"])["Attributes"]
    seconds = int(attributes["VisibilityTimeout"]) + _REDELIVERY_SECONDS
    ends_at = time.monotonic() + seconds

    def none_can_return():
        is_empty = app.account.is_emulator and not get_queue(sqs, url).total  # on AWS, the count is approximate
        return is_empty or time.monotonic() >= ends_at

    replace(app, patience=seconds + app.patience).wait("the visibility timeout", none_can_return)
    log = app.wait("the log", lambda: app.log("StandardConsumer"))
    lines = [line for _, line in log if line.get("tenantId") in tenants]
    committed = {line["sqsMessageId"]: line["receiveCount"] for line in lines if line["message"] == "committed"}
    received = {line["sqsMessageId"]: line["receiveCount"] for line in lines if line["message"] == "received"}
    later_receipts = [received[message_id] - count for message_id, count in committed.items()]
    expect("receipts of each successful message after its commit", later_receipts, [0] * len(tenants))


def _invocations_with(app, tenants):
    """Return which of the tenants each finished invocation of the standard consumer received, oldest first."""
    received = defaultdict(set)
    invocations = []
    for stream, line in app.log("StandardConsumer"):
        if line.get("message") == "received" and line.get("tenantId") in tenants:
            received[stream].add(line["tenantId"])
        elif "_aws" in line and stream in received:  # an invocation prints its metrics last
            invocations.append(received.pop(stream))
    return invocations
