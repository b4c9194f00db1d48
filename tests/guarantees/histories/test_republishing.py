"""The CLI's advice to send an event again applies each kind of event once."""

import hashlib
from collections import Counter

import pytest
import urllib3
from aws_cdk import aws_s3 as s3

from claim_check.settings import UploadSettings
from claim_check.uploads import wiring
from claim_check_cdk import UploadApi
from claim_check_ops.shell.text import iso
from tests.support.simulation.shop import HANDLER_PACKAGE, TENANT, Broken, csv_file, pipeline

FILE = csv_file(40)
EACH_ROW_ONCE = Counter(range(40))


@pytest.fixture(autouse=True)
def _in_a_temporary_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)


def app(stack, *, once_per="name"):
    orders = pipeline(stack, keep_messages=False)
    orders.load_from(s3.Bucket(stack, "Drops", versioned=True), prefix="in/", tenant_id=TENANT, once_per=once_per)
    UploadApi(stack, "Uploads", pipeline=orders, handler_package=HANDLER_PACKAGE)


def publish(shop, message_id="a", key="order-1"):
    shop.publish(message_id, FILE, idempotency_key=key, domain_ref={"orderId": 1})


def upload(shop):
    declaration = {
        "tenantId": TENANT,
        "eventType": "OrderPlaced",
        "messageId": "a",
        "sha256": hashlib.sha256(FILE).hexdigest(),
        "contentLength": len(FILE),
        "contentType": "text/csv",
    }
    variables = shop.account.function("uploads").variables
    with shop.account.process(variables):
        uploads = wiring.upload_api(UploadSettings.from_environment(variables))._uploads
        put = uploads.grant(declaration).put
        bucket, key = urllib3.util.parse_url(put.url).path[1:].split("/", 1)

        def send():
            response = urllib3.request("PUT", put.url, body=FILE, headers=put.headers)
            assert response.status == 200
            return {"VersionId": response.headers.get("x-amz-version-id")}

        shop.account.buckets.call("PutObject", {"Bucket": bucket, "Key": key}, send)
        uploads.confirm(declaration)


def drop(shop, name="a.csv"):
    shop.account.aws.s3.put_object(Bucket=shop.settings.load_from[0].bucket, Key=f"in/{name}", Body=FILE)


def fail(shop, send, *, good_rows=20, error=Broken):
    """Send an event whose load fails, fix the handler, and return the event's ID."""
    shop.error, shop.good_rows = error("a bug"), good_rows
    send(shop)
    shop.account.wait(seconds=0.5)
    shop.error = None
    return only_id(shop)


def only_id(shop):
    (event,) = shop.report("find --tenant", TENANT)["events"]
    return event["eventId"]


def loaded(shop):
    shop.account.wait(seconds=5)
    return Counter(int(name.rpartition("/")[2]) for name in shop.applied().elements())


def printed(shop, *command):
    return " ".join(shop.account.cli(*command).output.split())


@pytest.mark.parametrize(
    "send, advice", [(publish, "original sender"), (upload, "original sender"), (drop, "under the same name")]
)
def test_a_load_whose_dead_letter_has_expired_resumes(account, shop, send, advice):
    shop.deploy(app)
    event_id = fail(shop, send)
    account.wait(days=15)

    assert advice in shop.report("find --id", event_id)["events"][0]["note"]
    assert advice in printed(shop, "inbox rerun --id", event_id)
    send(shop)
    assert loaded(shop) == EACH_ROW_ONCE


@pytest.mark.parametrize("once_per, good_rows", [("name", 20), ("content", 0), ("upload", 0)])
def test_a_failed_file_whose_message_was_purged_needs_another_upload(account, shop, once_per, good_rows):
    shop.deploy(app, once_per=once_per)
    event_id = fail(shop, drop, good_rows=good_rows, error=ConnectionError)
    shop.queue.purge()
    account.wait(minutes=30)

    assert shop.report("catch-up --go")["missed"] == 0
    drop(shop)
    assert loaded(shop) == EACH_ROW_ONCE
    if once_per == "upload":
        assert account.cli("inbox skip", event_id, "--go").exit_code == 0
    assert event_id not in printed(shop, "inbox list")


def test_a_partly_loaded_file_whose_dead_letter_was_deleted_starts_over(account, shop):
    shop.deploy(app)
    event_id = fail(shop, drop)
    account.cli("dlq delete --go --id", event_id)

    assert "after all, follow docs/operate/recovery.md#start-a-load-over" in printed(shop, "inbox rerun --id", event_id)
    undone = loaded(shop)
    drop(shop, "b.csv")
    assert loaded(shop) - undone == EACH_ROW_ONCE


@pytest.mark.parametrize(
    "send, advice, new",
    [
        (publish, "its content under a new ID and idempotency key", ["b", "order-2"]),
        (drop, "its content under another name", ["b.csv"]),
    ],
)
def test_a_completed_event_is_processed_again_as_a_new_event(shop, send, advice, new):
    shop.deploy(app)
    send(shop)
    assert loaded(shop) == EACH_ROW_ONCE

    assert advice in printed(shop, "inbox rerun --before", iso(shop.account.clock.now()), "--id", only_id(shop))
    send(shop, *new)
    assert loaded(shop) == EACH_ROW_ONCE + EACH_ROW_ONCE
