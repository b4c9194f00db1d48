"""An event is not lost in silence to an outage or a denial that the handler has caught."""

from contextlib import suppress
from unittest.mock import Mock

import pytest

from claim_check import Event, Producer, PublishError, Unavailable
from claim_check.outbox.staging import Outbox
from claim_check.testing import InMemoryOutbox, run
from tests.support.harness import Fakes
from tests.support.outbox_world import OutboxWorld, event_of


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


def denied():
    return Mock(side_effect=PublishError("confidential")._with_aws_code("AccessDenied"))


def test_a_denied_event_can_be_skipped_with_a_warning(monkeypatch):
    world = OutboxWorld()
    outbox = world.outbox()
    with outbox.transaction() as tx:
        outbox.stage(event_of("o-1"), tx)
        monkeypatch.setattr(Producer, "prepare", denied())
        with suppress(PublishError):
            outbox.stage(event_of("o-2"), tx)
    assert (world.states(), world.telemetry.events("warning")) == (["PENDING"], ["not staged: AccessDenied"])


def test_an_uncaught_denial_puts_its_aws_code_in_the_reason():
    world = Fakes()
    sent = world.send()
    world.deliver(world.consumer(lambda *_: denied()()))
    assert world.row(sent).last_message.endswith(", AccessDenied")
