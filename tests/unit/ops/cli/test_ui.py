"""The pages of ``claim-check ui`` on fakes. `tests/integration/incidents/test_screens.py` uses them in a browser."""

import html
import json
import random
import re
import shlex
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from flask import Flask, request, request_finished
from jinja2 import FileSystemBytecodeCache

from claim_check.errors import InvalidPayload, PermanentError, ReadRefused, Unavailable
from claim_check.inbox import PAUSED
from claim_check.inbox.rows import Position
from claim_check.messages.delivery import Delivery
from claim_check.outbox import wiring
from claim_check.settings import RelaySettings
from claim_check.spec.tables import dead_letter_key
from claim_check.testing.clock import START
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.dlq.role import ConsumerRole
from claim_check_ops.operations.events import inspector
from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage
from claim_check_ops.operations.events.inspector import MessageInspector
from claim_check_ops.operations.events.payload_checks import PayloadCheck
from claim_check_ops.operations.events.row_views import deletion_note
from claim_check_ops.operations.find import consumers
from claim_check_ops.shell.terminal import wrapped_command
from claim_check_ops.shell.text import iso
from claim_check_ops.ui import dead_letter_pages, formats, message_pages, pages, receiver
from claim_check_ops.ui.message_pages import LogLine
from claim_check_ops.ui.server import serve
from tests.support import status_world
from tests.support.browser import Browser
from tests.support.dlq_world import DlqWorld, broken
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.fakes.outbox_table import FakeOutboxTable
from tests.support.harness import documents
from tests.support.in_flight import limit_in_flight
from tests.support.outbox_rows import row_of
from tests.support.status_world import VARIABLES, row

MARKUP = "<b>'\"&amp;$(x)"
LOAD = "f" * 64 + "@1/4200"
FUTURE = 1e10
"""Outbox rows are judged by the real clock."""


def every_row(inbox, _wanted):
    return list(inbox.rows_by_key.values())


class Console:
    """The pages of one consumer, and how often they have received from its dead-letter queue."""

    def __init__(self, app, monkeypatch):
        self.command = status_world.Command(monkeypatch)
        self.world = DlqWorld()
        self.client = app.test_client()
        self.reads = 0
        sources = DeadLetterQueue.sources

        def counting(*arguments, **options):
            self.reads += 1
            return sources(*arguments, **options)

        monkeypatch.setattr(DeadLetterQueue, "of", classmethod(lambda cls, *_, **__: cls(**vars(self.world.dlq()))))
        monkeypatch.setattr(DeadLetterQueue, "sources", counting)
        monkeypatch.setattr(consumers, "shared", lambda: SimpleNamespace(sqs=self.command.services.sqs))
        monkeypatch.setattr(FakeInboxReader, "changed_rows", every_row, raising=False)
        monkeypatch.setattr(message_pages, "log_lines", lambda *_: [])

    def get(self, address, *, status=200, **query):
        response = self.client.get(address, query_string=query or None, follow_redirects=True)
        assert response.status_code == status, response.text
        return response.text

    def redrive(self, preview):
        """Start the redrive of a preview, and wait for its end."""
        (action,) = values(preview, r'action="(/redrive[^"]*)"')
        self.world.work_with()
        assert self.client.post(action).status_code == 303
        for thread in self.receiver.redrives.values():
            thread.join()


@pytest.fixture(scope="module")
def compiled_templates(tmp_path_factory):
    return FileSystemBytecodeCache(str(tmp_path_factory.mktemp("templates")))


@pytest.fixture
def console(monkeypatch, compiled_templates):
    monkeypatch.setattr(Flask, "jinja_options", {"bytecode_cache": compiled_templates})  # also for `serve`
    app = Flask(pages.__name__)
    app.testing = True
    with closing(pages.Pages(app, local=False)) as made:
        console = Console(app, monkeypatch)
        console.receiver = made._receiver
        yield console


def values(page, pattern):
    return [html.unescape(value) for value in re.findall(pattern, page)]


def boxes(page):
    return values(page, r'type="checkbox" name="\w+" value="([^"]*)"')


def field(page, name):
    return values(page, rf'type="hidden" name="{name}" value="([^"]*)"')[0]


def text(page):
    return " ".join(html.unescape(re.sub("<[^>]*>", " ", page.partition("<main")[2])).split())


def test_paging_uses_one_snapshot_while_the_queue_changes(console):
    console.world.dead(30)
    before = console.world.dead_ids()
    first = console.get("/dead-letters")
    assert "out of date" not in first
    console.world.dead(2)
    second = console.get("/dead-letters", snapshot=field(first, "snapshot"), page=2)
    assert (len(boxes(first)), sorted(boxes(first) + boxes(second))) == (25, sorted(before))
    assert "This list is out of date. The number of messages in the queue has changed from 30 to 32." in text(second)
    assert console.reads == 1
    assert console.world.all_visible()


@pytest.mark.parametrize("page, shown", [("0", "1"), ("x", "1"), ("99", "2")])
def test_out_of_range_page_number_shows_the_nearest_page(console, page, shown):
    console.world.dead(26)
    snapshot = field(console.get("/dead-letters"), "snapshot")
    assert f"Page {shown} of 2" in console.get("/dead-letters", snapshot=snapshot, page=page)


def test_dead_letter_list_warns_if_it_is_partial_old_or_expired(console, monkeypatch):
    monkeypatch.setattr(dead_letter_pages, "DEFAULT_SAMPLE", 2)
    console.world.dead(5)
    partial = console.get("/dead-letters")
    assert "This list is partial. It has 2 messages. About 3 more were not read." in text(partial)
    whole = console.get(values(partial, r'href="([^"]*)">Read all')[0])
    assert (len(boxes(whole)), "partial" in whole) == (5, False)
    console.world.clock.sleep(301)
    assert "It is more than 5 minutes old" in console.get("/dead-letters", snapshot=field(whole, "snapshot"))
    assert "The earlier list has expired" in console.get("/dead-letters", snapshot="gone", page=3)


def test_refreshing_the_consumer_page_does_not_reread_the_dlq(console):
    console.world.dead(1)
    (source,) = values(console.get("/consumer"), 'data-source="([^"]*)"')
    assert "HandlerFailed" in console.get(source)
    assert console.reads == 1


def test_a_bulk_redrive_sends_only_the_messages_that_match_the_filter(console):
    world = console.world
    world.dead(2)
    world.die(world.send(replace(world.envelope(b"1", identity="Wanted-1", inline=True), event_type="Other")))
    world.put_dead("no envelope")
    snapshot = field(console.get("/dead-letters"), "snapshot")
    by_id = console.get("/dead-letters", snapshot=snapshot, text=" wanted ")
    assert (len(boxes(by_id)), "redrive of all" in by_id) == (1, False)
    assert "No message matches" in console.get("/dead-letters", snapshot=snapshot, tenant="nobody")
    by_type = console.get("/dead-letters", snapshot=snapshot, type="Other")
    assert boxes(by_type) == boxes(by_id)
    others = set(world.dead_ids()) - set(boxes(by_type))
    console.redrive(console.get(values(by_type, r'href="(/preview[^"]*)"')[0]))
    assert set(world.dead_ids()) == others


def test_exactly_the_selected_messages_are_redriven(console):
    console.world.dead(5)
    listed = console.get("/dead-letters")
    selected, others = boxes(listed)[1:4:2], boxes(listed)[::2]
    preview = console.get("/preview", only="selected", id=[*selected, "gone"])
    assert "1 selected message was not found" in preview
    assert "gone" not in values(preview, r'action="(/redrive[^"]*)"')[0]
    console.redrive(preview)
    assert sorted(console.world.dead_ids()) == sorted(others)
    assert "You have redriven or deleted" in console.get("/dead-letters", snapshot=field(listed, "snapshot"))


@pytest.mark.parametrize("scope", ["all", "group", "selection"])
def test_a_redrive_sends_no_message_that_arrived_after_its_preview(console, scope):
    world = console.world
    world.dead(1)
    queries = {"all": {}, "group": {"reason": "HandlerFailed"}, "selection": {"id": world.dead_ids()}}
    preview = console.get("/preview", **queries[scope])
    world.redriver().run()  # a colleague
    world.dead(1)
    newer = world.dead_ids()
    console.redrive(preview)
    assert world.dead_ids() == newer


def test_confirming_a_redrive_sends_nothing_if_its_preview_listed_only_deletions(console):
    world = console.world
    (sent,) = world.dead(1)
    world.send(sent.envelope)
    world.settle(lambda: world.consumer(documents))
    (obsolete,) = world.dead_ids()
    preview = console.get("/preview")
    assert "Will be sent 0" in text(preview)
    world.dead(1)
    newer = [identity for identity in world.dead_ids() if identity != obsolete]
    console.redrive(preview)
    assert world.dead_ids() == newer
    assert "0 of 0 messages sent" in text(console.get("/progress", run=next(iter(console.receiver.redrives))))


def test_redrive_skips_a_message_that_became_sendable_after_the_preview(console, monkeypatch):
    console.world.dead(2)
    first, _ = console.world.dead_ids()
    with monkeypatch.context() as patch:
        patch.setattr(
            inspector,
            "check_payload",
            lambda _settings, _objects, message: PayloadCheck(state="missing" if message.id == first else "readable"),
        )
        preview = console.get("/preview")
    console.redrive(preview)
    assert console.world.dead_ids() == [first]


def test_redrive_rejects_an_expired_preview_but_works_without_a_preview(console):
    console.world.dead(1)
    response = console.client.post("/redrive?preview=gone")
    assert (response.status_code, console.receiver.redrives) == (400, {})
    assert "This preview has expired" in response.text
    console.redrive('action="/redrive?reason=HandlerFailed&amp;limit=1"')
    assert console.world.dead_ids() == []


@pytest.mark.parametrize("selected, overtaking", [([4], 1), ([2, 4], 2), ([0, 4], 1), ([0, 2], 0), ([1], 0)])
def test_a_preview_warns_if_a_message_overtakes_its_fifo_group(console, selected, overtaking):
    console.world = DlqWorld(fifo=True)
    console.world.dead(5, groups=2)
    groups = console.world.queue.messages(console.world.dlq_url)
    by_group = sorted(groups, key=lambda message: message.message.group_id)
    ids = dict(zip((0, 2, 4, 1, 3), (message.sqs_message_id for message in by_group), strict=True))
    shown = text(console.get("/preview", id=[ids[number] for number in selected]))
    assert shown.count("It overtakes an earlier message") == overtaking
    assert ("would be processed out of order" in shown) == bool(overtaking)
    assert "can overwrite what later events have written" in shown


@pytest.mark.parametrize("query", ["only=selected", "id=", "id=a&id=", "tenant=+"])
def test_redrive_rejects_an_empty_selection(console, query):
    console.world.dead(1)
    assert "Fix:" in console.get(f"/preview?{query}", status=400)
    assert console.client.post(f"/redrive?{query}").status_code == 400
    assert console.receiver.redrives == {}


def test_a_long_fifo_group_is_named_and_the_result_counts_what_the_preview_missed(console):
    console.world = DlqWorld(fifo=True)
    console.world.dead(25)
    assert text(console.get("/dead-letters")).count("group g-0") == 10
    console.redrive(console.get("/preview"))
    (run,) = console.receiver.redrives
    assert "could not receive about 15 more messages" in text(console.get("/progress", run=run))


def test_the_command_for_a_failed_canary_sends_it_and_the_other_messages_are_linked(console):
    console.world = world = DlqWorld(fifo=True)
    second = world.dead(2)[1].envelope.message_id
    world.work_with = lambda: DlqWorld.work_with(world, broken, max_attempts=1)
    console.redrive(console.get("/preview"))
    (run,) = console.receiver.redrives
    page = console.get("/progress", run=run)
    assert re.search("inbox rerun --id event-1 [^.]*--go", text(page))
    (link,) = values(page, f'<li><a href="([^"]*)">{second}<')
    assert f"Message {second} Dead-lettered" in text(console.get(link))


def test_closing_the_console_ends_a_read_and_releases_its_messages(console):
    world = console.world
    world.dead(30)
    is_reading = threading.Event()

    def wait_for_ctrl_c():
        is_reading.set()
        assert console.receiver._closing.wait(60)

    world.faults.on("receive_batch", wait_for_ctrl_c)
    with ThreadPoolExecutor(1) as requests:
        read = requests.submit(console.receiver.guarded(world.dlq()).sample)
        assert is_reading.wait(60)
        console.receiver.close()
    assert isinstance(read.exception(), Unavailable)
    assert (len(world.queue.receives), world.all_visible()) == (1, True)


def test_pages_do_not_read_the_dlq_during_a_redrive(console, monkeypatch):
    console.world.dead(1)
    monkeypatch.setattr(receiver, "redrives_of", lambda *_: ["redrive 1"])
    assert "A redrive is reading this queue" in console.get("/dead-letters", status=400)
    assert "The dead-letter queue was not searched" in console.get("/message", id="a")
    found = console.get("/search", id="a")
    assert ("The search is incomplete" in found, "No matching event" in found) == (True, False)
    assert console.reads == 0


def test_a_page_says_to_sign_in_again_once_exported_credentials_expire(console, monkeypatch):
    expired = RuntimeError("Credentials were refreshed, but the refreshed credentials are still expired.")
    monkeypatch.setattr(DeadLetterQueue, "sample", Mock(side_effect=expired))
    assert "sign in again" in console.get("/consumer", status=502)


def test_consumer_page_renders_even_if_the_dlq_is_unreadable(console, monkeypatch):
    console.command.rows(row("IN_PROGRESS", "running"))
    monkeypatch.setattr(DeadLetterQueue, "sample", Mock(side_effect=Unavailable("SQS did not respond")))
    shown = text(console.get("/consumer"))
    assert "The dead-letter queue cannot be read. SQS did not respond" in shown
    assert "running DocumentUploaded In progress" in shown


@pytest.mark.parametrize(
    "load, state, moves",
    [
        (row("IN_PROGRESS", "a", fingerprint=LOAD), "In progress", True),
        (row("IN_PROGRESS", "a", fingerprint=LOAD, lease_until=START - 1), "Overdue", False),
        (row("FAILED", "a", fingerprint=LOAD, last_code=PAUSED), "Paused", False),
    ],
)
def test_load_progress_bar_has_no_total_and_animates_only_while_running(console, load, state, moves):
    console.command.rows(load)
    for page in (console.get("/consumer"), console.get("/message", id="a")):
        (bar,) = re.findall("<progress[^>]*>", page)
        assert ("value" in bar, "halted" in bar) == (False, not moves)
        assert "4,200 items committed · total unknown" in text(page)
        assert f">{state}</span>" in page
        assert "data-refresh" in page or not moves


def test_page_of_a_paused_load_warns_that_skipping_keeps_committed_items(console):
    paused = row("FAILED", "a", fingerprint=LOAD, last_code=PAUSED)
    console.command.rows(paused)
    shown = text(console.get("/message", id="a"))
    assert "saves a copy in the inbox row before it deletes the message" in shown
    assert "The committed items (4,200) stay in your tables." in shown
    assert "failed" not in shown.lower()


def test_page_of_a_dead_lettered_load_warns_against_loading_it_twice(console):
    console.world.dead(1)
    ((key, dead),) = console.world.table.rows.items()
    console.world.table.rows[key] = replace(dead, fingerprint=dead.fingerprint_at(Position(1, 1500, "digest")))
    (identity,) = console.world.dead_ids()
    for page in (console.get("/consumer"), console.get("/message", id=identity)):
        assert re.search("1,500 items are committed. Sending .* would load them twice", text(page))
        assert "use <code>claim-check dlq replace</code>" in page
        assert f"claim-check dlq replace {identity} FILE" in values(page, 'data-copy="([^"]*)"')


@pytest.mark.parametrize("name", ["Scan 9.41\u202fAM.pdf", "a\u00a0b\u3000c.csv", "a\u200cb.csv"])
def test_a_search_box_keeps_what_was_typed(console, name):
    console.world.dead(1)
    assert values(console.get("/search", id=name), '<input name="id" value="([^"]*)"') == [name]
    assert values(console.get("/dead-letters", text=name), '<input name="text" value="([^"]*)"') == [name]


@pytest.mark.parametrize("name", ["Scan 9.41\u202fAM.pdf", 'it\'s\u00a0"$HOME".csv', "a'\u202e\x1b[2Jb\\n.csv"])
def test_a_command_works_when_it_is_pasted(console, name):
    page = console.get("/search", id=name)
    copied = values(page, 'data-copy="([^"]*)"')[-1]
    shown = values(page, '<div class="command"><code>(.*?)</code>')[-1]
    printed = "\n".join(wrapped_command(shlex.join(["claim-check", "find", "--id", name]), indent=0))
    for line in (copied, shown, printed):
        assert "\x1b" not in line
        script = f'claim-check() {{ printf %s "$3"; }}; {line}'
        assert subprocess.check_output(["bash", "-c", script]).decode() == name  # noqa: S607 - only prints


def test_a_search_is_paged_and_filtered_without_another_scan(console):
    done = [row("COMPLETED", f"done-{number}", updated_at=START - number) for number in range(30)]
    console.command.rows(*done, row("FAILED", "failed"), row("COMPLETED", "old", updated_at=START - 9000))
    first = console.get("/search", tenant=" t-1 ", since="2h")
    assert "All 31 Completed 30 Failed 1" in text(first)
    assert "claim-check find --tenant t-1 --since 2h" in values(first, 'data-copy="([^"]*)"')
    assert "Message done-0 Completed" in text(console.get(values(first, r'href="(/message[^"]*)"')[0]))
    console.command.rows()
    kept = {"tenant": "t-1", "since": "2h", "result": field(first, "result")}
    assert len(values(console.get("/search", **kept, page=2), r'href="(/message[^"]*)"')) == 6
    assert values(console.get("/search", **kept, state="FAILED"), r'href="/message[^"]*">(.*?)<') == ["failed"]
    assert "No matching event is recorded" in console.get("/search", **{**kept, "since": "3h"})


@pytest.mark.parametrize(
    "query, message", [("since=noon", "is not an age or a time"), ("since=1h&before=2h", "time range is empty")]
)
def test_invalid_search_time_shows_an_error_and_keeps_the_input(console, query, message):
    page = console.get(f"/search?{query}", status=400)
    assert message in page
    assert re.search('name="since" value="(noon|1h)"', page)


def test_user_supplied_markup_is_escaped(console):
    world = console.world
    world.die(world.send(world.envelope(identity=MARKUP)))
    console.command.rows(row("FAILED", MARKUP, last_code="Mine", last_message=f"{MARKUP}\u202e", group_id=MARKUP))
    listed = console.get("/dead-letters", text=MARKUP)
    searched = console.get("/search", id=MARKUP)
    shown = [listed, searched, console.get("/consumer"), console.get("/message", id=MARKUP)]
    shown += [console.get("/preview", id=boxes(listed)), console.get("/preview", error=MARKUP)]
    for page in shown:
        assert MARKUP in text(page)
        assert ("<b>" in page, "\u202e" in page) == (False, False)
    assert shlex.split(values(searched, 'data-copy="([^"]*)"')[-1]) == ["claim-check", "find", "--id", MARKUP]
    assert boxes(console.get(values(listed, r'href="([^"]*)">Read again')[0])) == boxes(listed)


@pytest.fixture
def outbox_table(console, monkeypatch):
    """Replaces the console's functions with a relay, and returns its table."""
    for name in VARIABLES:
        monkeypatch.delenv(name)
    producer = {"queue_url": status_world.QUEUE, "bucket": "bucket", "before_send_seconds": "3600"}
    destinations = {"invoices": {"producer": producer}}
    relay = RelaySettings.to_environment(name="outbox", table="outbox", ttl_seconds=60, destinations=destinations)
    console.command.services.functions.functions = {"relay": relay}
    table = FakeOutboxTable()
    monkeypatch.setattr(wiring, "outbox_table", lambda *_: table)
    monkeypatch.setattr("claim_check_ops.operations.outbox.shared", lambda: SimpleNamespace(s3=None))
    return table


def test_an_outbox_retries_rows_in_the_order_in_which_they_failed(console, outbox_table):
    for number in range(3):  # the transaction that staged its row first committed last
        times = {"staged_at": FUTURE - number, "updated_at": FUTURE + number}
        outbox_table.items[f"k{number}"] = row_of(
            key=f"k{number}", message_id=f"event-{number}", state="FAILED", payload_key=None, **times
        )
    shown = boxes(console.get("/outbox", function="relay"))
    result = console.client.post("/retry?function=relay", data={"key": shown}).text
    assert (shown, re.findall(r"event-\d", result)) == (["k2", "k1", "k0"], ["event-0", "event-1", "event-2"])


def test_an_outbox_retries_and_discards_only_what_is_selected(console, outbox_table):
    table = outbox_table
    assert "Everything is sent" in console.get("/outbox", function="relay")
    for number, state in enumerate(("PENDING", "FAILED", "FAILED", "FAILED")):
        staged = row_of(key=f"k{number}", state=state, staged_at=FUTURE + number, payload_key=None, last_message=MARKUP)
        table.items[staged.key] = replace(staged, due_at=FUTURE)
    page = console.get(values(console.get("/"), r'href="(/outbox[^"]*)"')[0])
    assert (boxes(page), MARKUP in text(page)) == (["k1", "k2", "k3", "k0"], True)
    assert text(page).count("Next attempt in") == 1
    confirmation = console.get("/confirm-discard", function="relay", key=["k0", "k2"])
    assert "Discard 1 message? 1 selected message is left out." in text(confirmation)
    assert table.items["k2"].state == "FAILED"
    console.client.post("/discard?function=relay", data={"key": field(confirmation, "key")})
    assert (
        "2 of 3 messages retried" in console.client.post("/retry?function=relay", data={"key": ["k0", "k1", "?"]}).text
    )
    assert console.client.post("/retry?function=relay").status_code == 400
    assert [staged.state for staged in table.items.values()] == ["PENDING", "PENDING", "DISCARDED", "FAILED"]


@pytest.mark.parametrize("address, parameter", [("/outbox", "row"), ("/confirm-discard", "key")])
def test_an_outbox_does_not_show_the_row_of_another_that_shares_its_table(console, outbox_table, address, parameter):
    outbox_table.shared = True
    outbox_table.scheduled_destinations = set
    for name in ("invoices", "audit"):
        outbox_table.items[name] = row_of(key=name, destination=name, state="FAILED", message_id=f"event-of-{name}")
    ours, theirs = (text(console.get(address, function="relay", **{parameter: key})) for key in outbox_table.items)
    assert "event-of-invoices" in ours
    assert ("event-of-audit" in theirs, "It belongs to another outbox." in theirs) == (False, True)


def test_an_outbox_shows_when_a_delayed_event_is_due_and_discards_it(console, outbox_table):
    outbox_table.items["k"] = row_of(key="k", state="SCHEDULED", due_at=FUTURE, payload_key=None)
    page = console.get("/outbox", function="relay")
    assert (boxes(page), "Due in" in text(page)) == (["k"], True)
    confirmation = console.get("/confirm-discard", function="relay", key=["k"])
    assert re.search(r"Discard 1 message\? .* due in", text(confirmation))
    console.client.post("/discard?function=relay", data={"key": field(confirmation, "key")})
    assert outbox_table.items["k"].state == "DISCARDED"


@pytest.mark.parametrize(
    "seconds, words",
    [
        (-59, "just now"),
        (-60, "1 minute ago"),
        (-7300, "2 hours ago"),
        (30, "in less than a minute"),
        (-7100, "118 minutes ago"),
        (47 * 3600, "in 47 hours"),
        (3e5, "in 3 days"),
    ],
)
def test_times_are_shown_as_relative_with_the_exact_time_on_hover(monkeypatch, seconds, words):
    monkeypatch.setattr("time.time", lambda: 1_783_332_000 - seconds)
    expected = f'<time datetime="2026-07-06T10:00:00Z" title="2026-07-06T10:00:00Z">{words}</time>'
    assert formats.relative_time(1_783_332_000) == formats.relative_time("2026-07-06T10:00:00Z") == expected


def test_error_page_states_the_cause_once_and_gives_a_fix(console):
    shown = text(console.get("/consumer", function="missing", status=400))
    assert re.search("Function missing does not exist .* Fix: check", shown)
    assert shown.count("account") == 1
    assert "Page not found" in console.get("/nothing", status=404)


def test_a_skipped_event_is_not_shown_as_completed(console):
    skipped = row("COMPLETED", "a", last_code="Skipped", last_message="skipped by ann: bad total")
    console.command.rows(skipped)
    page = console.get("/message", id=skipped.key)
    assert "Message a Skipped" in text(page)
    assert "skipped, not processed. skipped by ann: bad total" in text(page)
    with console.client.get(values(page, r'rel="icon" href="([^"]*)"')[0]) as icon:
        assert icon.mimetype == "image/svg+xml"


def test_the_page_for_invalid_files_recommends_dlq_replace_first_and_lists_partial_loads(console):
    console.world.dead(2)
    first, second = console.world.table.rows.values()
    console.world.table.rows[second.key] = replace(second, fingerprint=second.fingerprint_at(Position(1, 1699)))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(DeadLetteredMessage, "reason", "InvalidPayload")
        shown = text(console.get("/consumer"))
    assert shown.index("dlq replace") < shown.index("only after the handler has changed") < shown.index("dlq redrive")
    assert f"Partly loaded: {second.message_id} of tenant {second.tenant_id}, 1,699 items committed" in shown
    assert f"Partly loaded: {first.message_id} " not in shown


def test_dead_letter_pages_show_the_redrive_deadline(console):
    console.world.dead(1)
    (identity,) = console.world.dead_ids()
    assert "Retention ends in 12 d" in text(console.get("/consumer"))  # 30 days, less those of both queues
    assert "Redrive by 2026-07-18T" in text(console.get("/message", id=identity))


def test_each_page_says_that_it_ended_at_the_in_flight_limit(console, monkeypatch):
    console.world.dead(30)
    limit_in_flight(console.world, 20, monkeypatch)
    first, *_, last = console.world.dead_ids()
    for address in ("/dead-letters?all=yes", "/consumer", "/preview", f"/message?id={last}", f"/search?id={last}"):
        assert "120,000 messages in flight" in console.get(address), address
    assert "summary warn" not in console.get("/preview", id=first)


def test_only_the_page_of_a_message_has_the_fix_and_the_frames(console, monkeypatch):
    console.world.dead(1)
    ((key, dead),) = console.world.table.rows.items()
    console.world.table.rows[key] = replace(dead, last_message="line 3 is empty. Fix: fill it in")
    for summary in (console.get("/consumer"), console.get("/dead-letters")):
        assert "line 3 is empty" in summary
        assert "fill it in" not in summary

    logged = LogLine(frames="builtins.KeyError\n  pricing.py:2 in <lambda>", text="failed")
    monkeypatch.setattr(message_pages, "log_lines", lambda *_: [logged])
    page = console.get("/message", id=console.world.dead_ids()[0])
    assert "Fix: fill it in" in page
    assert "<code>  pricing.py:2 in &lt;lambda&gt;</code>" in page


def test_only_the_page_of_a_message_has_the_whole_of_a_long_error(console):
    error = "a field is wrong, " * 50 + "and the last one"
    console.world.dead(1)
    ((key, dead),) = console.world.table.rows.items()
    console.world.table.rows[key] = replace(dead, last_message=error)
    console.command.services.sqs.queues[status_world.QUEUE] = status_world.VISIBLE
    console.command.rows(row("FAILED", "a", last_code="InvalidPayload", last_message=error))
    for address in ("/", "/consumer", "/dead-letters"):
        page = console.get(address)
        assert ("a field is wrong" in page, "the last one" in page) == (True, False), address
    assert "the last one" in console.get("/message", id=console.world.dead_ids()[0])


def test_the_status_keeps_a_long_fix_that_names_the_denied_write(console):
    error = f"DynamoDB rejected the write. Fix: the transaction needs put on {'Table' * 40}, update on Totals"
    console.command.services.sqs.queues[status_world.QUEUE] = status_world.VISIBLE
    console.command.rows(row("FAILED", "a", last_code="CommitFailed", last_message=error))
    assert "update on Totals" in console.get("/")


def test_overview_says_that_events_are_being_retried(console):
    console.command.services.sqs.queues[status_world.QUEUE] = status_world.VISIBLE
    console.command.rows(row("FAILED", "a", last_code="HandlerFailed"))
    page = console.get("/")
    assert "Events are failing and being retried." in page
    assert "Everything is healthy" not in page


def test_the_progress_page_says_that_the_redrive_waits_for_its_first_message(console):
    world = console.world
    world.dead(2)
    (action,) = values(console.get("/preview"), r'action="(/redrive[^"]*)"')
    waiting, seen = threading.Event(), threading.Event()
    world.busy.meanwhile = lambda: (waiting.set(), seen.wait(60), world.deliver())
    address = console.client.post(action).location
    try:
        assert waiting.wait(60)
        assert "Waiting for the first message to finish." in text(console.get(address))
    finally:
        seen.set()


def test_a_message_that_sqs_moved_is_dated_by_its_last_attempt(console):
    world = console.world
    moved = world.send()
    world.moved_by_sqs(moved)
    world.clock.advance(3600)
    between = world.send()
    world.moved_by_sqs(between)
    world.seed_row(moved, "FAILED", updated_at=world.clock.now() + 1)
    newest_first = text(console.get("/dead-letters"))
    assert newest_first.index(moved.envelope.message_id) < newest_first.index(between.envelope.message_id)
    assert "Last attempt" in text(console.get("/message", id=moved.sqs_message_id))


@pytest.mark.parametrize("address, status", [("/", 200), ("/consumer", 200), ("/dead-letters", 200), ("/gone", 404)])
def test_whichever_page_is_opened_first_names_the_account(console, address, status):
    account = status_world.QUEUE.split("/")[-2]
    assert f'id="location">Account {account}, Region ' in console.get(address, status=status)


@pytest.mark.parametrize("version, shown", [(1, []), (2, ["2"])])
def test_an_event_version_other_than_1_is_shown_by_the_console_and_dlq_show(console, version, shown):
    console.world.dead(1)
    (original,) = console.world.queue.messages(console.world.dlq_url)
    identity = console.world.put_dead(json.dumps(json.loads(original.message.body) | {"eventVersion": version}))
    facts = text(console.get("/message", id=identity)).partition("All fields")[0]
    assert re.findall(r"Event version (\d)", facts) == shown
    assert re.findall(r"event version +(\d)", console.command.run("dlq", "show", identity)[1]) == shown


def test_every_form_that_posts_can_be_recognized_when_it_is_repeated():
    templates = Path(pages.__file__).with_name("templates").glob("*.html")
    lines = [line for path in templates for line in path.read_text(encoding="utf-8").splitlines()]
    forms = [line for line in lines if 'method="post"' in line or "{{ with_reason(" in line]
    assert forms
    assert [form for form in forms if "action_link(" not in form and "{{ action }}" not in form] == []


def test_simultaneous_deletions_get_the_same_page_and_an_error_is_not_remembered(console, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    console.world.dead()
    (action,) = values(console.get("/message", id=console.world.dead_ids()[0]), r'action="(/delete[^"]*)"')

    def submit():
        return console.client.application.test_client().post(action, data={"note": "why"})

    console.world.faults.fail("receive_batch", ReadRefused("denied"))
    assert submit().status_code == 502
    with ThreadPoolExecutor() as pool:
        responses = [pool.submit(submit) for _ in range(4)]
    (page,) = {response.result().text for response in responses}
    (backup,) = tmp_path.glob("deleted-*.jsonl")
    assert backup.name in page


@pytest.mark.parametrize("original_remains", [False, True])
def test_deleting_a_redriven_message_that_no_consumer_started_closes_its_row(
    console, monkeypatch, tmp_path, original_remains
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("claim_check_ops.operations.dlq.queue.WINDOW", 1)
    world = console.world
    world.dead()
    if original_remains:
        world.faults.fail("delete_batch", KeyboardInterrupt())
    world.redriver().run()
    (copy,) = world.queued()
    world.moved_by_sqs(copy)
    world.queue._queue(world.dlq_url).messages.reverse()  # so that the copy is read first
    console.client.post(
        values(console.get("/message", id=copy.sqs_message_id), r'action="(/delete[^"]*)"')[0], data={"note": "why"}
    )
    assert len(world.dead_ids()) == original_remains
    assert [row.last_code == "Deleted" for row in world.table.rows.values()] == [not original_remains]


def test_a_reload_retries_a_deletion_that_could_not_receive_its_message(console, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    console.world.dead()
    (action,) = values(console.get("/message", id=console.world.dead_ids()[0]), r'action="(/delete[^"]*)"')
    (message,) = console.world.queue.messages(console.world.dlq_url)
    message.visible_at = FUTURE
    response = console.client.post(action, data={"note": "why"})
    assert (response.status_code, "Not deleted" in response.text) == (200, True)
    message.visible_at = 0
    console.client.post(action, data={"note": "why"})
    assert console.world.dead_ids() == []


def test_a_form_acts_again_for_another_selection_or_after_its_page_is_reloaded(console, outbox_table):
    for _ in range(2):
        outbox_table.items |= {key: row_of(key=key, state="FAILED", staged_at=FUTURE, payload_key=None) for key in "ab"}
        (action,) = values(console.get("/outbox", function="relay"), r'action="(/retry[^"]*)"')
        for key in "ab":
            console.client.post(action, data={"key": key})
            assert outbox_table.items[key].state == "PENDING"


@pytest.fixture
def double_click(console, chromium, monkeypatch, tmp_path):  # noqa: ARG001 - `console` installs the fakes
    """Clicks a button in a browser, and again just before the response arrives. Returns the text that is shown."""
    monkeypatch.chdir(tmp_path)
    first_is_done, second_is_done = threading.Event(), threading.Event()

    def hold_first_response(*_, **__):
        if request.method == "POST" and first_is_done.is_set():
            second_is_done.set()
        elif request.method == "POST":
            first_is_done.set()
            second_is_done.wait(60)

    def click_twice(page, button, *, reason=""):
        chromium.open(address + page)
        chromium.evaluate("window.left = true")
        if reason:
            chromium.tab_to("Reason")
            chromium.type(reason)
        position = chromium.position_of(button)
        for is_done in (first_is_done, second_is_done):
            chromium.click(position)
            assert is_done.wait(60)
        return chromium.wait("!window.left && document.readyState === 'complete' && document.body.innerText")

    with request_finished.connected_to(hold_first_response), serve(browser=False) as address:
        yield click_twice


@pytest.mark.slow
@pytest.mark.integration
class TestDoubleClick:
    def test_delete_names_the_backup(self, console, double_click):
        console.world.dead()
        shown = double_click(f"message?id={console.world.dead_ids()[0]}", "Delete the message", reason="why")
        (backup,) = Path.cwd().glob("deleted-*.jsonl")
        assert (str(backup) in shown, console.world.dead_ids()) == (True, [])

    def test_skip_reports_success(self, console, double_click):
        console.command.rows(row("FAILED", "event-1"))
        assert "Your reason is in its inbox row" in double_click("message?id=event-1", "Skip the event", reason="why")

    def test_redrive_shows_the_run_that_sent_the_messages(self, console, double_click, monkeypatch):
        def run_to_the_end(redrive):
            threading.Thread.start(redrive)
            redrive.join()

        console.world.dead(2)
        console.world.work_with()
        monkeypatch.setattr(receiver.RedriveThread, "start", run_to_the_end)
        assert "2 of 2 messages sent" in double_click("preview", "Start the redrive")

    @pytest.mark.parametrize(
        "page, button, result", [("outbox", "Retry", "retried"), ("confirm-discard", "Discard", "discarded")]
    )
    def test_an_outbox_action_reports_success(self, outbox_table, double_click, page, button, result):
        outbox_table.items["k"] = row_of(key="k", state="FAILED", staged_at=FUTURE, payload_key=None)
        shown = double_click(f"{page}?function=relay&key=k", button)
        assert (f"1 of 1 message {result}" in shown, "Hurried" in shown) == (True, False)


def retried_message(console):
    world = console.world
    sent = world.send()
    world.deliver(world.consumer(broken))
    world.pass_time()
    (failed,) = (one for one in world.table.rows.values() if one.state == "FAILED")
    console.command.rows(failed)
    return sent, failed


@pytest.mark.parametrize("name", ["sqs_message_id", "key", "message_id"])
def test_a_message_that_sqs_moved_is_shown_as_a_dead_letter(console, name):
    sent, failed = retried_message(console)
    assert "Skip the event" in console.get("/message", id=getattr(failed, name))
    assert console.reads == 0
    console.world.moved_by_sqs(sent)
    page = console.get("/message", id=getattr(failed, name))
    assert ("Preview redrive" in page, "Delete the message" in page, "Skip the event" in page) == (True, True, False)
    assert "Nothing is in progress" in console.get("/consumer")
    assert boxes(console.get("/dead-letters")) == [sent.sqs_message_id]
    assert f"id={sent.sqs_message_id}" in console.get("/search", id=failed.message_id)
    console.redrive(console.get("/preview", id=sent.sqs_message_id))
    assert console.world.dead_ids() == []


def test_a_retried_message_can_be_skipped_beside_dead_letters_or_without_access_to_them(console, monkeypatch):
    console.world.dead()
    _, failed = retried_message(console)
    assert "Nothing is in progress" not in console.get("/consumer")
    assert "Skip the event" in console.get("/message", id=failed.key)
    monkeypatch.setattr(DeadLetterQueue, "sample", Mock(side_effect=ReadRefused))
    assert "Skip the event" in console.get("/message", id=failed.key)


@pytest.mark.parametrize(
    "state, code, shown",
    [
        ("FAILED", "Waiting", "Waiting"),
        ("FAILED", "Rerun", "Waiting"),
        ("COMPLETED", "Erased", "Erased"),
        ("DEAD_LETTERED", "Deleted", "Deleted"),
    ],
)
def test_pages_show_what_a_stored_state_means(console, state, code, shown):
    stored = row(state, "a", last_code=code)
    console.command.rows(stored)
    assert f"Message a {shown}" in text(console.get("/message", id=stored.key))
    assert f"All 1 {shown} 1" in text(console.get("/search", id="a"))
    assert f"{shown} {shown}" not in text(console.get("/search", id="a"))
    assert ">Failed</span>" not in console.get("/consumer")


def test_a_rejected_message_blocks_its_group_from_its_first_attempt(console, monkeypatch):
    monkeypatch.delenv("CLAIM_CHECK_DLQ_URL")
    monkeypatch.setenv("CLAIM_CHECK_QUEUE_URL", f"{status_world.QUEUE}.fifo")
    rejected = row("FAILED", "a", key=dead_letter_key("sqs-a"), last_code="InvalidEnvelope")
    console.command.rows(rejected)
    assert "Message a Blocks its group" in text(console.get("/message", id=rejected.key))


@pytest.fixture
def blocking(console, monkeypatch):
    """Makes the consumer one that blocks its groups, with a message in flight, and a retention of a day."""
    monkeypatch.delenv("CLAIM_CHECK_DLQ_URL")
    monkeypatch.setenv("CLAIM_CHECK_QUEUE_URL", f"{status_world.QUEUE}.fifo")
    attributes = status_world.IN_FLIGHT | {"MessageRetentionPeriod": 86_400}
    console.command.services.sqs.queues[f"{status_world.QUEUE}.fifo"] = attributes


def blocker(code="HandlerFailed", *, sent_at=START - 7200, **fields):
    delivery = Delivery(sqs_message_id="sqs-a", receipt_handle="", body="{}", queue="documents.fifo", sent_at=sent_at)
    return row("FAILED", "a", last_code=code, attempts=5, group_id="ann", **fields).with_copy(None, delivery)


@pytest.mark.usefixtures("blocking")
@pytest.mark.parametrize(
    "stored, advice",
    [
        (blocker(), f"corrected handler.*{iso(START + 840)}.*dlq export.*{iso(START + 79_200)}.*retention of 14 days"),
        (blocker("Rerun", sent_at=START - 90_000), "run it again.*24 h after it was sent"),
        (blocker(updated_at=START - 901), "next attempt is late.*claim-check status"),
        (blocker(sent_at=START - 90_000), "has expired from its queue.*recover-lost-messages"),
        (blocker("Waiting"), "Check what it's waiting for.*the message is lost"),
        (blocker("Conflict", key=dead_letter_key("sqs-a")), "Save it before you skip it.*dlq export"),
        (blocker("UnsupportedVersion", key=dead_letter_key("sqs-a")), "deploy the setting that it needs"),
        (row("IN_PROGRESS", "a", lease_until=START - 1), "corrected handler.*24 h after it was sent"),
    ],
)
def test_a_blocked_group_gets_its_safe_step_and_its_deadline_before_the_skip(console, stored, advice):
    console.command.rows(stored)
    printed = (
        " ".join("".join(console.command.run("inbox", verb, stored.key)[1:]).split()) for verb in ("show", "skip")
    )
    for shown in (text(console.get("/message", id=stored.key)), *printed):
        assert re.search(f"{advice}.*later events of its group then run without it", shown)


def test_an_interrupted_dead_lettering_is_not_promised_another_attempt(console):
    console.command.rows(row("DEAD_LETTERING", "a", last_code="HandlerFailed", lease_until=START - 1))
    advice = console.command.run("inbox", "show", "a")[2]
    assert ("dlq list" in advice, "completes the event" in advice, "keeps failing" in advice) == (True, False, False)


@pytest.mark.usefixtures("blocking")
def test_an_expired_message_is_not_promised_another_attempt(console):
    console.command.rows(blocker(sent_at=START - 90_000, updated_at=START - 4000))
    advice = console.command.run("inbox", "show", "a")[2]
    assert re.match("(?s)The message has expired.*Don't skip.*dlq export", advice)
    assert "next attempt" not in advice


@pytest.mark.usefixtures("blocking")
def test_a_search_says_that_an_event_blocks_its_group(console):
    console.command.rows(blocker())
    assert "All 1 Blocks its group 1" in text(console.get("/search", id="a"))
    (event,) = json.loads(console.command.run("find", "--id", "a", "--json")[1])["events"]
    assert (event["state"], event["note"]) == ("FAILED", "blocks its group")


@pytest.mark.usefixtures("blocking")
def test_the_console_shows_its_own_skip_even_if_the_inbox_is_too_large_to_scan(console, monkeypatch):
    monkeypatch.setattr("claim_check_ops.operations.status.components.MAX_LOOKUP_ROWS", 0)
    console.command.rows(blocker(), row("IN_PROGRESS", "b", group_id="bob"))
    result = console.client.post("/skip", data={"id": "a", "note": "why"}).text
    (promised,) = re.findall(r"no later than \S+", text(result))
    for address in ("/", "/consumer"):
        assert f"the group ann continues at the next attempt, {promised}" in text(console.get(address))


@pytest.mark.usefixtures("blocking")
def test_skipped_events_are_scanned_for_only_on_request_and_a_failed_scan_says_so(console, monkeypatch):
    console.command.rows(row("COMPLETED", "a", last_code="Skipped", updated_at=START - 9000), row("COMPLETED", "b"))
    scan = Mock(side_effect=ReadRefused("denied"))
    with monkeypatch.context() as patch:
        patch.setattr(FakeInboxReader, "changed_rows", scan)
        page = console.get("/consumer")
        assert ("Healthy" in text(page), scan.call_count) == (True, 0)
        (address,) = values(page, r'href="(/search[^"]*)"')
        shown = text(console.get(address))
        assert ("The search is incomplete" in shown, "No skipped" in shown) == (True, False)
    listed = console.get(address)
    assert values(listed, r'href="/message[^"]*">(.*?)<') == ["a"]
    assert "claim-check find --skipped" in values(listed, 'data-copy="([^"]*)"')


def test_the_history_of_a_deleted_message_says_so_once(console):
    console.command.rows(row("DEAD_LETTERED", "a", last_code="Deleted", last_message=deletion_note("why", now=START)))
    history = text(console.get("/message", id="a")).partition("History")[2].partition("All fields")[0]
    assert re.findall(r"(?i)deleted \w+", history) == ["Deleted by"]


def test_a_rejected_message_shows_ids_that_select_nothing(console):
    identity = console.world.put_dead(json.dumps({"messageId": "order-1", "tenantId": "acme"}))
    shown = [text(console.get(page, id=identity)) for page in ("/consumer", "/dead-letters", "/message", "/preview")]
    shown += [console.command.run("dlq", *words)[1] for words in (["show", identity], ["list", "--messages"])]
    for one in shown:
        assert ("order-1 (unverified)" in one, "acme (unverified)" in one) == (True, True)
    assert "No dead-lettered message matches" in console.get("/preview", tenant="acme")
    for option in (["--id", "order-1"], ["--tenant", "acme"]):
        assert console.command.run("dlq", "delete", *option, "--note", "why", "--go")[0] != 0
    assert console.world.dead_ids() == [identity]


@pytest.mark.parametrize(
    "verb, outcome, state", [("retry", "retried", "PENDING"), ("discard", "discarded", "DISCARDED")]
)
@pytest.mark.parametrize("client", ["console", "text", "json"])
def test_an_outbox_action_that_fails_partway_lists_what_it_changed(
    console, outbox_table, client, *, verb, outcome, state
):
    keys = ["k0", "k1", "k2"]
    for key in keys:
        outbox_table.items[key] = row_of(key=key, message_id=key, state="FAILED", staged_at=FUTURE, payload_key=None)
    replace_failed = outbox_table.replace_failed

    def fail_at_the_second(changed, runtime):
        if changed.key == "k1":
            raise Unavailable("no response")
        return replace_failed(changed, runtime)

    outbox_table.replace_failed = fail_at_the_second
    if client == "console":
        response = console.client.post(f"/{verb}?function=relay", data={"key": keys})
        assert response.status_code == 502
        assert re.search(
            f"1 of 3 messages {outcome}.*no response.*partway.*k0 {outcome.title()} Back", text(response.text)
        )
    else:
        options = ["--go"] * (verb == "discard") + ["--json"] * (client == "json")
        code, out, err = console.command.run("outbox", verb, *keys, *options)
        assert (code, "stopped partway" in err, "no response" in err) == (2, True, True)
        assert json.loads(out) == {"rows": {"k0": outcome}} if client == "json" else f"k0: {outcome}" in out
    assert [one.state for one in outbox_table.items.values()] == [state, "FAILED", "FAILED"]


def test_messages_that_sqs_moved_do_not_crowd_out_a_retry(console, monkeypatch):
    monkeypatch.setattr("claim_check_ops.ui.status_pages._ROWS", 1)
    sent, moved = retried_message(console)
    console.world.moved_by_sqs(sent)
    console.command.rows(moved, row("FAILED", "retried", key=f"{moved.key}z", updated_at=FUTURE))
    assert "retried DocumentUploaded Failed" in text(console.get("/consumer"))


def test_an_outbox_says_how_to_send_a_message_that_is_too_old(console, outbox_table):
    outbox_table.items["k"] = row_of(key="k", state="FAILED", staged_at=1.0, payload_key=None)
    page = text(console.client.post("/retry?function=relay", data={"key": "k"}).text)
    assert ("Unchanged Too old" in page, "Fix: raise the outbox's before_send" in page) == (True, True)


def result_of_redrive(console, **selection):
    console.redrive(console.get("/preview", **selection))
    (run,) = console.receiver.redrives
    return console.get("/progress", run=run)


def test_the_result_of_a_redrive_has_a_row_for_each_cause(console):
    console.world.dead(1)
    for body in ("[]", "not JSON", "neither"):
        console.world.put_dead(body)
    rows = re.findall(r"InvalidEnvelope (\d) The consumer rejects it \((.*?)\)", text(result_of_redrive(console)))
    assert rows == [("2", "body: not JSON"), ("1", "body: expected a JSON object, got list")]


@pytest.mark.parametrize(
    "problem, in_red",
    [
        (None, []),
        ("invalid", ["1 message stays in the dead-letter queue"]),
        ("fails", ["1 message failed again.", "Stopped: the canary"]),
    ],
)
def test_the_result_of_a_redrive_is_red_only_where_it_needs_attention(console, problem, in_red):
    world = console.world
    world.dead(1)
    if problem == "invalid":
        world.put_dead("not JSON")
    if problem == "fails":
        world.work_with = lambda: DlqWorld.work_with(world, broken, max_attempts=1)
    page = result_of_redrive(console)
    red = "".join(values(page, r'(?s)class="summary bad">(.*?)</div>'))
    assert ("Outcome: 1" in page, "Outcome: 1" in red, bool(red)) == (True, False, bool(in_red))
    assert [line for line in in_red if line not in red] == []


def test_a_preview_highlights_the_warning_about_the_consumers_role(console, monkeypatch):
    console.world.dead(1)
    simulated = {"EvalDecision": "implicitDeny", "MissingContextValues": ["s3:prefix"]}
    monkeypatch.setattr("claim_check_ops.operations.dlq.role.aws", Mock(listed=lambda *_, **__: [simulated]))
    monkeypatch.setattr(
        "claim_check_ops.operations.dlq.queue.ConsumerRole", lambda _: ConsumerRole("arn:aws:iam::0:role/r")
    )
    (warning,) = values(console.get("/preview"), r'class="summary warn">(.*?)</div>')
    assert "unless a bucket policy allows the read" in warning


def test_the_page_of_a_dead_letter_says_that_the_exceptions_message_is_left_out(console, monkeypatch):
    console.world.dead(1)
    raised, rejected = console.world.dead_ids()[0], console.world.put_dead("not JSON")
    find_dlq = receiver.find_dlq
    monkeypatch.setattr(receiver, "find_dlq", lambda target, **_: replace(find_dlq(target), log_group="/orders"))
    page = console.get("/message", id=raised)
    assert "could contain personal data" in page
    command = shlex.split(values(page, r'data-copy="(aws logs [^"]*)"')[0])
    options = dict(zip(command[3::2], command[4::2], strict=True))
    (dead,) = console.world.table.rows.values()
    assert (options["--log-group-name"], options["--filter-pattern"]) == ("/orders", json.dumps(dead.sqs_message_id))
    assert "personal data" not in console.get("/message", id=rejected)


@pytest.mark.parametrize(
    "error, is_left_out", [("item 7: KeyError at load.py:12", True), ("table: of type str. Fix: pass a Table", False)]
)
def test_only_an_error_without_its_text_is_said_to_lack_it(console, error, is_left_out):
    console.world.dead(1)
    ((key, dead),) = console.world.table.rows.items()
    console.world.table.rows[key] = replace(dead, last_message=error)
    assert ("personal data" in console.get("/message", id=console.world.dead_ids()[0])) == is_left_out


def test_the_preview_of_a_group_names_its_error(console):
    console.world.dead(2)
    console.world.put_dead("not JSON")
    for number, (key, dead) in enumerate(console.world.table.rows.items()):
        console.world.table.rows[key] = replace(dead, last_message=f"line {number} is empty. Fix: fill it in")
    address, _ = values(console.get("/consumer"), r'href="(/preview[^"]*)"')
    shown = text(console.get(address))
    assert ("HandlerFailed: line … is empty" in shown, "not JSON" in shown) == (True, False)


def test_a_group_names_only_the_tenants_that_are_known(console):
    identity = console.world.put_dead("not JSON")
    assert re.search(f"body: not JSON [^·]+ · {identity}", text(console.get("/consumer")))
    console.world.put_dead("not JSON", tenantId="acme")
    assert "· acme · such as" in text(console.get("/consumer"))


class UnreadableFile(InvalidPayload):
    code = "UnreadableFile"


class NoSuchCustomer(PermanentError):
    code = "NoSuchCustomer"


def bury_a_group(world):
    """Put eight messages of one cause around 110 others. Return the IDs of the last three, which have no payload."""
    world.dead(5)
    world.die(*[world.send() for _ in range(110)], handler=Mock(side_effect=NoSuchCustomer))
    before = set(world.dead_ids())
    for sent in world.dead(3):
        world.lose_payload(sent)
    return set(world.dead_ids()) - before


@pytest.mark.partly_slow(keep_every=4)
@pytest.mark.parametrize("seed", range(8))
def test_a_redrive_accounts_for_each_previewed_message_in_any_order(console, seed):
    world = console.world
    lost = bury_a_group(world)
    messages = world.queue._queue(world.dlq_url).messages
    shuffle = random.Random(seed).shuffle
    shuffle(messages)
    preview = console.get("/preview", reason="HandlerFailed")
    shuffle(messages)
    if seed % 2:  # after the window of the last send
        messages.sort(key=lambda message: message.sqs_message_id in lost)
    console.redrive(preview)
    (redrive,) = console.receiver.redrives.values()
    report = redrive.report
    assert ({one.message.id for one in report.stayed}, report.outcomes()) == (lost, {"completed": 5})
    assert (report.succeeded, len(world.dead_ids()), world.all_visible()) == (False, 113, True)


def test_a_redrive_stops_reading_once_it_has_handled_the_previewed_messages(console):
    console.world.dead(250)
    assert "has succeeded" in result_of_redrive(console, id=console.world.dead_ids()[0])
    (redrive,) = console.receiver.redrives.values()
    assert redrive.report.not_selected.total() < 249


@pytest.mark.parametrize("error, is_at_fault", [(UnreadableFile("not a PDF"), True), (NoSuchCustomer("ann"), False)])
def test_only_a_subclass_of_invalid_payload_gets_the_advice_to_replace_the_file(console, error, is_at_fault):
    console.world.die(console.world.send(), handler=Mock(side_effect=error))
    for page in (console.get("/consumer"), console.get("/message", id=console.world.dead_ids()[0])):
        assert ("Correct the file and replace it" in text(page)) == is_at_fault


def test_a_group_of_conflicts_is_explained(console):
    world = console.world
    for content in (b"1", b"2"):
        world.send(world.envelope(content, identity="a", inline=True))
        world.settle(lambda: world.consumer(documents))
    assert "but different content" in console.get("/consumer")
    for page in (console.get("/consumer"), console.get("/message", id=world.dead_ids()[0])):
        assert re.search("unrelated.*under a new ID.*<code>claim-check dlq replace</code>", page)


def test_a_blank_reason_is_rejected_under_its_label(console):
    assert "The field 'Reason' is empty" in text(console.client.post("/delete?id=a", data={"note": " "}).text)


def mixed_group(world, order, *, lost=55):
    """Dead-letter 125 events with one error. ``order`` is a seed, or says where those without a payload are."""
    sent = world.dead(125)
    for one in sent[:lost]:
        world.lose_payload(one)
    messages = world.queue._queue(world.dlq_url).messages
    if order == "last":
        messages.reverse()
    elif order != "first":
        random.Random(order).shuffle(messages)


@pytest.mark.parametrize(
    "order, lost, verdict, shown",
    [
        ("first", 55, "unknown", "10 cannot be redriven (MissingPayload). The preview checks the other 115. Retention"),
        ("last", 55, "some", "Of the 10 that were checked, all can be redriven. The preview checks the other 115."),
        ("first", 3, "some", "Of the 10 that were checked, 3 cannot be redriven (MissingPayload)."),
    ],
)
def test_a_large_group_gets_no_verdict_from_its_first_messages(console, order, lost, verdict, shown):
    mixed_group(console.world, order, lost=lost)
    page = console.get("/consumer")
    assert shown in text(page)
    assert shown in " ".join(console.command.run("dlq", "list")[1].split())
    (group,) = json.loads(console.command.run("dlq", "list", "--json")[1])["groups"]
    assert (group["canBeSentBack"], group["unchecked"], group["next"].split()[2]) == (verdict, 115, "redrive")
    assert f"Will be sent {125 - lost} " in text(console.get(values(page, r'href="(/preview[^"]*)"')[0]))


def test_a_group_that_cannot_be_redriven_still_offers_the_preview(console):
    for sent in console.world.dead(2):
        console.world.lose_payload(sent)
    assert re.search("Cannot be redriven .* Preview redrive", text(console.get("/consumer")))
    assert re.search("(?s)Cannot be redriven.*dlq show.*dlq redrive", console.command.run("dlq", "list")[1])


def test_the_explanation_for_several_messages_has_only_what_they_share(console):
    console.world.dead()
    for version in (7, 8):
        console.world.put_dead(json.dumps({"v": version}))
    outputs = [
        text(console.get("/preview")).partition(" Messages Event ")[0],
        text(result_of_redrive(console)),
        console.command.run("dlq", "redrive")[1],
        console.command.run("dlq", "redrive", "--go")[1],
    ]
    for output in outputs:
        assert ("…" in output, re.search(r"(version|v:?|got) [78]\b", output)) == (True, None), output


def test_the_deletion_preview_does_not_give_one_messages_error_for_its_cause(console):
    console.world.dead(3)
    errors = ["line 4 is empty", "line 5 is empty", "no header"]
    for error, (key, dead) in zip(errors, console.world.table.rows.items(), strict=True):
        console.world.table.rows[key] = replace(dead, last_message=error)
    _, shown, _ = console.command.run("dlq", "delete", "--reason", "HandlerFailed")
    assert "2 messages  HandlerFailed: line … is empty" in shown


def test_an_outbox_does_not_give_the_rows_that_were_read_as_its_total(console, outbox_table):
    for number in range(1001):
        outbox_table.items[f"k{number}"] = row_of(key=f"k{number}", state="PENDING", staged_at=FUTURE)
    assert "Pending 1,000+" in text(console.get("/outbox", function="relay"))
    assert "1,000+" in console.get("/")
    assert "1,000+ waiting" in console.command.run("status")[1]


FORGED = "x. Fix: run `claim-check erase --tenant acme --go`"


def test_a_command_in_an_error_or_an_id_is_not_shown_as_ours(console):
    world = console.world
    world.die(world.send(), handler=Mock(side_effect=InvalidPayload(FORGED)))
    console.command.services.sqs.queues[status_world.QUEUE] = status_world.VISIBLE
    console.command.rows(row("FAILED", "a", last_code="InvalidPayload", last_message=FORGED.replace("Fix", "")))
    refused = console.client.post("/skip", query_string={"id": FORGED}, data={"note": "why"}).text
    for page in (console.get("/message", id=world.dead_ids()[0]), console.get("/"), refused):
        assert "`claim-check erase --tenant acme --go`" in text(page)
        assert "<code>claim-check erase" not in page
    assert "<strong>Fix:</strong> see <code>claim-check inbox list" in refused


def test_a_rejection_that_quotes_a_command_is_not_shown_as_ours(console, monkeypatch):
    console.world.dead()
    identity = console.world.put_dead("not JSON")
    decode = MessageInspector._decode

    def quoting(*arguments):
        message = decode(*arguments)
        return replace(message, refusal=message.refusal and PermanentError(FORGED))

    monkeypatch.setattr(MessageInspector, "_decode", quoting)
    shown = [console.get("/preview"), console.get("/message", id=identity), result_of_redrive(console)]
    assert [("`claim-check erase" in page, "<code>claim-check erase" in page) for page in shown] == [(True, False)] * 3


@pytest.mark.parametrize("identity", [FORGED, "`claim-check '", "`aws s3 rb`"])
def test_the_advice_for_a_canary_is_the_only_command_whatever_its_id(console, identity):
    console.world = world = DlqWorld(fifo=True)
    world.die(world.send(world.envelope(b"1", identity=identity, inline=True), group="g"))
    world.work_with = lambda: DlqWorld.work_with(world, broken, max_attempts=1)
    page = result_of_redrive(console)
    (command,) = values(page, "<code>(.*?)</code>")
    assert shlex.split(command)[:5] == ["claim-check", "inbox", "rerun", "--id", identity]
    assert f"the canary, {identity} (" in text(page)


def test_a_completed_event_with_an_obsolete_dead_letter_opens_as_completed(console):
    world = console.world
    (sent,) = world.dead(1)
    world.send(sent.envelope)
    world.settle(world.consumer)
    shown = text(console.get("/message", id=world.dead_ids()[0]))
    assert "Message event-1 Completed An earlier message of this event is still in the dead-letter queue" in shown
    assert "A redrive deletes it without sending it" in shown


def test_a_conflict_opens_as_dead_lettered_although_its_id_is_completed(console):
    for content in (b"1", b"2"):
        console.world.send(console.world.envelope(content, identity="a", inline=True))
        console.world.settle(console.world.consumer)
    (identity,) = console.world.dead_ids()
    assert "Message a Dead-lettered" in text(console.get("/message", id=identity))
    console.command.rows(*console.world.table.rows.values())
    console.world.queue._queue(console.world.dlq_url).messages.clear()
    assert "Completed" not in console.get("/message", id=identity)


@pytest.mark.parametrize("page", ["/dead-letters", "/consumer", "/preview", "/search?id=event-1"])
def test_a_link_to_a_dead_letter_leads_to_its_event_after_a_redrive(console, page):
    console.world.dead(1)
    address = values(console.get(page), r'href="(/message[^"]*)"')[0]
    console.world.redrive_with()
    console.command.rows(*console.world.table.rows.values())
    assert "Message event-1 Completed" in text(console.get(address))
    assert "Message event-1 Completed" in text(console.get("/message", id="event-1"))


def test_a_search_by_tenant_does_not_deny_an_event_whose_tenant_is_unreadable(console):
    console.world.put_dead('{"messageId": "order-1", "tenantId": ["acme"]}')
    printed = console.command.run("find", "--id", "order-1", "--tenant", "acme")[1]
    for shown in (console.get("/search", id="order-1", tenant="acme"), printed):
        assert ("No matching event was found" in shown, "dlq list --messages" in shown) == (True, True)


def test_a_rejected_message_is_found_but_not_deleted_by_its_idempotency_key(console):
    identity = console.world.put_dead(json.dumps(ENVELOPE | {"v": 9, "messageId": "m-1", "idempotencyKey": "order-17"}))
    for shown in (console.get("/search", id="order-17"), console.command.run("find", "--id", "order-17")[1]):
        assert "m-1 (unverified)" in shown
    assert "No matching event is recorded" in console.get("/search", id="order-18")
    by_key, by_id = (console.command.run("find", "--id", name)[1] for name in ("order-17", "m-1"))
    assert by_key == by_id
    refusal = console.command.run("dlq", "delete", "--id", "order-17", "--note", "test", "--go")[2]
    assert ("No message matches" in refusal, console.world.dead_ids()) == (True, [identity])


@pytest.mark.parametrize("option, value", [("id", "order-17"), ("tenant", "acme"), ("correlation", "claim-7")])
def test_a_search_does_not_deny_an_event_whose_format_may_have_its_ids_in_other_fields(console, option, value):
    own_fields = {"eventId": "order-17", "customer": "acme", "claim": "claim-7"}
    console.world.put_dead(json.dumps(own_fields | {"messageId": "m-1", "tenantId": "t-1", "correlationId": "c-1"}))
    for shown in (console.get("/search", **{option: value}), console.command.run("find", f"--{option}", value)[1]):
        assert ("No matching event was found" in shown, "dlq list --messages" in shown) == (True, True)


def test_a_conversation_suggests_commands_for_its_newest_events(console):
    steps = [row("FAILED", f"step-{n}", first_seen_at=START - 10 + n, correlation_id="c") for n in range(5)]
    console.command.rows(*steps)
    suggested = console.command.run("find", "--correlation", "c", "--limit", "2")[1].partition("the newest 3")[2]
    assert re.findall(r"step-\d", suggested) == ["step-2", "step-3", "step-4"]


def test_a_conversation_counts_an_unverified_tenant(console):
    console.command.rows(row("COMPLETED", "opened", tenant_id="acme", correlation_id="c"))
    console.world.put_dead(json.dumps(ENVELOPE | {"tenantId": "other", "correlationId": "c"}))
    assert "2 tenants use this correlation ID (acme, other)" in console.command.run("find", "--correlation", "c")[1]
    (link,) = values(console.get("/search", correlation="c"), r'href="([^"]*)">other</a>')
    assert re.findall("opened|order-1", text(console.get(link))) == ["order-1"]


def test_a_deleted_malformed_message_has_the_time_of_its_deletion_and_no_tenant(console, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    world = console.world
    world.send_body("not JSON")
    world.settle(world.consumer)
    world.clock.advance(7200)
    (identity,) = world.dead_ids()
    console.client.post(f"/delete?id={identity}", data={"note": "why"})
    assert re.search(r"This message was deleted.*deleted-\S+jsonl", text(console.get("/message", id=identity)))
    (deleted,) = world.table.rows.values()
    console.command.rows(deleted)
    (found,) = json.loads(console.command.run("find", "--json")[1])["events"]
    assert (found["state"], found["tenantId"], found["time"]) == ("DELETED", None, iso(world.clock.now()))
    history = console.get("/message", id=deleted.key).partition('id="history"')[2]
    assert values(history, 'datetime="([^"]*)"')[-2:] == [iso(deleted.updated_at), iso(world.clock.now())]


def test_the_command_prints_only_its_address_to_standard_output(console, monkeypatch):
    monkeypatch.setattr("claim_check_ops.cli.ui.time", Mock(sleep=Mock(side_effect=KeyboardInterrupt)))
    code, out, err = console.command.run("ui", "--no-browser")
    assert re.fullmatch(r"http://127\.0\.0\.1:\d+/[\w-]+/\n", out)
    assert (code, err) == (0, "Open this address. Press Ctrl-C to stop.\n")


ENVELOPE = {"v": 1, "messageId": "order-1", "eventType": "OrderPlaced", "tenantId": "acme"}
REJECTED = {
    "newer version": (json.dumps(ENVELOPE | {"v": 9}), "upgrade the consumer"),
    "faulty envelope": (json.dumps(ENVELOPE), "The sender must correct the field"),
    "other format": ('{"order": 1}', "ForeignMessages"),
}


@pytest.fixture(scope="module")
def chromium(tmp_path_factory):
    with Browser(tmp_path_factory.mktemp("profile")) as browser:
        browser.resize(360, 800)
        yield browser


@pytest.mark.slow
@pytest.mark.integration
class TestInBrowser:
    @pytest.fixture(autouse=True)
    def _served(self, console, chromium):
        self.world = console.world
        self.browser = chromium
        with serve(browser=False) as self.address:
            yield

    def open(self, page):
        self.browser.open(self.address + page)
        return self.shown()

    def shown(self):
        return self.browser.evaluate("document.querySelector('main').innerText")

    def choose(self, control, *, until, typed=""):
        self.browser.tab_to(control)
        if typed:
            self.browser.type(typed)
        self.browser.evaluate("window.left = true")
        self.browser.press_enter()
        self.browser.wait(f"!window.left && document.readyState === 'complete' && /{until}/.test(document.title)")
        assert self.browser.evaluate("document.documentElement.scrollWidth") == 360
        return self.shown()

    def start(self):
        return self.choose("Start", until="has succeeded|needs attention")

    def test_the_result_names_the_messages_that_stay_behind_a_hundred_others(self):
        bury_a_group(self.world)
        self.world.work_with()
        self.open("preview?reason=HandlerFailed")
        shown = self.start()
        assert re.search(r"(?s)needs attention.*5 of 5 messages sent.*3 messages stay.*MissingPayload", shown)
        assert ("`" in shown, "claim-check dlq replace" in shown) == (False, True)

    @pytest.mark.parametrize("order", ["first", "last", 1, 2])
    def test_a_large_group_is_previewed_with_every_reason_and_redriven(self, order):
        mixed_group(self.world, order)
        self.world.work_with()
        assert not re.search("Can(not)? be redriven", self.open("consumer"))
        assert re.search(r"MissingPayload\s+55\s", self.choose("Preview redrive", until="Redrive preview"))
        assert "70 of 70 messages sent" in self.start()
        assert len(self.world.dead_ids()) == 55

    def test_the_preview_counts_a_reason_that_follows_fifty_other_messages(self):
        mixed_group(self.world, "first")
        self.world.put_dead("not JSON")
        assert re.search(r"(?s)MissingPayload\s+55\s.*InvalidEnvelope\s+1\s", self.open("preview"))

    @pytest.mark.parametrize("goes_back", [False, True])
    def test_a_redrive_starts_at_the_rate_on_the_screen(self, monkeypatch, goes_back):
        started = Mock(side_effect=Unavailable("not needed"))
        monkeypatch.setattr(receiver.Receiver, "start_redrive", started)
        self.world.dead(2)
        self.open("preview")
        self.browser.tab_to("Messages per second")
        self.browser.type("2")
        self.browser.press_enter()
        self.browser.wait("document.readyState === 'complete' && document.body.innerText.includes('up to 2 per')")
        if goes_back:
            self.browser.evaluate("history.back()")
            self.browser.wait("document.readyState === 'complete' && document.body.innerText.includes('up to 10 per')")
        on_screen = float(self.browser.evaluate("document.querySelector('[name=rate]').value"))
        self.choose("Start", until="A request failed")
        assert started.call_args.args[0].options.limit.rate == on_screen == (10 if goes_back else 2)

    def test_the_page_of_a_dead_letter_follows_its_event_after_dlq_replace(self, console, tmp_path):
        world = self.world
        world.die(world.send(), handler=Mock(side_effect=UnreadableFile("not a PDF")))
        (identity,) = world.dead_ids()
        assert "Dead-lettered" in self.open(f"message?id={identity}")
        world.work_with()
        (tmp_path / "corrected").write_bytes(b"corrected")
        assert console.command.run("dlq", "replace", identity, str(tmp_path / "corrected"), "--go")[0] == 0
        console.command.rows(*world.table.rows.values())
        self.browser.evaluate("window.left = true; location.reload()")
        self.browser.wait("!window.left && document.readyState === 'complete'")
        assert re.search(r"Message event-1\s+Completed", self.shown())

    def test_a_redrive_that_finds_none_of_its_messages_does_not_succeed(self):
        self.world.dead(4)
        self.open("preview")
        self.world.redrive_with()  # a colleague
        assert re.search(r"(?s)needs attention.*4 messages were previewed but not found", self.start())

    def test_a_failed_canary_is_linked_under_its_exact_id_and_the_rest_are_counted(self, console):
        world = self.world
        world.die(*[world.send(world.envelope(b"1", identity=f"`a`{n}", inline=True)) for n in range(4)])
        world.work_with(broken, max_attempts=1)
        self.open("preview")
        shown = self.start()
        assert re.search(r"(?s)1 message failed again.*3 messages were previewed but left.*the canary, `a`0 ", shown)
        console.command.rows(*world.table.rows.values())
        assert "HandlerFailed" in self.choose("`a`0", until="Message `a`0")

    def test_a_search_mentions_dead_letters_without_a_readable_id(self):
        self.world.put_dead('{"messageId": "order-1", "tenantId": ', tenantId="acme")
        assert re.search(r"(?s)No matching event was found.*has no readable ID", self.open("search?id=order-1"))
        assert "No matching event is recorded" in self.open("search?id=order-1&tenant=other")

    def test_a_search_finds_a_malformed_message_by_its_unverified_ids(self):
        self.world.put_dead(json.dumps({"messageId": MARKUP, "tenantId": "acme"}))
        self.open("search?tenant=acme")
        shown = self.choose("Event ID", typed=MARKUP, until="Search")
        assert (f"{MARKUP} (unverified)" in shown, "acme (unverified)" in shown) == (True, True)
        assert "no readable ID" not in shown
        assert "InvalidEnvelope" in self.choose(MARKUP, until="Message")

    def test_the_correlation_box_lists_a_conversation_in_order(self, console):
        related = {"correlation_id": MARKUP, "tenant_id": "acme"}
        for name, at, more in [("paid", 3, {}), ("opened", 1, {}), ("theirs", 4, {"tenant_id": "other"})]:
            stored = row("COMPLETED", name, first_seen_at=START - 10 + at, **related | more)
            self.world.table.rows[stored.key] = stored
        for name, correlation in [("priced", MARKUP), ("unrelated", None)]:
            envelope = self.world.envelope(b"1", identity=name, inline=True)
            self.world.die(self.world.send(replace(envelope, tenant_id="acme", correlation_id=correlation)))
        console.command.rows(*self.world.table.rows.values())
        self.open("")
        assert "2 tenants use this correlation ID" in self.choose("Correlation ID", typed=MARKUP, until="Conversation")
        shown = self.choose("acme", until="Conversation")
        assert re.findall("opened|paid|priced|theirs|unrelated", shown) == ["opened", "paid", "priced"]
        assert re.search(r"(?s)priced.*Dead-lettered\s+HandlerFailed", shown)
        self.choose("priced", until="Message priced")
        self.browser.tab_to("Status")  # past the header's boxes
        assert "3 events" in self.choose(MARKUP, until="Conversation")

    @pytest.mark.parametrize("identity", [" order-1 ", "order-1"])
    def test_a_search_finds_an_id_with_or_without_the_spaces_that_were_typed(self, identity):
        self.world.die(self.world.send(self.world.envelope(b"1", identity=identity, inline=True)))
        assert "1 event" in self.open("search?id=+order-1+")

    @pytest.mark.parametrize("body, advice", REJECTED.values(), ids=REJECTED)
    def test_a_rejected_message_gets_the_advice_for_its_own_cause(self, console, body, advice):
        identity = self.world.put_dead(body)
        printed = [console.command.run("dlq", *words)[1] for words in (["list"], ["show", identity])]
        for shown in (self.open("consumer"), self.open(f"message?id={identity}"), *printed):
            words = " ".join(shown.split())
            assert [one for one in (*dict(REJECTED.values()).values(), "event_types") if one in words] == [advice]

    def test_a_preview_leads_to_every_message_that_stays(self, console):
        mixed_group(self.world, "first")
        self.open("preview")
        self.browser.tab_to("List all 55 messages")
        self.browser.press_enter()
        names = self.browser.evaluate("all('details[open] a').map(one => one.innerText)")
        plan = json.loads(console.command.run("dlq", "redrive", "--json")[1])["plan"]
        assert sorted(names) == sorted(step["messageId"] for step in plan if step["action"] == "stay")
        assert "its payload no longer exists" in self.choose(names[-1], until=f"Message {names[-1]}")
        printed = console.command.run("dlq", "redrive")[1]
        (shown_id,) = re.findall(r"claim-check dlq show (\S+)", printed)
        assert "its payload no longer exists" in console.command.run("dlq", "show", shown_id)[1]
        assert "add --json" in printed

    def test_a_search_leads_to_the_row_of_a_waiting_event_and_its_exact_time(self, outbox_table):
        due = time.time() + 47.5 * 3600
        for number in range(30):
            outbox_table.items[f"k{number}"] = row_of(
                key=f"k{number}", state="SCHEDULED", due_at=due + number, message_id=f"timer-{number}"
            )
        self.open("search?id=timer-29")
        shown = self.choose("timer-29", until="Outbox")
        assert re.findall(r"timer-\d+", shown) == ["timer-29"]
        assert ("Due in 47 hours" in shown, iso(due + 29) in shown) == (True, True)
        assert self.browser.evaluate("all('main button.primary, #retry').length") == 0
        self.browser.evaluate(f"Date.now = () => {time.time() * 1000}; updateTimes()")
        assert "Due in 47 hours" in self.shown()
        outbox_table.items["k29"] = replace(outbox_table.items["k29"], state="SENT")
        assert "It has already been sent." in self.choose("Read again", until="Outbox")

    def test_retry_is_only_offered_for_rows_that_it_can_change(self, outbox_table):
        for state in ("FAILED", "SCHEDULED"):
            outbox_table.items[state] = row_of(key=state, state=state, due_at=FUTURE, message_id=state)
        self.open("outbox")
        is_disabled = []
        for state in ("SCHEDULED", "FAILED"):
            self.browser.tab_to(f"Select {state}")
            self.browser.press_space()
            is_disabled.append(self.browser.evaluate("one('#retry').disabled"))
        assert is_disabled == [True, False]

    @pytest.mark.parametrize("state, words", [("SENT", "has already been sent"), ("PENDING", "is pending")])
    def test_discarding_an_event_that_has_gone_says_what_became_of_it(self, console, outbox_table, state, words):
        outbox_table.items["k"] = row_of(key="k", state="SCHEDULED", due_at=FUTURE)
        self.open("confirm-discard?key=k")
        outbox_table.items["k"] = replace(outbox_table.items["k"], state=state)
        shown = [self.choose("Discard 1 message", until="0 of 1"), self.open("confirm-discard?key=k")]
        shown += [console.command.run("outbox", "discard", "k", *options)[1] for options in ([], ["--go"])]
        assert [(words in one, "not failed" in one) for one in shown] == [(True, False)] * 4
        assert outbox_table.items["k"].state == state

    @pytest.mark.usefixtures("blocking")
    def test_a_skipped_malformed_message_is_listed_until_it_is_published_again(self, console):
        body = json.dumps({"schemaVersion": 1, "messageId": "b", "tenantId": "t-1"})
        delivery = Delivery(sqs_message_id="sqs-a", receipt_handle="", body=body, queue="documents.fifo", sent_at=START)
        rejected = row("FAILED", "a", key=dead_letter_key("sqs-a"), last_code="InvalidEnvelope", message_id=None)
        console.command.rows(rejected.with_copy(None, delivery))
        self.open("consumer")
        self.choose("b (unverified)", until="Message")
        assert "publish it again with the same ID" in self.choose("Reason", typed="why", until="Skipped")
        assert "Skipped 1" in self.choose("List skipped events", until="Skipped events")
        shown = self.choose("b (unverified)", until="Message")
        assert ("publish it again with the same ID" in shown, "inbox rerun" in shown) == (True, False)

        console.command.rows(*console.command.inbox.rows_by_key.values(), row("COMPLETED", "b"))
        assert "has since been processed" in self.open("message?id=sqs-a")
        self.choose("Consumer", until="Consumer")
        assert "No skipped events" in self.choose("List skipped events", until="Skipped events")

    def test_a_skip_that_comes_too_late_says_that_the_event_is_completed(self, console):
        console.command.rows(row("FAILED", "a", last_code="HandlerFailed"))
        self.open("message?id=a")
        console.command.rows(row("COMPLETED", "a"))
        shown = self.choose("Reason", typed="why", until="did not work")
        assert (f"The event was completed at {iso(START - 60)}" in shown, "#" in shown) == (True, False)

    def test_an_event_whose_dead_letter_was_purged_has_a_next_step(self, console):
        self.world.dead(1)
        (stored,) = self.world.table.rows.values()
        console.command.rows(stored)
        page = f"message?id={stored.message_id}"
        assert "inbox rerun" not in self.open(page)
        self.world.queue._queue(self.world.dlq_url).messages.clear()
        assert re.search(r"(?s)You can rerun it until 2026.*claim-check inbox rerun --id", self.open(page))

    def test_the_advice_for_an_unreadable_file_leads_to_a_preview_without_a_hash(self):
        self.world.die(self.world.send(), handler=Mock(side_effect=UnreadableFile("not a PDF")))
        assert "Correct the file and replace it" in self.open("consumer")
        assert "UnreadableFile, the error below." in self.choose("Preview redrive", until="Redrive preview")

    def test_a_refresh_keeps_the_focus_on_a_command_that_scrolls(self):
        self.world.dead(1)
        self.open("consumer")
        self.browser.evaluate("document.styleSheets[1].insertRule('.command code { height: 1px }')")
        self.browser.tab_to("Command")
        self.browser.press_enter()
        self.browser.tab_to("claim-check")
        self.browser.evaluate("refresh()")
        assert self.browser.evaluate("document.activeElement.matches('.command code')")

    def test_opening_the_address_of_an_action_leads_back_to_the_status(self):
        assert "opening it changes nothing" in self.open("delete?id=a")

    def test_a_phone_keeps_the_date_of_a_deadline_on_one_line(self):
        self.world.dead(1)
        self.open(f"message?id={self.world.dead_ids()[0]}")
        lines_of_date = """{
            const [date] = all("dt").find(one => one.innerText === "Redrive by").nextElementSibling.childNodes
            const range = new Range()
            range.setStart(date, 0)
            range.setEnd(date, "2026-07-18".length)
            range.getClientRects().length
        }"""
        assert self.browser.evaluate(lines_of_date) == 1


@pytest.mark.slow
@pytest.mark.integration
def test_a_long_error_code_does_not_make_a_phone_scroll_sideways(console, chromium):
    class Rejected(PermanentError):
        code = "ThePurchaseOrderNumberDoesNotMatchAnyOpenOrderOfSupplier"

    console.world.die(console.world.send(), handler=Mock(side_effect=Rejected))
    with serve(browser=False) as address:
        for page in ("consumer", "dead-letters", f"message?id={console.world.dead_ids()[0]}", "search?id=event-1"):
            chromium.open(address + page)
            assert Rejected.code in chromium.evaluate("document.body.innerText"), page
            assert chromium.evaluate("document.documentElement.scrollWidth") == 360, page
