"""When a read of a dead-letter queue ends, although SQS still returns messages."""

from dataclasses import replace

import pytest

from claim_check.dead_letters.backlog import Backlog
from claim_check.messages.delivery import Delivery

OLD = Delivery(sqs_message_id="1", receipt_handle="1", body="", sent_at=1001.0)
NEW = replace(OLD, sent_at=1001.001)
MOVED = replace(OLD, dead_letter_source="arn")


def rounds(number, *received, is_full=False, dry_seconds=0.0):
    return [{"received": received, "is_full": is_full, "dry_seconds": dry_seconds}] * number


@pytest.mark.parametrize(
    "history, is_over",
    [
        pytest.param(rounds(9, NEW), False, id="nine newer rounds"),
        pytest.param(rounds(10, NEW), True, id="ten newer rounds"),
        pytest.param(rounds(99, NEW, is_full=True), False, id="full rounds"),
        pytest.param(rounds(9, NEW) + rounds(1, NEW, OLD) + rounds(9, NEW), False, id="an old one between"),
        pytest.param(rounds(99, OLD, dry_seconds=1), False, id="old ones beyond the count"),
        pytest.param(rounds(5 + 19, MOVED, dry_seconds=1), False, id="dry for 19 seconds"),
        pytest.param(rounds(5 + 20, MOVED, dry_seconds=1), True, id="dry for 20 seconds"),
        pytest.param(rounds(6, MOVED, dry_seconds=60), False, id="one stalled call"),
        pytest.param(rounds(99, MOVED), False, id="never dry"),
        pytest.param((rounds(19, MOVED, dry_seconds=1) + rounds(1, MOVED, is_full=True)) * 3, False, id="refilled"),
    ],
)
@pytest.mark.parametrize("ordered", [False, True], ids=["standard", "FIFO"])
def test_a_read_ends_only_once_it_has_caught_up(history, is_over, ordered):
    backlog = Backlog(began_at=1001.0, counted_at=1001.0, count=5, ordered=ordered)
    for one in history:
        backlog.note_round(**one)
    assert backlog.is_over == is_over
