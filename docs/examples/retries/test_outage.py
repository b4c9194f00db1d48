"""Tests that a message outlasts an outage of the service that its handler calls."""

from unittest.mock import Mock

from claim_check import Message, RetryLater, Transaction
from claim_check.testing import run

notify = Mock()


def handle(message: Message, _tx: Transaction) -> None:
    notify(message.effect_token)


def test_an_outage_of_ten_minutes() -> None:
    notify.side_effect = [ConnectionError] * 10 + [None]
    assert run(handle, retry_for_seconds=900).dead_lettered is None


def test_without_retry_for_it_is_dead_lettered() -> None:
    notify.side_effect = [ConnectionError] * 10 + [None]
    assert run(handle).dead_lettered == "HandlerFailed"


def test_retry_later_needs_retry_for_too() -> None:
    throttled = [RetryLater("throttled", seconds=60)] * 9 + [None]
    notify.side_effect = throttled
    assert run(handle).dead_lettered is not None
    notify.side_effect = throttled
    assert run(handle, retry_for_seconds=3600).dead_lettered is None
