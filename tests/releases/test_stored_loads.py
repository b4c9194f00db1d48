"""Today's code finishes each load that a release left unfinished, or stops without writing anything."""

from collections import Counter
from datetime import date
from decimal import Decimal

import pytest

from claim_check import FileFormat
from claim_check.metrics import Metric
from tests.releases.loaded_files import IDS, PAUSED_AFTER, PLAIN_ORDERS, Handlers, Order, event_for_row
from tests.releases.recorded_samples import of_each_format
from tests.releases.stored_samples import BROKEN_FILE, file_of
from tests.support.stored_data import TENANT

pytestmark = [pytest.mark.integration, pytest.mark.slow, pytest.mark.usefixtures("short_dlq_polls")]

LOOPS = ["exponent", "long", "long-nan", "nan", "plain"]
"""The events in the sample ``loops``, each named after the mark in its position, or the number that caused it."""


def handlers(pipeline):
    return Handlers(pipeline.table("applied"))


def open_rows(pipeline):
    return {row["messageId"]: row for row in pipeline.command("inbox list")["rows"]}


def check_finishes(pipeline, handler):
    assert pipeline.applied() == Counter(IDS[:PAUSED_AFTER])
    assert open_rows(pipeline)["file"]["committedItems"] == PAUSED_AFTER
    pipeline.handle(handler)
    assert pipeline.applied() == Counter(IDS)
    assert (open_rows(pipeline), pipeline.in_flight) == ({}, [])


def check_stops(pipeline, handler, reason):
    """Check that each message fails for this reason, and that its load keeps its rows and its position."""
    applied = pipeline.applied()
    pipeline.handle(handler)
    assert pipeline.applied() == applied
    rows = open_rows(pipeline).values()
    assert len(rows) == len(pipeline.in_flight + pipeline.receive(pipeline.dlq_url)) > 0
    for row in rows:
        assert row["committedItems"] == PAUSED_AFTER
        assert reason in row["lastMessage"]
        assert "Fix: " in row["lastMessage"]


@of_each_format("load_of_items")
def test_a_handler_that_paused_in_its_second_load_applies_each_item_once(pipeline):
    check_finishes(pipeline, handlers(pipeline).items)


@of_each_format("load_of_rows")
def test_a_paused_load_of_ambiguous_cells_applies_each_row_once(pipeline):
    check_finishes(pipeline, handlers(pipeline).rows)


@of_each_format("load_of_aliased_rows")
def test_a_paused_load_with_a_revised_digest_applies_each_row_once(pipeline):
    check_finishes(pipeline, handlers(pipeline).aliased_rows)


@of_each_format("load_of_new_events")
def test_a_paused_load_of_new_events_stages_each_event_once(pipeline):
    pipeline.handle(handlers(pipeline).staging(pipeline.outbox()))
    assert (open_rows(pipeline), pipeline.in_flight) == ({}, [])
    pipeline.sweep()
    pipeline.consume()
    assert sorted(pipeline.handled) == IDS


@of_each_format("load_in_a_format")
def test_a_paused_load_in_a_stated_format_applies_each_row_once(pipeline):
    check_finishes(pipeline, handlers(pipeline).rows_in_a_format)


@of_each_format("load_in_a_format")
def test_a_recorded_position_reveals_that_the_format_has_changed(pipeline):
    def handle(message, tx):
        rows = message.rows(Order, format=FileFormat(date_format="%m/%d/%Y", decimal=","), max_rejects=1)
        handlers(pipeline).load(message, tx, rows)

    check_stops(pipeline, handle, "format")


@of_each_format("load_of_items")
def test_a_recorded_position_reveals_that_the_items_have_changed(pipeline):
    def handle(message, tx):
        for names in (IDS[:2], IDS[2:]):
            handlers(pipeline).load(message, tx, [Order(name, date.min, Decimal(0)) for name in names])

    check_stops(pipeline, handle, "differ")


@of_each_format("load_of_events")
def test_a_paused_load_of_events_passes_over_a_duplicate_and_stages_each_event_once(pipeline):
    pipeline.handle(handlers(pipeline).staging(pipeline.outbox()))
    assert (open_rows(pipeline), pipeline.in_flight) == ({}, [])
    pipeline.sweep()
    pipeline.consume()
    assert sorted(pipeline.handled) == IDS
    assert Metric.DUPLICATE not in pipeline.telemetry.counts


@of_each_format("load_of_events")
def test_a_paused_load_of_events_stops_before_a_duplicate_that_it_does_not_catch(pipeline):
    outbox = pipeline.outbox()

    def stage(tx, name):
        outbox.stage(event_for_row(name), tx)

    pipeline.handle(lambda message, tx: handlers(pipeline).load(message, tx, message.rows(), stage))
    row = open_rows(pipeline)["file"]
    assert (row["lastCode"], row["committedItems"]) == ("AlreadyStaged", len(IDS) - 2)


@of_each_format("replaced_file")
def test_a_load_resumes_with_its_replacement_and_the_replaced_file_is_a_duplicate(pipeline):
    handler = handlers(pipeline).rows_as_text
    check_finishes(pipeline, handler)
    pipeline.publish(BROKEN_FILE, file_of(PLAIN_ORDERS))
    pipeline.handle(handler)
    assert (pipeline.applied(), pipeline.telemetry.counts[Metric.DUPLICATE]) == (Counter(IDS), 2)
    assert pipeline.in_flight + pipeline.receive(pipeline.dlq_url) == []


@of_each_format("load_of_guessed_dates")
def test_a_load_of_a_file_that_its_release_read_differently_stops(pipeline):
    """Release 0.4 took a single clear date as proof that all the other dates have the day first."""
    check_stops(pipeline, handlers(pipeline).rows, "date")


@of_each_format("load_of_guessed_dates")
def test_that_load_finishes_once_the_handler_states_the_format(pipeline):
    def handle(message, tx):
        handlers(pipeline).load(message, tx, message.rows(Order, format=FileFormat(date_format="%d/%m/%Y")))

    pipeline.handle(handle)
    assert pipeline.applied() == Counter(f"row-{number}" for number in range(1, 24))


@of_each_format("loops")
def test_a_load_does_not_resume_at_a_position_that_it_cannot_verify(pipeline):
    assert sorted(open_rows(pipeline)) == LOOPS
    check_stops(pipeline, lambda message, tx: handlers(pipeline).load(message, tx, [{"id": "a"}] * 8), "tx.resumable")


@of_each_format("loops")
def test_a_handler_without_a_load_does_not_repeat_the_rows_of_a_loop(pipeline):
    check_stops(pipeline, lambda _, tx: handlers(pipeline).count(tx, "again"), "committed")


@of_each_format("loops")
def test_an_unfinished_loop_can_be_skipped(pipeline):
    for name in LOOPS:
        pipeline.command(f"inbox skip {name} --tenant {TENANT} --go")
    pipeline.consume()
    assert (pipeline.handled, pipeline.in_flight, open_rows(pipeline)) == ([], [], {})
