"""A partner asks "what became of december.csv?": ``claim-check find`` and the console answer by the file's name."""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path

import aws_cdk as cdk
import pytest
from aws_cdk import aws_s3 as s3

from claim_check_cdk import ClaimCheckPipeline
from claim_check_ops.local.monitoring import monitored
from tests.conftest import OnceForAll
from tests.integration.incidents.conftest import CODE, deployed
from tests.integration.incidents.test_screens import HOSTILE, PHONE, Operator
from tests.support.deployed import run_command
from tests.support.shop import Shop
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration

DROPS = "partner-drops"
GOOD = b"id,amount\n1,1\n2,2\n3,3\n"
BAD = b"id,amount\n1,1\n2,2\n3,n/a\n"
OTHER = b"id,amount\n7,7\n"


def add_partners(stack: cdk.Stack) -> None:
    orders = ClaimCheckPipeline(stack, "orders", handler="shop:loads", keep_messages=False, **CODE)
    drops = s3.Bucket(stack, "drops", bucket_name=DROPS, versioned=True)
    orders.load_from(drops, tenant_id="acme", prefix="acme/", suffix=".csv", once_per="name")
    orders.load_from(drops, tenant_id="globex", prefix="globex/", once_per="upload")


@pytest.fixture(scope="module")
def shop(once_for_all: OnceForAll) -> Iterator[Shop]:
    with deployed(once_for_all, "shop", add_partners) as made:
        yield made


def drop(shop: Shop, key: str, content: bytes = GOOD) -> None:
    shop.aws.s3.put_object(Bucket=DROPS, Key=key, Body=content)
    url = f"s3://{DROPS}/{key}"
    wait_until(lambda: all(event["state"] != "NOT_RECEIVED" for event in find(shop, url)), what="S3's event")
    shop.settle()


def drop_unnoticed(shop: Shop, key: str, content: bytes = GOOD) -> None:
    notifications = shop.aws.s3.get_bucket_notification_configuration(Bucket=DROPS)
    del notifications["ResponseMetadata"]
    shop.aws.s3.put_bucket_notification_configuration(Bucket=DROPS, NotificationConfiguration={})
    shop.aws.s3.put_object(Bucket=DROPS, Key=key, Body=content)
    shop.aws.s3.put_bucket_notification_configuration(Bucket=DROPS, NotificationConfiguration=notifications)


def run(shop: Shop, line: str, *, code: int = 0) -> str:
    done = run_command(shop.aws, *shlex.split(line.removeprefix("claim-check ")))
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout


def find(shop: Shop, name: str, options: str = "", *, code: int = 0) -> list[dict]:
    found = json.loads(run(shop, f"find --id {shlex.quote(name)} {options} --reveal --json", code=code))
    assert found["complete"]
    return found["events"]


def states(shop: Shop, name: str, options: str = "") -> list[tuple[str, str | None]]:
    return sorted((event["state"], event["note"]) for event in find(shop, name, options))


def test_a_loaded_file_is_found_by_its_name_key_or_s3_url(shop):
    key = "acme/2026/december.csv"
    drop(shop, key)
    for name in ("december.csv", "2026/december.csv", key, f"s3://{DROPS}/{key}"):
        assert [(event["state"], event["file"]) for event in find(shop, name)] == [("COMPLETED", f"s3://{DROPS}/{key}")]
    for name in ("ember.csv", "acme/december.csv", f"{DROPS}/{key}", f"s3://other/{key}"):
        assert find(shop, name, code=1) == []
    assert find(shop, "december.csv", "--tenant globex", code=1) == []
    printed = run(shop, "find --id december.csv")
    assert "2026/december" not in printed, "keys are printed only on request"
    assert "Not searched" not in printed
    gaps = json.loads(run(shop, "find --id december.csv --json"))["notSearched"]
    assert {gap["kind"] for gap in gaps} == {"elsewhere", "expired"}, "scripts get all of them"
    assert {tuple(gap) for gap in gaps} == {("kind", "place", "text", "count", "command")}
    assert "once per name or content keep their rows" in run(shop, "find --id ember.csv", code=1)

    shop.aws.s3.delete_object(Bucket=DROPS, Key=key)
    assert states(shop, "december.csv") == [("COMPLETED", None)]


def test_the_find_command_reports_a_file_outside_the_watched_s3_prefixes_as_ignored(shop):
    for key in ("acme-gmbh/stray.csv", "stray.csv", "acme/stray.CSV"):
        drop(shop, key)
    found = find(shop, "stray.csv", "--tenant acme")
    assert sorted(event["file"] for event in found) == [f"s3://{DROPS}/acme-gmbh/stray.csv", f"s3://{DROPS}/stray.csv"]
    assert {(event["state"], "outside the prefixes" in event["reason"]) for event in found} == {("IGNORED", True)}
    assert len(find(shop, f"s3://{DROPS}/stray.csv")) == 1
    assert [event["reason"] for event in find(shop, "stray.CSV")] == ["its name does not end with .csv"]
    assert "acme-gmbh" not in run(shop, "find --id stray.csv")


def test_find_lists_each_upload_that_was_never_received(shop):
    drop_unnoticed(shop, "globex/lost.csv")
    drop_unnoticed(shop, "globex/lost.csv", OTHER)
    assert states(shop, "lost.csv") == [
        ("NOT_RECEIVED", None),
        ("OVERWRITTEN", "this version has not been received, but may still be queued"),
    ]


def test_find_lists_a_file_older_than_the_inbox_retention_only_when_asked_for_that_file(shop):
    def listed(*options):
        forgetful = shop.variables("orders") | {"CLAIM_CHECK_INBOX_TTL_SECONDS": "60"}
        done = run_command(shop.aws, "find", *options, "--json", **forgetful)
        return [event["state"] for event in json.loads(done.stdout)["events"]]

    drop_unnoticed(shop, "globex/ancient.csv")
    assert listed("--id", "ancient.csv") == ["TOO_OLD"]
    assert "TOO_OLD" not in listed()


def test_find_tracks_a_corrected_file_from_dead_lettered_to_completed(shop):
    drop(shop, "acme/march.csv", BAD)
    assert states(shop, "march.csv") == [("DEAD_LETTERED", None)]
    assert "have a corrected file uploaded under the same name" in run(shop, "find --id march.csv")

    drop_unnoticed(shop, "acme/march.csv")
    assert states(shop, "march.csv") == [("DEAD_LETTERED", None), ("NOT_RECEIVED", "a newer upload of this name")]
    (command,) = (event["command"] for event in find(shop, "march.csv") if event["state"] == "NOT_RECEIVED")
    run(shop, f"{command} --prefix acme/march --go")
    shop.settle()
    assert states(shop, "march.csv") == [("COMPLETED", "an obsolete copy is in the DLQ")]
    assert "partly loaded" not in run(shop, "find --id march.csv")


@pytest.mark.parametrize("upload,state", [(drop, "DEAD_LETTERED"), (drop_unnoticed, "CHANGED")])
def test_find_lists_two_entries_when_a_loaded_file_is_overwritten_with_different_content(shop, upload, state):
    drop(shop, f"acme/{state}.csv")
    upload(shop, f"acme/{state}.csv", OTHER)
    assert {event["state"]: event["size"] for event in find(shop, f"{state}.csv")} == {
        "COMPLETED": len(GOOD),
        state: len(OTHER),
    }
    assert len(find(shop, f"{state}.csv")) == 2


def test_a_file_replaced_with_dlq_replace_is_still_found_by_name(shop):
    drop(shop, "globex/april.csv", BAD)
    assert "would load them twice. To correct a dead-lettered file" in run(shop, "find --id april.csv")
    (dead,) = find(shop, "april.csv")
    Path("april.csv").write_bytes(GOOD)
    run(shop, f"dlq replace {dead['dlqMessageId']} april.csv --go")
    assert [(event["state"], event["file"]) for event in find(shop, "april.csv")] == [("COMPLETED", dead["file"])]


def test_dlq_list_shows_file_names_only_with_reveal(shop):
    address = f"s3://{DROPS}/globex/june [bold].csv"
    drop(shop, "globex/june [bold].csv", BAD)
    for options in ("", "--messages", "--json"):
        assert "june" not in run(shop, f"dlq list {options}")
    assert "add --reveal" in run(shop, "dlq list")
    assert f"File: {address}" in run(shop, "dlq list --reveal")
    assert run(shop, "dlq list --reveal --messages").count(address) == 2
    listed = json.loads(run(shop, "dlq list --reveal --json"))
    assert [address] in [message["files"] for message in listed["messages"]]
    assert any(address in group["files"] for group in listed["groups"])


def test_the_console_shows_file_names_only_on_request(shop, tmp_path):
    key = f"acme/{HOSTILE}/a-folder-with-a-long-name-that-has-no-spaces/may.csv"
    drop(shop, key, BAD)
    drop(shop, "inbound/may.csv")
    with monitored(shop.aws) as address, Operator(tmp_path / "profile") as operator:
        operator.resize(*PHONE)
        operator.open(address)
        assert "outside the prefixes" in operator.choose("Event ID", "under the same name", typed="may.csv")
        assert "a-folder" not in operator.evaluate("document.body.innerHTML")
        assert "inbound/may.csv" in operator.choose("Show file names", key)
        assert key in operator.choose("Dead-lettered 1", "Hide file names")
        assert key in operator.choose("file-", "History")
        operator.choose("Hide the file name", "Show the file name")
        assert "a-folder" not in operator.evaluate("document.body.innerHTML")
