"""A failure is logged before the inbox records it, and counted afterward."""

import pytest

from claim_check.errors import InvalidPayload
from claim_check.inbox import Inbox
from tests.support.harness import Fakes


@pytest.mark.parametrize(
    "error, write, code",
    [(RuntimeError(), "fail", "HandlerFailed"), (InvalidPayload("bad"), "start_dead_lettering", "InvalidPayload")],
)
def test_a_slow_inbox_does_not_delay_the_log_line(monkeypatch, error, write, code):
    world = Fakes()
    before_write = []
    original = getattr(Inbox, write)

    def reported():
        lines = [line for line in world.telemetry.lines if line.level == "error"]
        return [line.fields["errorCode"] for line in lines], world.telemetry.counts.get(code, 0)

    def observed(*arguments, **options):
        before_write.append(reported())
        return original(*arguments, **options)

    def handler(_message, _tx):
        raise error

    monkeypatch.setattr(Inbox, write, observed)
    world.send()
    world.deliver(world.consumer(handler))
    assert (before_write, reported()) == ([([code], 0)], ([code], 1))
