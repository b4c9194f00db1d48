"""An event can be processed after the dead-letter queue has deleted its message."""

from collections import Counter

import pytest
from aws_cdk import Duration
from botocore.exceptions import ClientError

from claim_check import inbox_stores
from claim_check.inbox.row_filter import RowFilter
from claim_check_cdk import ArchiveOptions, DlqMonitor
from tests.support.simulation.shop import CONSUMER, HANDLER_PACKAGE, LARGE, Broken, csv_file, inline, pipeline


@pytest.fixture(autouse=True)
def _in_a_temporary_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)


def copies(shop):
    rows = inbox_stores.inbox_table(shop.settings.inbox_table).changed_rows(RowFilter())
    return [row.message_id for row in rows if row.message]


def notes(shop):
    status = shop.report("status")
    assert status["healthy"], status["findings"]
    return status["findings"]


def deny(account, denied):
    def reject(_service, operation, _request):
        if operation == denied:
            raise ClientError({"Error": {"Code": "AccessDenied"}, "ResponseMetadata": {"HTTPStatusCode": 403}}, denied)

    account.before_call.append(reject)
    return lambda: account.before_call.remove(reject)


def with_archive(stack):
    orders = pipeline(stack)
    DlqMonitor(
        stack,
        "Monitor",
        queue=orders.queue,
        inbox=orders.inbox,
        consumer_name=CONSUMER,
        archive=ArchiveOptions(keep=Duration.days(30)),
        handler_package=HANDLER_PACKAGE,
    )


def test_the_suggested_rerun_command_processes_an_event_after_its_dead_letter_has_expired(account, shop, store_url):
    shop.deploy(database_url=store_url)
    shop.dead_letter("claim")
    shop.dead_letter("inline", inline(20_000))
    shop.dead_letter("file", csv_file(100), good_rows=60)
    account.wait(days=15)

    (note,) = notes(shop)
    assert note["what"].startswith("3 dead-lettered events")
    for event in shop.report(note["command"])["events"]:
        assert account.cli(event["command"], "--go").exit_code == 0
        assert account.cli(event["command"], "--go").exit_code == 1
    assert shop.applied() == Counter(["claim", "inline", *(f"file/{number}" for number in range(100))])
    assert notes(shop) == []


def test_a_rerun_and_a_redrive_apply_an_event_once(account, shop):
    shop.deploy()
    shop.dead_letter("a")
    assert "dlq show" in shop.report("find --id a")["events"][0]["command"]

    assert account.cli("inbox rerun --id a --go").exit_code == 0
    assert account.cli("dlq redrive --go").exit_code == 0
    assert (shop.applied(), list(shop.dlq.messages)) == ({"a": 1}, [])


def test_after_21_days_a_payload_in_s3_can_be_exported_but_not_rerun(account, shop, tmp_path):
    shop.deploy()
    shop.dead_letter("claim")
    shop.dead_letter("inline", inline())
    assert "21 days" in " ".join(account.cli("inbox rerun --help").output.split())
    account.wait_until(day=20.9)
    assert shop.report("inbox rerun --id claim")["messages"] == 1
    account.wait_until(day=21.1)
    assert "same ID and content" in shop.report("inbox rerun --id claim")["plan"][0]["text"]
    account.wait_until(day=38.9)

    assert account.cli("dlq export claim saved").exit_code == 0
    assert LARGE in [file.read_bytes() for file in (tmp_path / "saved").iterdir()]
    shop.publish("claim")
    result = account.cli("inbox rerun --id inline --go")
    assert result.exit_code == 0, result.output
    assert shop.applied() == {"claim": 1, "inline": 1}


def test_find_explains_that_keep_messages_false_leaves_no_copy(account, shop):
    shop.deploy(keep_messages=False)
    shop.dead_letter("a", inline())
    account.wait(days=15)

    assert copies(shop) == []
    assert "keep_messages=False" in shop.report("find --id a")["events"][0]["note"]
    assert [event["messageId"] for event in shop.report("inbox rerun --id a --go")["notKept"]] == ["a"]


@pytest.mark.parametrize("command", ["dlq delete --id a --note obsolete --go", "erase --tenant acme --id a --go"])
def test_delete_and_erase_remove_the_inboxs_copy_of_the_message(account, shop, command):
    shop.deploy()
    shop.dead_letter("a", csv_file(100), good_rows=60)
    assert copies(shop) == ["a"]

    assert account.cli(command).exit_code == 0
    assert copies(shop) == []
    account.wait(days=15)
    assert (account.cli("inbox rerun --id a --go").exit_code, notes(shop)) == (1, [])


def test_delete_without_inbox_write_access_succeeds_with_a_warning(account, shop):
    shop.deploy()
    shop.dead_letter("a", inline())
    deny(account, "PutItem")

    result = account.cli("dlq delete --id a --note obsolete --go")
    assert (result.exit_code, list(shop.dlq.messages)) == (0, [])
    assert "keeps a copy" in result.stderr


def test_status_does_not_report_an_archived_message_as_expired(account, shop):
    shop.deploy(with_archive)
    shop.dead_letter("a")
    account.wait(days=15)
    assert [note["what"] for note in notes(shop)] == ["1 dead-lettered message is waiting in the archive"]
    allow = deny(account, "ListObjectsV2")
    assert "or moved to an archive" in notes(shop)[0]["what"]
    allow()
    account.wait_until(day=46)

    assert "expired" in notes(shop)[0]["what"]
    assert account.cli("inbox rerun --id a --go").exit_code == 0


def test_dlq_show_with_json_needs_no_access_to_the_source_queue(account, shop):
    shop.deploy()
    shop.dead_letter("a")
    deny(account, "GetQueueUrl")
    assert [message["redriveLeftDays"] for message in shop.report("dlq show a")["messages"]] == [None]


def test_dlq_delete_by_id_removes_the_inbox_copy_of_a_message_that_expired_from_the_dlq(account, shop, tmp_path):
    shop.deploy()
    shop.dead_letter("a", inline())
    shop.dead_letter("b", inline())
    shop.dead_letter("b", inline(), tenant_id="globex")
    account.wait(days=15)
    shop.dead_letter("c")

    assert len(shop.report("dlq delete --id a")["messages"]) == 1
    assert "several tenants" in account.cli("dlq delete --id b --go").output
    assert sorted(copies(shop)) == list("abbc")
    assert "xxxxx" in (tmp_path / shop.report("dlq delete --id a --go")["copies"]).read_text()
    assert account.cli("dlq delete --id b --id c --tenant acme --go").exit_code == 0
    assert copies(shop) == ["b"]
    assert account.cli("inbox rerun --id a --go").exit_code == 1


def test_the_rerun_command_explains_why_it_skipped_a_requested_event(account, shop):
    shop.deploy()
    for name in ("wanted", "deleted", "erased"):
        shop.dead_letter(name, inline())
    account.cli("dlq delete --id deleted --go")
    account.cli("erase --tenant acme --id erased --go")
    shop.publish("completed")
    account.wait(seconds=1)

    result = account.cli("inbox rerun --id wanted --id deleted --id erased --id completed --go")
    assert (result.exit_code, shop.applied()) == (0, {"completed": 1, "wanted": 1})
    assert "--id deleted: an operator deleted its dead letter" in result.stderr
    assert "--id erased: it was erased" in result.stderr
    assert "--id completed: it is completed. To process it again, add --before" in result.stderr
    assert "--id wanted" not in result.stderr
    result = account.cli("inbox rerun --id completed --before 2020-01-01T00:00Z")
    assert (result.exit_code, "outside the time range" in result.stderr) == (0, True)


def test_the_find_command_suggests_a_rerun_first_when_the_dead_letter_of_a_file_has_expired(account, shop, tmp_path):
    (tmp_path / "corrected.csv").write_bytes(csv_file(110))
    shop.deploy()
    shop.dead_letter("file", csv_file(100), good_rows=60)
    assert "inbox rerun" not in account.cli("find --id file").output
    account.wait(days=15)

    advice = " ".join(account.cli("find --id file").output.split())
    assert advice.index("inbox rerun") < advice.index("dlq replace")
    shop.error = Broken("a bad row")
    account.cli("inbox rerun --id file --go")
    shop.error = None
    assert account.cli("dlq replace file corrected.csv --go").exit_code == 0
    assert shop.applied().total() == 110


def test_deleting_expired_messages_says_where_they_were_found(account, shop):
    shop.deploy()
    for name in "ab":
        shop.dead_letter(name, inline())
    account.wait(days=15)

    for options in ("", "--go"):
        printed = account.cli(f"dlq delete --id a --id b {options}").output
        assert "No messages were found" not in printed
        assert "Found 2 messages only in the inbox" in printed
