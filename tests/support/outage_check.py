"""Checks that a consumer blames a batch's failure on an outage."""

from contextlib import contextmanager
from unittest import mock

from claim_check.consume.consumer import Consumer


@contextmanager
def expect_outage():
    """Fail unless an outage fails every message of the last batch in the block."""
    handle = Consumer.handle
    outcomes = []

    def record(consumer, deliveries, **options):
        outcomes[:] = handle(consumer, deliveries, **options)
        return list(outcomes)

    with mock.patch.object(Consumer, "handle", record):
        yield
    assert {(outcome.acknowledged, outcome.infrastructure) for outcome in outcomes} == {(False, True)}, outcomes
