"""A sample of dead-lettered messages costs the same with ten times the archive."""

from __future__ import annotations

from dataclasses import replace

from benchmarks.large_archive import LargeArchive
from claim_check.messages.delivery import queue_name
from claim_check_ops.operations.dlq import views
from tests.support.dlq_world import DlqWorld


def sampled(messages: int, limit: int | None, **options):
    dlq = DlqWorld().dlq()
    s3 = LargeArchive(queue_name(dlq.url), messages)
    return replace(dlq, archive=s3.archive).sample(limit, **options), s3.requests


def test_listing_makes_the_same_requests_however_large_the_archive_is() -> None:
    _, few = sampled(3000, 100)
    sample, many = sampled(30_000, 100)
    assert sorted(many) == sorted(few)
    assert views.summary(sample) == "Read 100 messages. At least 1,000 more were not read; use --all."


def test_a_search_that_ends_early_does_not_list_the_whole_archive() -> None:
    _, few = sampled(3000, None, visit=lambda *_: True)
    _, many = sampled(30_000, None, visit=lambda *_: True)
    assert many.count("list") == few.count("list")


def test_a_small_archive_is_counted_exactly() -> None:
    sample, _ = sampled(900, 100)
    assert views.summary(sample) == "Read 100 messages. About 800 more were not read; use --all."


def test_a_fully_read_archive_reports_its_exact_total() -> None:
    sample, _ = sampled(1100, None, visit=lambda *_: False)
    assert (sample.totals["archive"], sample.counted_all, sample.unseen) == (1100, True, 0)
