"""The manual's procedures give the right rows beside a second feature.

The operator takes a precaution only if the page or the command says to, so unsafe advice gives the wrong rows.
"""

import re
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest
from aws_cdk import aws_s3 as s3

from claim_check import AlreadyStaged, Event, Producer, sql
from claim_check.outbox import Outbox as StagingOutbox
from claim_check_cdk import ClaimCheckPipeline, DomainTable, ForeignMessages, Outbox
from claim_check_examples import sales
from claim_check_ops.shell.text import iso
from tests.support.pages import DOCS
from tests.support.runbook import commands_in, row_about, section, with_links
from tests.support.simulation.shop import (
    BATCH_ROWS,
    HANDLER,
    HANDLER_PACKAGE,
    TENANT,
    Broken,
    csv_file,
    event,
    pipeline,
)
from tests.support.simulation.stack import NAME
from tests.support.simulation.subscribers import CONSUMERS, Subscribers

EACH_ROW_ONCE = Counter(range(40))

on_postgres = pytest.mark.parametrize("store_url", ["postgres"], indirect=True)
from_each_source = pytest.mark.parametrize("source", ["runbook", "CLI"])


@pytest.fixture(autouse=True)
def _in_a_temporary_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)


def file_of(numbers):
    return "".join(f"{line}\n" for line in ["number", *numbers]).encode()


def loaded(shop):
    """How often each row has been applied, once every retry is over."""
    shop.account.wait(minutes=20)
    return Counter(int(name.rpartition("/")[2]) for name in shop.applied().elements())


def printed(account, *command):
    """A command's output, with the parts of the runbook that it links."""
    return with_links(" ".join(account.cli(*command).output.split()))


def execute(shop, statement, values=None):
    with sql.Connection.connect(shop.database_url, autocommit=True) as connection:
        cursor = connection.execute(statement, values)
        return cursor.description and cursor.fetchall()


def delete_the_dead_letter(shop):
    (message,) = shop.dlq.messages
    assert shop.account.cli("dlq delete --go --id", message.id).exit_code == 0


# --- Sending an event again -----------------------------------------------------------------------------------------


def for_an_extended_client(stack):
    foreign = ForeignMessages(
        tenant_id=TENANT, event_type="OrderPlaced", content_type="text/csv", allow_unverified=True
    )
    pipeline(stack, foreign=foreign, keep_messages=False)


def send_without_an_id(shop, numbers):
    """Send a small payload as an Extended Client does."""
    shop.queue.send({"MessageBody": file_of(numbers).decode()})
    shop.account.wait(seconds=0.5)


def test_retrying_now_applies_an_event_without_an_id_once(shop):
    shop.deploy(for_an_extended_client)
    shop.error = ConnectionError()
    send_without_an_id(shop, range(40))
    shop.error = None

    if "sets no event IDs" not in section("Retry now", (DOCS / "reference/errors.md").read_text(encoding="utf-8")):
        send_without_an_id(shop, range(40))
    assert loaded(shop) == EACH_ROW_ONCE


@from_each_source
def test_republishing_a_partial_load_without_an_id_applies_each_row_once(account, shop, source):
    shop.deploy(for_an_extended_client)
    shop.error, shop.good_rows = Broken("a bug"), 20
    send_without_an_id(shop, range(40))
    shop.error = None
    account.wait(days=15)

    (found,) = shop.report("find --tenant", TENANT)["events"]
    advice = (
        printed(account, "inbox rerun --id", found["eventId"]) if source == "CLI" else section("Republish an event")
    )
    is_warned = "sets no event IDs" in advice and "only what your tables lack" in advice
    send_without_an_id(shop, EACH_ROW_ONCE - loaded(shop) if is_warned else range(40))
    assert loaded(shop) == EACH_ROW_ONCE


def test_recovering_lost_messages_without_ids_repeats_none_that_arrived(account, shop):
    shop.deploy(for_an_extended_client)
    send_without_an_id(shop, range(20))
    account.function("consumer").enabled = False
    send_without_an_id(shop, range(20, 40))
    shop.queue.purge()
    account.function("consumer").enabled = True

    is_warned = "other sender must repeat only what your tables lack" in section("Recover lost messages")
    send_without_an_id(shop, EACH_ROW_ONCE - loaded(shop) if is_warned else range(40))
    assert loaded(shop) == EACH_ROW_ONCE


@pytest.mark.parametrize("days, is_known", [(15, True), (45, False)])
def test_republishing_a_partial_load_applies_each_row_once_even_if_its_row_has_expired(account, shop, days, is_known):
    shop.deploy()
    shop.dead_letter("file", csv_file(40), good_rows=20)
    account.wait(days=days)

    assert (account.cli("inbox show file").exit_code == 0) == is_known
    if not is_known and "`inbox show ID` no longer finds it" in section("Republish an event"):
        shop.publish("rest", file_of(EACH_ROW_ONCE - loaded(shop)))
    else:
        shop.invariants.repeats = set(shop.applied())  # leave any repeats to the assertion
        shop.publish("file", csv_file(40))
    assert loaded(shop) == EACH_ROW_ONCE


def for_version_two(stack):
    pipeline(stack, event_types={"OrderPlaced": [2]})


@pytest.mark.parametrize(
    "fields", [{}, {"domain_ref": {"shop": "paris"}}, {"attributes": {"region": "eu"}}], ids=["version", "ref", "label"]
)
def test_a_new_event_arrives_with_the_originals_fields(account, shop, monkeypatch, fields):
    def handle(message, _tx):
        received.append((message.event_version, dict(message.domain_ref), message.attributes.get("region")))

    received = []
    monkeypatch.setattr(HANDLER.replace(":", "."), handle)
    shop.deploy(for_version_two)
    shop.publish("original", csv_file(3), event_version=2, **fields)
    account.wait(seconds=5)

    advice = section("Republish an event")
    if fields and "If it has no `domain_ref` or attributes, you can use this command" in advice:
        with account.process({}):
            Producer.from_stack(NAME).publish(event("new", csv_file(3), event_version=2, **fields))
    else:
        send_with_the_command(account, "orders", "OrderPlaced", *["--event-version=2"] * ("--event-version" in advice))
    account.wait(seconds=5)
    assert received == [received[0]] * 2


def send_with_the_command(account, consumer, event_type, *options):
    """Send three rows with the runbook's command."""
    Path("new.csv").write_bytes(csv_file(3))
    (command,) = [line for line in commands_in(section("Republish an event")) if " send " in line]
    values = {"FILE": "new.csv", "NAME": consumer, "TENANT": TENANT, "TYPE": event_type}
    account.cli(" ".join(values.get(word, word) for word in command.split()), *options)


# --- Dropped files --------------------------------------------------------------------------------------------------


def for_files(stack, *, prefix="in/", event_type="FileDropped", **options):
    drops = s3.Bucket(stack, "Drops")
    pipeline(stack, **options).load_from(drops, prefix=prefix, tenant_id=TENANT, event_type=event_type, once_per="name")


def drop(shop, key, content):
    shop.account.aws.s3.put_object(Bucket=shop.settings.load_from[0].bucket, Key=key, Body=content)
    shop.account.wait(seconds=0.5)


def withdraw(shop, key):
    shop.account.aws.s3.delete_object(Bucket=shop.settings.load_from[0].bucket, Key=key)


@on_postgres
@from_each_source
@pytest.mark.parametrize("correction", ["in/a.csv", "in/b.csv"])
def test_a_withdrawn_files_correction_leaves_each_row_once(account, shop, store_url, source, correction):
    shop.deploy(for_files, database_url=store_url)
    shop.error, shop.good_rows = ConnectionError(), 20
    drop(shop, "in/a.csv", csv_file(30))
    shop.error = None
    withdraw(shop, "in/a.csv")
    account.wait(minutes=20)
    committed = list(shop.applied())
    advice = printed(account, "dlq redrive") if source == "CLI" else section("MissingPayload")
    assert "newer upload corrects" in advice

    drop(shop, correction, csv_file(40))
    delete_the_dead_letter(shop)
    if correction != "in/a.csv" or "keep the committed items" not in advice:
        execute(shop, "DELETE FROM effect WHERE name = ANY(%s)", [committed])
    assert loaded(shop) == EACH_ROW_ONCE


def two_consumers_with_different_suffixes(stack):
    drops = s3.Bucket(stack, "Drops")
    DomainTable(stack, "Effects", sort_key="sk")
    for name, suffix in zip(CONSUMERS, (".csv", ""), strict=True):
        consumer = ClaimCheckPipeline(stack, name, handler=HANDLER, handler_package=HANDLER_PACKAGE)
        consumer.load_from(drops, prefix="in/", suffix=suffix, tenant_id=TENANT, once_per="name")


def test_a_file_that_one_consumer_ignored_is_loaded_once_by_both(account, monkeypatch):
    system = Subscribers(account, monkeypatch)
    account.deploy(two_consumers_with_different_suffixes)
    system.upload(csv_file(3), "a.CSV")
    assert [found["state"] for found in system.report("find --id a.CSV")["events"]] == ["IGNORED"]

    if "send it only to this consumer" in row_about("IGNORED"):
        send_with_the_command(account, "billing", "FileDropped")
    else:
        system.upload(csv_file(3), "a.csv")
    system.drain()
    assert [system.applied(name) for name in CONSUMERS] == [list("012")] * 2


# --- Starting a load over -------------------------------------------------------------------------------------------


def how_to_start_over(shop, source):
    if source == "runbook":
        return with_links(section("Finish a partial load"))
    return printed(shop.account, "dlq delete --id", shop.dlq.messages[0].id)


@on_postgres
@from_each_source
def test_starting_a_sales_history_over_books_it_for_the_same_shop(shop, store_url, monkeypatch, source):
    def history(cents):
        return "".join(["line,article,cents\n", *(f"{line},tea,{cents}\n" for line in range(40))]).encode()

    monkeypatch.setattr(HANDLER.replace(":", "."), sales.handle)
    shop.deploy(for_files, database_url=store_url, prefix="history/", event_type=sales.HISTORY_EXPORTED)
    execute(shop, sales.TABLES + b"ALTER TABLE past_sale ADD CHECK (cents = 5 OR line < 20)")
    drop(shop, "history/paris.csv", history(cents=500))
    assert execute(shop, "SELECT shop, sold FROM article_total") == [("paris", 20)]

    example = re.search(r"`history/paris\.csv` becomes `(.+?)`", how_to_start_over(shop, source))
    execute(shop, "TRUNCATE past_sale, article_total")
    delete_the_dead_letter(shop)
    drop(shop, example[1] if example else "history/paris-2.csv", history(cents=5))
    withdraw(shop, "history/paris.csv")
    assert execute(shop, "SELECT shop, sold, cents FROM article_total") == [("paris", 40, 200)]


def for_files_with_an_outbox(stack, **options):
    orders = pipeline(stack, **options)
    orders.load_from(s3.Bucket(stack, "Drops"), prefix="in/", tenant_id=TENANT, once_per="name")
    Outbox(stack, "Outbox", destinations={"next": orders}, store=orders.inbox.table, handler_package=HANDLER_PACKAGE)


@on_postgres
@from_each_source
@pytest.mark.parametrize("has_own_row", [True, False], ids=["own row", "AlreadyStaged"])
def test_starting_a_load_over_keeps_the_bookings_of_its_staged_events(
    shop, store_url, monkeypatch, source, has_own_row
):
    def save(rows, tx):
        for row in rows:
            if row["number"] == "wrong":
                raise Broken("a bad row")
            tx.connection.execute("INSERT INTO effect VALUES (%s)", [f"line/{row['number']}"])
            if is_new(row["number"], tx):
                tx.connection.execute("INSERT INTO effect VALUES (%s)", [f"booking/{row['number']}"])

    def is_new(number, tx):
        is_staged = False
        with suppress(AlreadyStaged):
            outbox.stage(Event.json({}, event_type="Booked", tenant_id=TENANT, message_id=number), tx)
            is_staged = True
        if has_own_row:
            return tx.connection.execute("INSERT INTO booked VALUES (%s) ON CONFLICT DO NOTHING", [number]).rowcount
        return is_staged

    def handle(message, tx):
        if message.event_type != "Booked":
            tx.load(message.rows(), save, BATCH_ROWS)

    monkeypatch.setattr(HANDLER.replace(":", "."), handle)
    shop.deploy(for_files_with_an_outbox, database_url=store_url)
    execute(shop, "CREATE TABLE booked (number text PRIMARY KEY)")
    with shop.account.process(shop.account.function("outbox_sweep").variables):
        outbox = StagingOutbox.from_environment()
    drop(shop, "in/a.csv", file_of([*range(20), "wrong"]))

    is_warned = "Keep the writes that your handler [skips for a repeat]" in how_to_start_over(shop, source)
    execute(shop, "DELETE FROM effect WHERE name LIKE 'line/%'" if is_warned else "DELETE FROM effect")
    delete_the_dead_letter(shop)
    drop(shop, "in/2/a.csv", csv_file(40))
    assert shop.applied() == {f"{kind}/{number}": 1 for kind in ("line", "booking") for number in range(40)}


def test_the_advice_for_deleting_a_failed_rerun_keeps_a_duplicate_out(account, shop):
    shop.deploy()
    shop.publish("a")
    account.wait(minutes=1)
    shop.error = Broken("a bug")
    account.cli("inbox rerun --go --before", iso(account.clock.now()))
    shop.dead_letter("b")
    assert "reopened" not in account.cli("dlq delete --id b").output
    assert "reopened" in account.cli("dlq delete --id a --go").output
    account.cli("inbox skip a --go")
    shop.publish("a")
    account.wait(minutes=1)
    assert shop.applied() == {"a": 1}


def test_inbox_show_has_the_version_that_republishing_needs(shop):
    shop.deploy()
    shop.dead_letter("dead", event_version=7)
    shop.publish("completed", event_version=7)
    shop.account.wait(seconds=1)
    for name in ("dead", "completed"):
        assert re.search(r"event version +7", shop.account.cli(f"inbox show {name} --tenant {TENANT}").output)


def test_erase_names_the_key_of_a_plain_body_whose_id_matches_nothing(shop):
    shop.deploy(foreign=ForeignMessages(tenant_id=TENANT, event_type="T", allow_unverified=True))
    shop.dlq.send({"MessageBody": "secret"})
    (plain,) = (event["eventId"] for event in shop.report("find")["events"])
    assert "`message-`" in shop.account.cli(f"erase --tenant {TENANT} --id {plain}").output
    assert shop.report(f"erase --tenant {TENANT} --id message-{plain} --go")["unmatchedIds"] == []
    assert not shop.dlq.messages
