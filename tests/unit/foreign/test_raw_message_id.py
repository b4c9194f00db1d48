"""``RawMessage.id`` tells a resend from a redelivery."""

import json
from dataclasses import replace

import pytest

from claim_check.dead_letters.archive import decode_archived, encode_archived
from claim_check.foreign import Decoded, RawMessage
from tests.support.dlq_world import DlqWorld
from tests.support.harness import Sent
from tests.support.other_producers import SENDER

JOB = '{"jobId": 7}'


class Jobs(DlqWorld):
    def __init__(self, id_of=lambda message: message.id, *, fifo=False):
        super().__init__(fifo=fifo)
        self.foreign = replace(SENDER, decode="not_installed:decode")
        self.id_of = id_of
        self.done = []

    def consumer(self, handler=None, **options):
        return super().consumer(handler or self.handle, foreign=self.foreign, decoder=self.decode, **options)

    def decode(self, message):
        return Decoded(message_id=self.id_of(message), event_type="Job", payload=message.body)

    def handle(self, message, _tx):
        self.done.append(message.message_id)


@pytest.mark.parametrize("id_of, runs", [(lambda message: message.json()["jobId"], 1), (lambda message: message.id, 3)])
def test_three_requests_for_one_job_that_are_each_delivered_twice(id_of, runs):
    world = Jobs(id_of)
    for _ in range(3):
        world.send_body(JOB)
    world.consumer().handle_lambda(world.queue.lambda_event(world.queue_url), remaining_seconds=60)
    world.settle()
    assert (len(world.done), world.dead_ids()) == (runs, [])


def test_two_copies_of_an_sns_notification_have_its_id():
    world = Jobs()
    topic = "arn:aws:sns:us-east-1:000000000000:jobs"
    for _ in range(2):
        world.send_body(json.dumps({"Type": "Notification", "TopicArn": topic, "MessageId": "n-1", "Message": JOB}))
    world.settle()
    assert world.done == ["n-1"]


@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("by_sqs", [False, True])
@pytest.mark.parametrize("archived", [False, True])
def test_the_id_survives_repeated_redrives(archived, by_sqs, fifo):
    world = Jobs(fifo=fifo)
    first_id = world.send_body(JOB)
    for _ in range(2):
        if by_sqs:
            world.moved_by_sqs(Sent(None, world.queued()[0].sqs_message_id))
        else:
            world.die()
        if archived:
            (stored,) = world.archive_all().messages("documents-dlq.fifo" if fifo else "documents-dlq")
            assert decode_archived(encode_archived(stored)).delivery.first_message_id == first_id
            world.queue._queue(world.dlq_url).messages.clear()
        world.redriver(canary_seconds=0).run()
    world.settle()
    assert world.done == [first_id]


def test_the_id_is_optional_and_does_not_affect_equality():
    assert RawMessage(JOB, {}) == RawMessage(JOB, id="m-1")
