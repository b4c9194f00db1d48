"""A message is dead-lettered at once, even if the queue's size limit leaves little space for the reason."""

import json

import pytest

from claim_check.errors import PublishError
from claim_check.spec.limits import KIB
from claim_check.spec.wire_format import ATTRIBUTE_DEAD_LETTERED, ORIGINAL_MESSAGE_ID
from claim_check.testing.queue import size_of
from tests.support.harness import Fakes

REASON = {"errorCode", "at", "sourceQueue", "attempts", ORIGINAL_MESSAGE_ID}


@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("limit", [KIB, 256 * KIB])
@pytest.mark.parametrize("refused", ["entry", "call"])
@pytest.mark.parametrize("room, noted", [(0, set()), (100, {ORIGINAL_MESSAGE_ID}), (500, REASON)])
def test_the_failure_reason_is_trimmed_to_fit_the_dlqs_size_limit(monkeypatch, fifo, limit, refused, room, noted):  # noqa: PLR0917 - its cases
    world = Fakes(fifo=fifo)
    world.queue.create(world.dlq_url, max_message_bytes=limit)
    send_batch = world.queue.send_batch

    def refuse_the_call(queue_url, messages):
        if size_of(messages[0]) > limit:
            raise PublishError("SQS refused the messages: BatchRequestTooLong")
        return send_batch(queue_url, messages)

    if refused == "call":
        monkeypatch.setattr(world.queue, "send_batch", refuse_the_call)
    body = "x" * (limit - room)
    world.send_body(body)
    assert world.deliver() == []
    (copy,) = world.queue.messages(world.dlq_url)
    assert copy.message.body == body
    reason = copy.message.attributes.get(ATTRIBUTE_DEAD_LETTERED)
    assert set(json.loads(reason.value) if reason else {}) == noted
