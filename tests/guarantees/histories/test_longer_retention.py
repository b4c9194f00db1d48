"""An archive raises the retention to 70 days, but existing inbox rows keep their TTL."""

import pytest
from aws_cdk import Duration
from aws_cdk import aws_s3 as s3

from claim_check import inbox_stores
from claim_check.errors import CommitFailed
from claim_check.metrics import Metric
from claim_check_cdk import FifoOptions
from claim_check_ops.shell import terminal
from tests.support.retention import RETENTION_DAYS
from tests.support.simulation.clock import DAY
from tests.support.simulation.shop import TENANT, csv_file, monitored, pipeline

DROPS = "drops"
FOUR_DAYS = Duration.days(4)


def with_drops(stack, **options):
    added = monitored(stack, reads_inbox=False, **options)  # saves dozens of queries a day
    bucket = s3.Bucket(stack, "Drops", bucket_name=DROPS)
    for prefix in ("north/", "south/"):
        added.load_from(bucket, tenant_id=TENANT, prefix=prefix, once_per="upload")


def only_the_bucket(stack):
    s3.Bucket(stack, "Drops", bucket_name=DROPS)


def drop(account, key):
    account.aws.s3.put_object(Bucket=DROPS, Key=key, Body=key.encode())


def drop_unnoticed(account, shop, key):
    account.wait(seconds=1)
    drop(account, key)
    shop.queue.purge()


def catch_up(account, *options):
    result = account.cli("catch-up --go", *options)
    account.wait(minutes=1)
    return result


def test_a_redrive_does_not_repeat_a_partial_load_whose_row_has_expired(account, shop, tmp_path):
    shop.deploy(monitored)
    shop.dead_letter("file", csv_file(100), good_rows=60)
    shop.deploy(monitored, archive=True)
    account.wait_until(day=41)
    result = account.cli("dlq redrive --go")
    assert (shop.applied().total(), result.exit_code) == (60, 1)
    assert "--id" in result.output
    (tmp_path / "file.csv").write_bytes(csv_file(101))
    assert "Check your tables" in account.cli("dlq replace file", tmp_path / "file.csv").output


@pytest.mark.parametrize("command", ["dlq redrive", "inbox rerun --id a --id b"])
@pytest.mark.parametrize("store_url", ["postgres"], indirect=True)
def test_partial_loads_resume_from_expired_rows_that_are_still_stored(account, shop, store_url, command):
    shop.deploy(monitored, database_url=store_url, reads_inbox=False)
    for name in "ab":
        shop.dead_letter(name, csv_file(100), good_rows=60)
    shop.deploy(monitored, archive=True, reads_inbox=False)
    account.wait_until(day=41)
    result = account.cli(command, "--go")
    assert (shop.applied().total(), result.exit_code) == (200, 0)


def load_whose_row_expires(account, shop, *, day, database_url=None):
    shop.deploy(monitored, database_url=database_url, reads_inbox=False)
    shop.dead_letter("file", csv_file(100), good_rows=60)
    shop.deploy(monitored, archive=True, reads_inbox=False)
    account.wait_until(day=day)
    return inbox_stores.inbox_table(shop.settings.inbox_table)


def before_renewal(monkeypatch, inbox, action):
    """Call ``action`` with the row before the next write to the inbox."""
    write = type(inbox).replace

    def replace(self, row, *, guard):
        monkeypatch.setattr(type(inbox), "replace", write)
        action(row)
        return write(self, row, guard=guard)

    monkeypatch.setattr(type(inbox), "replace", replace)


def deny(_row):
    raise CommitFailed("access to the inbox was denied")


def test_redrive_skips_a_partly_loaded_file_when_the_inbox_row_expires_during_the_redrive(account, shop, monkeypatch):
    inbox = load_whose_row_expires(account, shop, day=RETENTION_DAYS - 1)
    before_renewal(monkeypatch, inbox, lambda row: inbox.delete(row.key))

    result = account.cli("dlq redrive --go")
    assert (shop.applied().total(), result.exit_code) == (60, 1)
    assert "has just expired" in " ".join(result.output.split())


def test_a_failure_to_extend_the_inbox_ttl_stops_a_redrive_only_if_the_row_has_expired(
    account, shop, monkeypatch, store_url
):
    day, rows, exit_code = (41, 60, 1) if store_url else (RETENTION_DAYS - 1, 100, 0)
    inbox = load_whose_row_expires(account, shop, day=day, database_url=store_url)
    before_renewal(monkeypatch, inbox, deny)

    result = account.cli("dlq redrive --go")
    assert (shop.applied().total(), result.exit_code) == (rows, exit_code)
    assert ("was denied" in " ".join(result.output.split())) == bool(exit_code)


def test_redriving_a_message_requires_its_id_after_its_inbox_row_expires(account, shop):
    shop.deploy(monitored)
    shop.dead_letter("order")
    shop.deploy(monitored, archive=True)
    shop.invariants.outlive_printed_deadline()
    assert "Held back (RowExpired)" in account.cli("dlq list").output
    assert "RowExpired" in account.cli("dlq redrive --id order").output
    account.before_call.append(lambda _service, operation, _request: terminal.echo(operation, err=True))
    printed = account.cli("dlq redrive --id order --go").stderr
    assert "applied again" in printed.partition("SendMessage")[0]
    assert shop.applied() == {"order": 1}


@pytest.mark.parametrize("day", [72.5, 85], ids=["some rows are left", "no row is left"])
def test_a_catch_up_does_not_load_files_whose_rows_have_expired(account, shop, day):
    shop.deploy(with_drops)
    for number in range(10):
        drop(account, f"north/{number}.txt")
        account.wait(days=1)
    shop.deploy(with_drops, archive=True)
    account.wait_until(day=day)
    drop_unnoticed(account, shop, "north/recent.txt")
    result = catch_up(account)
    assert (shop.applied().total(), result.exit_code) == (11, 1)


def test_catch_up_loads_an_old_file_only_if_the_prefix_option_is_the_files_full_key(account, shop):
    shop.deploy(with_drops, archive=True)
    drop_unnoticed(account, shop, "north/old.txt")
    account.wait_until(day=45)
    assert "whole key as --prefix" in catch_up(account).output
    assert not shop.applied()
    catch_up(account, "--prefix", "north/old.txt")
    assert shop.applied().total() == 1


def test_catch_up_loads_an_old_missed_file_when_the_inbox_history_reaches_back_far_enough(account, shop):
    shop.deploy(with_drops, archive=True)
    drop(account, "north/loaded.txt")
    drop_unnoticed(account, shop, "north/missed.txt")
    account.wait_until(day=45)
    assert (catch_up(account).exit_code, shop.applied().total()) == (0, 2)


def test_a_first_backfill_loads_all_files_within_the_retention(account, shop):
    account.deploy(only_the_bucket)
    drop(account, "north/old.txt")
    account.clock.advance(60 * DAY)
    shop.deploy(with_drops, archive=True)
    assert (catch_up(account).exit_code, shop.applied().total()) == (0, 1)


def test_catch_up_prints_all_warnings_before_it_sends_the_first_file(account, shop):
    shop.deploy(with_drops)
    drop_unnoticed(account, shop, "north/missed.txt")
    drop_unnoticed(account, shop, "south/before-the-first-row.txt")
    account.wait(hours=1)
    drop(account, "south/loaded.txt")
    account.wait(seconds=1)
    account.before_call.append(lambda _service, operation, _request: terminal.echo(operation, err=True))
    printed = account.cli("catch-up --go").stderr
    assert printed.index("Warning") < printed.index("SendMessageBatch")


@pytest.mark.parametrize("archive, day", [(False, RETENTION_DAYS + 0.01), (True, 42)])
def test_reconcile_does_not_mistake_an_expired_row_for_a_lost_event(account, shop, archive, day):
    shop.deploy()
    shop.publish("processed")
    account.wait(days=5)
    shop.publish("lost")
    shop.queue.purge()
    shop.deploy(monitored, archive=archive, reads_inbox=False)
    account.wait_until(day=day)
    report = shop.report("reconcile --reveal")
    assert [event["messageId"] for event in report["unreceived"]] == ["lost"]
    assert [event["messageId"] for event in report["mayHaveBeenProcessed"]] == ["processed"]
    assert "dlq delete" in " ".join(account.cli("reconcile --reveal").output.split())


def test_an_expired_inbox_row_blocks_the_redrive_of_later_messages_in_the_same_fifo_group(account, shop):
    fifo = FifoOptions(on_poison="dead-letter")
    shop.deploy(monitored, fifo=fifo, retention=FOUR_DAYS)
    shop.dead_letter("first", group_id="g")
    shop.deploy(monitored, fifo=fifo, retention=FOUR_DAYS, archive=True)
    account.wait_until(day=41)
    shop.dead_letter("second", group_id="g")

    measured = [datum for datum in account.metrics if datum.name == Metric.DEAD_LETTER_RETENTION_LEFT]
    queued_days = 18
    deadlines = [(datum.at - account.started_at) / DAY + datum.value - queued_days for datum in measured]
    assert round(deadlines[len(deadlines) // 2]) == RETENTION_DAYS
    assert "GroupWaits" in account.cli("dlq redrive").output
    assert "GroupWaits" in account.cli("dlq redrive --go").output


def test_catch_up_loads_a_file_uploaded_before_the_pipeline_began_watching_its_prefix(account, shop):
    def build(stack, *, loads):
        added, bucket = pipeline(stack), s3.Bucket(stack, "Drops", bucket_name=DROPS)
        if loads:
            added.load_from(bucket, tenant_id=TENANT, prefix="north/", once_per="upload")

    shop.deploy(build, loads=False)
    account.wait(days=10)
    drop(account, "north/old.txt")
    account.wait(days=RETENTION_DAYS - 0.1)
    shop.deploy(build, loads=True)
    assert (catch_up(account).exit_code, shop.applied().total()) == (0, 1)
