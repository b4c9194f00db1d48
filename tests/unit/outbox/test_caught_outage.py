"""An event without an ID is not lost to an outage that the handler has caught."""

from contextlib import suppress

import pytest

from claim_check import Event, Unavailable
from claim_check.outbox.staging import Outbox
from claim_check.testing import InMemoryOutbox, run


@pytest.mark.parametrize("failing_call", range(1, 9))
def test_no_event_is_lost_if_the_handler_swallows_an_outage_while_staging_events_without_ids(monkeypatch, failing_call):
    outbox = InMemoryOutbox()
    calls = []
    row_of = Outbox._row

    def fail_once(*arguments):
        calls.append(None)
        if len(calls) == failing_call:
            raise Unavailable("one outage")
        return row_of(*arguments)

    def handle(_, tx):
        for number in range(20):
            with suppress(Unavailable):
                outbox.stage(Event.json(number, event_type="Counted", tenant_id="t-1"), tx)

    monkeypatch.setattr(Outbox, "_row", fail_once)
    assert len(run(handle).staged) == 20
