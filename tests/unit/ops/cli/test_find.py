"""What ``claim-check find`` lists, and which gaps in its search it reports."""

import copy
from dataclasses import replace
from unittest.mock import Mock

import pytest

from claim_check.errors import AccessDenied
from claim_check.settings import ForeignMessages
from claim_check.spec.object_keys import object_key
from claim_check.spec.tables import inbox_key
from claim_check_ops.cli.find import _summary
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.operations.find.consumers import ConsumerSearch
from claim_check_ops.operations.find.conversation import in_published_order
from claim_check_ops.operations.find.reading import Reading
from claim_check_ops.operations.find.results import FoundEvent, Gap, SearchResult
from claim_check_ops.operations.find.search import caveats_among
from claim_check_ops.operations.find.wording import Omission, Remark
from claim_check_ops.operations.notes import Note
from tests.support.foreign_world import FOREIGN_BUCKET
from tests.support.harness import BUCKET
from tests.support.replacements import CORRECTED, ReplacementWorld, csv_file
from tests.support.status_world import VARIABLES, Command

# --- An event with more than one message ------------------------------------------------------------------------------

OBSOLETE = Remark.OBSOLETE_COPY
CONFLICT = ("DEAD_LETTERED", "Conflict", Remark.OTHER_CONTENT, None)


@pytest.fixture
def world(tmp_path, monkeypatch):
    world = ReplacementWorld(tmp_path)
    monkeypatch.setattr(DeadLetterQueue, "of", lambda *_, **__: world.dlq())
    return world


def search_of_inbox(world, on_progress=lambda _: None, ids=(), correlations=()):
    reading = Reading(
        selection=Selection(ids=ids),
        correlations=correlations,
        since=None,
        before=None,
        now=world.clock.now(),
        max_rows=100,
        on_progress=on_progress,
        receive=DeadLetterQueue.sample,
    )
    search = ConsumerSearch(reading, world.dlq().settings, "")
    for row in world.table.rows.values():
        search.add_row(row)
    return search


def events(world, *arguments, **options):
    search = search_of_inbox(world, *arguments, **options)
    search.read_dead_letters(None, with_rows=True)
    return search.events()


def lines(world):
    return [
        (event.state, event.reason, event.note and event.note.code, event.committed_items) for event in events(world)
    ]


def test_a_message_for_a_decoder_that_sqs_moved_is_found_even_if_the_inbox_is_unreadable(world):
    world.foreign = ForeignMessages(tenant_id="t-1", decode="not_installed:decode", allow_unverified=True)
    identity = world.put_dead("another producer's format")
    search = search_of_inbox(world)
    search.read_dead_letters(None, with_rows=False)
    assert [(event.dlq_message_id, event.reason) for event in search.events()] == [(identity, "Untraced")]


def test_completed_event_is_listed_once_with_a_note_about_its_dlq_copy(world):
    (sent,) = world.dead(1)
    world.handler = lambda *_: None
    world.send(sent.envelope)
    world.work()
    assert lines(world) == [("COMPLETED", None, OBSOLETE, None)]
    assert events(world)[0].command == f"claim-check dlq show {world.dead_ids()[0]}"


def test_failed_event_and_its_conflicting_message_are_both_listed(world):
    world.fail()
    world.fail(csv_file(3))
    assert lines(world) == [("DEAD_LETTERED", "Negative", None, 5), CONFLICT]
    assert [event.dlq_message_id for event in events(world)] == world.dead_ids()


def test_conflicting_message_is_still_listed_after_the_event_completes(world):
    world.fail()
    world.replace(CORRECTED)
    world.fail(csv_file(3))
    assert lines(world) == [("COMPLETED", None, None, None), CONFLICT]


def test_the_find_command_marks_a_dead_letter_as_obsolete_after_dlq_replace_completes_the_event(world):
    world.fail()
    world.fail(CORRECTED)
    world.replace(CORRECTED)
    assert lines(world) == [("COMPLETED", None, OBSOLETE, None)]


def test_the_find_command_shows_only_the_latest_error_after_a_replacement_payload_fails(world):
    still_wrong = csv_file(row8=-1)
    world.fail()
    world.fail(still_wrong)
    world.replace(still_wrong)
    world.queue._queue(world.dlq_url).messages.reverse()  # a standard queue can return the older one last
    assert lines(world) == [("DEAD_LETTERED", "Negative", None, 7)]


def test_event_with_a_queued_replacement_is_listed_as_replaced(world):
    world.fail()
    world.busy.meanwhile = lambda: None
    world.replace(CORRECTED)
    assert lines(world) == [("REPLACED", None, Remark.REPLACEMENT_QUEUED, 5)]
    world.work()
    assert lines(world) == [("COMPLETED", None, None, None)]


def test_the_search_summary_names_only_the_queues_that_had_matches(world):
    world.dead(2)
    progress = []
    found = events(world, progress.append)
    place = found[0].place
    assert progress[-1] == f"{place}: 2 dead letters read"
    result = SearchResult(events=found, searched=[place, "other"], gaps=[], other_tenants=[])
    assert next(_summary(result, found, reveal=False)) == f"2 matches in {place}: 2 DEAD_LETTERED."


def test_an_obsolete_message_does_not_hide_the_inboxs_copy_of_its_replacement(world):
    world.fail()
    dead = world.queue._queue(world.dlq_url)
    obsolete = copy.deepcopy(dead.messages)
    world.replace(csv_file(row8=-1))
    dead.messages[:] = obsolete
    (event,) = events(world)
    assert event.note.code is Remark.LEFT_DLQ
    assert "inbox rerun" in event.command


def test_message_is_not_reported_as_gone_if_only_its_row_matches(world):
    world.fail()
    (event,) = events(world, ids=list(world.table.rows))
    assert (event.state, event.note) == ("DEAD_LETTERED", None)


def test_an_event_that_completes_between_two_reads_of_its_row_gets_no_advice_to_rerun_it(world):
    world.fail()
    search = search_of_inbox(world)
    world.replace(CORRECTED)
    for row in world.table.rows.values():
        search.add_row(row)
    search.read_dead_letters(None, with_rows=True)
    assert [(event.state, event.note, event.command) for event in search.events()] == [("COMPLETED", None, None)]


def test_no_message_is_reported_as_gone_if_the_search_of_the_dlq_fails_halfway(world, monkeypatch):
    world.dead(2)
    search = search_of_inbox(world)
    monkeypatch.setattr(ConsumerSearch, "_is_superseded", Mock(side_effect=[False, AccessDenied("the inbox")]))
    with pytest.raises(AccessDenied):
        search.read_dead_letters(None, with_rows=True)
    assert [event.has_left_dlq for event in search.events()] == [False, False]


@pytest.mark.parametrize("bucket, files", [(FOREIGN_BUCKET, [f"s3://{FOREIGN_BUCKET}/payloads/a.txt"]), (BUCKET, [])])
def test_a_senders_file_is_found_by_name_in_a_folder_named_payloads(world, bucket, files):
    world.handler = lambda *_: None
    world.send()
    world.work()
    (row,) = world.table.rows.values()
    world.table.rows[row.key] = replace(row, payload_bucket=bucket, payload_key="payloads/a.txt")
    assert [event.file for event in events(world, ids=["a.txt"])] == files


def test_a_generated_key_in_a_former_bucket_is_not_shown_as_a_file(world):
    world.handler = lambda *_: None
    world.send()
    world.work()
    (row,) = world.table.rows.values()
    key = object_key(tenant_id="acme", event_type="Sent", idempotency_key="e-1", sha256="0" * 64)
    world.table.rows[row.key] = replace(row, payload_bucket="former-bucket", payload_key=key)
    assert [event.file for event in events(world, ids=[row.message_id])] == [None]


def test_a_conversation_has_its_archived_dead_letters(world):
    for name in ("ours", "theirs"):
        world.die(world.send(replace(world.envelope(b"1", identity=name, inline=True), correlation_id=name)))
    world.archive_all()
    world.table.rows.clear()
    assert [(event.event_id, event.state) for event in events(world, correlations=["ours"])] == [
        ("ours", "DEAD_LETTERED")
    ]


def test_a_delayed_event_keeps_its_place_in_a_conversation_once_it_is_sent():
    def line(name, place, at, **more):
        return FoundEvent(place=place, time=at, first_seen_at=at, state="COMPLETED", event_id=name, **more)

    found = [
        line("timer", "orders", 51, published_at=10),
        line("timer", "outbox", 50, kind="outbox"),
        line("no time", "orders", 30),
        line("slow", "orders", 60, published_at=20),
    ]
    ordered = [(event.event_id, event.place, event.published_at) for event in in_published_order(found)]
    assert ordered == [
        ("slow", "orders", 20),
        ("no time", "orders", 30),
        ("timer", "outbox", 50),
        ("timer", "orders", 50),
    ]


# --- Gaps -------------------------------------------------------------------------------------------------------------

GAPS = {
    "failed": Gap("other", Note(Omission.STORE_FAILED)),
    "cut": Gap("other", Note(Omission.ROW_LIMIT)),
    "older": Gap("orders", Note(Omission.OLDER)),
    "rest of the bucket": Gap("orders", Note(Omission.BUCKET_LIMIT)),
    "waiting here": Gap("orders", Note(Omission.WAITING)),
    "waiting there": Gap("other", Note(Omission.WAITING)),
    "expired here": Gap("orders", Note(Omission.ROWS_EXPIRED, horizon=100)),
    "expired there": Gap("other", Note(Omission.ROWS_EXPIRED, horizon=100)),
    "no tenant": Gap("orders", Note(Omission.NO_TENANT)),
    "location": Gap("orders", Note(Omission.FILE_LOCATION)),
    "ingest": Gap("files", Note(Omission.INGEST)),
    "default tenant": Gap("orders", Note(Omission.DEFAULT_TENANT)),
}
ALL = set(GAPS)
ALWAYS = {"failed", "cut", "older", "rest of the bucket"}
KEY = inbox_key(consumer="orders", tenant_id="acme", idempotency_key="key")
EVENT = FoundEvent(place="orders", time=200, first_seen_at=200, state="COMPLETED", event_id="o-1", row_key=KEY)
FILE = replace(EVENT, file="s3://drops/acme/may.csv")


@pytest.mark.parametrize(
    "criteria,events,expected",
    [
        ({"ids": ["may.csv"]}, [FILE], ALWAYS),
        ({"ids": ["may.csv"]}, [replace(FILE, state="NOT_RECEIVED")], ALWAYS | {"waiting here"}),
        ({"ids": ["o-1"]}, [EVENT], ALWAYS | {"waiting there"}),
        ({"ids": ["key"]}, [EVENT], ALWAYS | {"waiting there"}),
        ({"ids": ["o-1"]}, [EVENT, replace(EVENT, place="other")], ALWAYS),
        ({"ids": ["o-1"]}, [replace(EVENT, first_seen_at=99)], ALWAYS | {"waiting there", "expired there"}),
        ({"ids": ["o-1", "o-2"]}, [EVENT], ALL),
        ({"tenants": ["acme"]}, [], ALL),
        ({"tenants": ["acme"]}, [EVENT], ALL - {"ingest"}),
        ({}, [EVENT], ALL - {"ingest", "location"}),
    ],
    ids=[
        "file",
        "file not received",
        "event",
        "idempotency key",
        "event in both consumers",
        "old event",
        "one of two IDs",
        "nothing",
        "a tenant's events",
        "all events",
    ],
)
def test_only_search_gaps_that_could_change_the_result_are_shown(criteria, events, expected):
    shown = caveats_among(list(GAPS.values()), events, Selection(**criteria))
    assert {name for name, gap in GAPS.items() if gap in shown} == expected


def test_a_function_with_invalid_settings_is_named(monkeypatch):
    command = Command(monkeypatch)
    monkeypatch.delenv("CLAIM_CHECK_CONSUMER")
    command.services.functions.functions = {"edited": VARIABLES | {"CLAIM_CHECK_MAX_ATTEMPTS": "0"}}
    code, _, error = command.run("find")
    assert (code, "edited has invalid settings" in error) == (2, True)
