"""Each version of a dropped file becomes one event that reads that version, and other notifications are ignored."""

import gzip
import json

import pytest
from botocore.exceptions import ClientError

from claim_check import ForeignMessages, PermanentError, Router
from claim_check.aws.s3 import _put_error
from claim_check.errors import InvalidSetting, PublishError
from claim_check.settings import ConsumerSettings, DropLocation
from tests.support.drop_world import DROPS, FILES, LOCATIONS, DropWorld, keep_file, notification, through_event_bridge
from tests.support.foreign_world import notification as through_sns
from tests.support.harness import BUCKET, TTL_SECONDS
from tests.support.replacements import CORRECTED, ReplacementWorld, csv_file

KEY = "acme/orders.csv"
CONTENT = b"id\n1\n"
TEST_EVENT = json.dumps({"Service": "Amazon S3", "Event": "s3:TestEvent", "Bucket": DROPS})
LINES = [b"%d\n" % number for number in range(250)]


@pytest.fixture
def world():
    return DropWorld()


def only_row(world):
    (row,) = world.table.rows.values()
    return row


@pytest.mark.parametrize("versioned", [False, True])
@pytest.mark.parametrize("key", ["acme/a b+c%20é/ü.csv", f"acme/{'é' * 509}a"], ids=["encoded", "1024 bytes"])
def test_every_notification_format_for_a_file_gives_the_same_event(world, key, versioned):
    world.objects.versioned = versioned
    record = world.drop(key)
    world.receive(notification(record))
    others = [notification(record), through_event_bridge(record, key), through_sns(notification(record))]
    world.receive(*others, only_row(world).kept_message.rebuilt_body)
    assert (world.loaded(), world.reasons(), world.telemetry.counts["Duplicate"]) == ([(key, CONTENT)], [], 4)
    assert "acme/" not in str(world.telemetry.lines)


def test_file_event_ids_match_those_in_existing_inbox_rows(world):
    world.receive(notification(world.drop(KEY)))
    world.objects.versioned = True
    world.receive(notification(world.drop(KEY)))
    assert [(row.message_id, row.fingerprint) for row in world.table.rows.values()] == [
        ("file-02d43597d24c91b900d9f71fd845ea37", "pinned"),
        ("file-b6d5e0253f59a77ebf20054f7c673aa0", "pinned"),
    ]


def test_a_repeated_notification_is_still_a_duplicate_after_the_event_type_setting_changes(world):
    body = notification(world.drop(KEY))
    world.receive(body)
    world.receive(body, load_from=(DropLocation(bucket=DROPS, tenant_id="acme", event_type="Renamed"),))
    assert (len(world.loaded()), world.reasons()) == (1, [])


def test_a_rerun_reads_the_same_version_again(world):
    world.objects.versioned = True
    world.receive(notification(world.drop(KEY)))
    world.drop(KEY, b"newer")
    row = only_row(world)
    world.inbox().rerun(row)
    world.receive(row.kept_message.rebuilt_body)
    assert world.loaded() == [(KEY, CONTENT)] * 2


def test_a_router_gets_the_tenant_and_type_of_each_location(world):
    seen = []
    router = Router()
    router.on("FileDropped", "Orders")(lambda one, _: seen.append((one.tenant_id, one.event_type, one.content_type)))
    bodies = [notification(world.drop(key)) for key in ("acme/a.pdf", "globex/b.csv")]
    world.receive(*bodies, handler=router, event_types={"Orders": (1,)}, tenants=("acme", "globex"))
    assert seen == [("acme", "FileDropped", "application/pdf"), ("globex", "Orders", "text/csv")]


@pytest.mark.parametrize("key, content", [("acme/empty", b""), ("acme/a.csv.gz", gzip.compress(CONTENT, mtime=0))])
def test_the_handler_receives_the_files_exact_bytes(world, key, content):
    world.receive(notification(world.drop(key, content)))
    assert world.loaded() == [(key, content)]


def test_the_media_type_comes_from_the_extension_and_the_charset_from_the_object(world):
    texts = []
    latin = world.drop(KEY, b"caf\xe9", content_type="application/vnd.ms-excel; charset=windows-1252")
    bodies = [notification(latin), notification(world.drop("acme/a.pdf"))]
    world.receive(*bodies, handler=lambda message, _: texts.append(message.text()), content_types=("text/csv",))
    assert (texts, world.reasons()) == (["café"], ["UnsupportedContentType"])


def test_s3_test_events_folders_and_deletes_are_acknowledged_and_ignored(world):
    folder = world.drop("acme/2026/", b"")
    removal = world.drop(KEY) | {"eventName": "ObjectRemoved:Delete"}
    world.receive(TEST_EVENT, notification(folder), through_event_bridge(folder, "acme/2026/"), notification(removal))
    assert (world.loaded(), world.reasons(), world.table.rows) == ([], [], {})


def test_each_record_of_a_notification_has_its_own_outcome(world):
    def picky(message, tx):
        if message.payload.key == "acme/bad":
            raise PermanentError("bad")
        if message.payload.key == "acme/flaky" and message.attempt == 1:
            raise ConnectionError
        keep_file(message, tx)

    keys = ("acme/flaky", "acme/bad", "other/1", "other/2", "acme/good")
    world.receive(notification(*map(world.drop, keys), "malformed"), handler=picky)
    assert [key for key, _ in world.loaded()] == ["acme/good", "acme/flaky"]
    assert world.reasons() == ["HandlerFailed", "UntrustedReference", "UntrustedReference", "InvalidEnvelope"]
    world.redrive()
    world.receive()
    assert [key for key, _ in world.loaded()] == ["acme/good", "acme/flaky", "acme/bad"]


@pytest.mark.parametrize(
    "bucket, key", [("other", KEY), (DROPS, "acme-2/a.csv"), (DROPS, "globex/a.txt"), (DROPS, "acme/../globex/a.csv")]
)
def test_an_object_is_never_read_when_it_is_outside_the_watched_s3_prefixes(world, bucket, key):
    world.receive(notification(world.drop(key, bucket=bucket)))
    assert (world.reasons(), world.calls("open")) == (["UntrustedReference"], [])


@pytest.mark.parametrize("field", ["eTag", "size"])
def test_a_notification_without_an_etag_or_size_is_rejected(world, field):
    record = world.drop(KEY)
    del record["s3"]["object"][field]
    world.receive(notification(record))
    assert world.reasons() == ["InvalidEnvelope"]


def test_a_forged_envelope_cannot_reload_an_uploaded_file_under_another_tenant_and_key(world):
    world.receive(notification(world.drop(KEY)))
    forged = json.loads(only_row(world).kept_message.rebuilt_body) | {"tenantId": "globex", "idempotencyKey": "again"}
    world.receive(json.dumps(forged))
    assert (len(world.loaded()), world.reasons()) == (1, [])
    foreign = ForeignMessages(buckets=(DROPS,), any_tenant=True)
    world.receive(json.dumps(forged), load_from=(), foreign=foreign)
    assert (len(world.loaded()), world.reasons()) == (1, ["UntrustedReference"])


def test_a_consumer_of_s3_notifications_still_handles_envelopes_and_plain_json_messages(world):
    seen = []
    foreign = ForeignMessages(tenant_id="acme", event_type="Plain", allow_unverified=True)
    world.send()
    bodies = [json.dumps({"Records": [{"id": 1}]}), notification(world.drop(KEY))]
    world.receive(*bodies, handler=lambda message, _: seen.append(message.event_type), foreign=foreign)
    assert seen == ["DocumentUploaded", "Plain", "FileDropped"]


def test_a_notification_that_outlived_its_inbox_row_is_stale(world):
    body = notification(world.drop(KEY))
    world.clock.advance(TTL_SECONDS + 1)
    world.receive(body)
    assert (world.loaded(), world.reasons()) == ([], ["Stale"])


@pytest.mark.parametrize("change", ["overwritten", "deleted"])
def test_a_file_that_is_gone_before_it_is_loaded_is_dead_lettered_with_advice_to_use_versioning(world, change):
    body = notification(world.drop(KEY))
    if change == "deleted":
        world.objects.delete(DROPS, KEY)
    else:
        world.drop(KEY, b"id\n2\n")
    world.receive(body)
    assert (world.loaded(), world.reasons()) == ([], ["MissingPayload"])
    assert "overwritten or deleted" in only_row(world).last_message
    assert "turn on versioning" in only_row(world).last_message


@pytest.mark.parametrize("versioned", [False, True])
def test_an_overwrite_during_a_load_never_mixes_old_and_new_content(world, versioned):
    def load(message, tx):
        def save(lines, tx):
            for number, line in lines:
                if number == 150 and message.last_error is None:
                    world.drop(KEY, b"".join(reversed(LINES)))
                    raise ConnectionError
                tx.put(FILES, {"key": str(number), "content": line})

        tx.load(enumerate(message.open()), save)

    world.objects.versioned = versioned
    world.receive(notification(world.drop(KEY, b"".join(LINES))), handler=load)
    lines = [line for _, line in world.loaded()]
    if versioned:
        assert (lines, world.reasons()) == (LINES, [])
    else:
        assert 0 < len(lines) <= 150
        assert (lines, world.reasons()) == (LINES[: len(lines)], ["MissingPayload"])


def test_a_second_read_in_one_attempt_never_returns_overwritten_content(world):
    def read_twice(message, tx):
        for _ in message.open():
            pass
        world.drop(KEY, b"".join(reversed(LINES)) * 4000)
        keep_file(message, tx)

    world.receive(notification(world.drop(KEY, b"".join(LINES) * 4000)), handler=read_twice)
    assert (world.loaded(), world.reasons()) == ([], ["MissingPayload"])


@pytest.mark.parametrize(
    "location, error",
    [
        ({"bucket": BUCKET, "tenant_id": "acme"}, "is the consumer's own"),
        ({"bucket": DROPS, "tenant_id": "a c m e"}, "load_from tenant_id"),
        ({"bucket": DROPS}, "CLAIM_CHECK_LOAD_FROM.*tenant_id"),
    ],
)
def test_consumer_settings_reject_a_watched_s3_location_with_an_invalid_bucket_or_tenant(location, error):
    variables = ConsumerSettings.to_environment(
        consumer="c", bucket=BUCKET, queue_url="q", inbox_table="t", inbox_ttl_seconds=1, load_from=[location]
    )
    with pytest.raises(InvalidSetting, match=error):
        ConsumerSettings.from_environment(variables)


def test_payload_key_is_the_files_key_and_raises_for_an_inline_payload(world):
    keys = []
    world.send(world.envelope(b"{}", inline=True))
    world.receive(notification(world.drop(KEY)), handler=lambda message, _: keys.append(message.payload_key))
    assert (keys, world.reasons()) == ([KEY], ["HandlerFailed"])
    assert "message.payload_key" in world.telemetry.events("error")[0]


@pytest.mark.parametrize(
    "code, is_denied", [("AccessDenied", True), ("KMS.AccessDeniedException", True), ("NoSuchBucket", False)]
)
def test_the_missing_iam_grant_is_logged_when_s3_denies_the_upload_of_a_derived_payload(world, code, is_denied):
    error = _put_error(ClientError({"Error": {"Code": code}}, "PutObject"))
    error.args = ("any wording",)
    world.faults.fail("put_if_absent", error)
    world.receive(notification(world.drop(KEY)), handler=lambda message, _: message.derive(b"text"))
    assert ("grant_put(pipeline.function)" in world.telemetry.events("error")[0]) is is_denied


def test_the_missing_iam_grant_is_logged_even_if_the_handler_catches_the_denial(world):
    def handle(message, _tx):
        with pytest.raises(PublishError):
            message.derive(b"text")

    world.faults.fail("put_if_absent", _put_error(ClientError({"Error": {"Code": "AccessDenied"}}, "PutObject")))
    world.receive(notification(world.drop(KEY)), handler=handle)
    assert "grant_put(pipeline.function)" in world.telemetry.events("error")[0]


# --- Missing files ----------------------------------------------------------------------------------------------------
# Following the advice for a partner's file that's gone before it's loaded writes each row once.


def test_a_file_that_the_partner_has_corrected_needs_no_restoring(tmp_path):
    world = ReplacementWorld(tmp_path, load_from=LOCATIONS)
    for content in (csv_file(row1=2), CORRECTED):
        world.send_body(notification(world.drop(KEY, content)))
    world.work()
    (message,) = world.dlq().sample().messages
    assert "If a newer upload corrects this file, don't restore it" in message.error
    world.assert_loaded()


def test_a_deleted_file_is_restored(tmp_path):
    world = ReplacementWorld(tmp_path, load_from=LOCATIONS)
    world.send_body(notification(world.drop(KEY, CORRECTED)))
    world.objects.delete(DROPS, KEY)
    world.work()
    (message,) = world.dlq().sample().messages
    assert "Otherwise, restore it with claim-check dlq replace" in message.error
    world.replace(CORRECTED)
    world.assert_loaded()
