"""The events of a subscription without raw message delivery can be recovered as their error advises."""

import pytest

from claim_check.errors import InvalidEnvelope
from claim_check.messages.envelope_codec import decode, encode, from_document, to_document
from claim_check.settings import ForeignMessages
from tests.support.dlq_command import Command
from tests.support.dlq_world import DlqWorld
from tests.support.foreign_world import notification
from tests.support.harness import Sent


@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("inline", [False, True])
def test_a_redrive_processes_the_event_once_after_the_advised_deployment(tmp_path, monkeypatch, fifo, inline):
    world = DlqWorld(fifo=fifo)
    envelope = world.envelope(b"{}", inline=inline)
    body = notification(encode(envelope))
    with pytest.raises(InvalidEnvelope, match=r"raw message delivery.*foreign=ForeignMessages\(\)"):
        decode(body)
    sent = Sent(envelope, world.send_body(body))
    world.settle()
    assert world.dead_lettered() == [(sent.sqs_message_id, "InvalidEnvelope")]

    world.foreign = ForeignMessages()
    world.busy.meanwhile = lambda: world.queued() and world.deliver(world.consumer(foreign=world.foreign))
    Command(world, tmp_path, monkeypatch).run("redrive", "--go")
    assert (world.effects(sent), world.dead_ids()) == (1, [])

    world.send(envelope)  # the publisher's retry, now delivered raw
    world.settle()
    assert (world.effects(sent), world.dead_ids()) == (1, [])


def test_an_envelope_may_have_the_fields_of_a_notification():
    envelope = DlqWorld().envelope()
    assert from_document(to_document(envelope) | {"Type": "Notification", "TopicArn": "orders"}) == envelope
