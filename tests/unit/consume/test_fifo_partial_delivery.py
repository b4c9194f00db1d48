"""SQS can deliver the front of a FIFO group again while another consumer still holds the rest."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from claim_check.consume.processor import Handler
from claim_check.dynamodb.transaction import Transaction
from claim_check.handler.message import Message
from claim_check.messages.delivery import VisibilityChange
from claim_check.spec.limits import LEASE_SLACK_SECONDS
from tests.support.harness import REMAINING_SECONDS, Fakes, documents
from tests.support.worker_world import make_worker

pytestmark = pytest.mark.usefixtures("patient_worker")

NAMES = ["first", "second", "third"]


def _in_lambda(world: Fakes, handler: Handler) -> None:
    world.deliver(world.consumer(handler))


def _in_a_worker(world: Fakes, handler: Handler) -> None:
    make_worker(world, handler, concurrency=10).run()


@pytest.mark.parametrize("consume", [_in_lambda, _in_a_worker], ids=["lambda", "worker"])
@pytest.mark.parametrize("lease_ends", [False, True], ids=["leased", "lease ended"])
@pytest.mark.parametrize("failing", ["nobody", "rival", "holder"])
def test_the_order_holds_when_a_rival_receives_only_the_running_message(
    consume: Callable[[Fakes, Handler], None], failing: str, *, lease_ends: bool
) -> None:
    world = Fakes(fifo=True)
    sent = [world.send(world.envelope(identity=name)) for name in NAMES]
    rival_batches: list[list[str]] = []

    def rival(message: Message, tx: Transaction) -> None:
        if failing == "rival":
            raise RuntimeError
        documents(message, tx)

    def holder(message: Message, tx: Transaction) -> None:
        if not rival_batches:
            head, *rest = world.queued()
            changes = [VisibilityChange(one.receipt_handle, 3600) for one in rest]
            with world.queue._lock:  # or the worker's own poll could receive the message
                world.queue.change_visibility(world.queue_url, [VisibilityChange(head.receipt_handle, 0), *changes])
                if lease_ends:
                    world.clock.advance(REMAINING_SECONDS + LEASE_SLACK_SECONDS + 1)
                event = world.queue.lambda_event(world.queue_url)
            rival_batches.append([record["messageId"] for record in event["Records"]])
            response = world.consumer(rival).handle_lambda(event, remaining_seconds=REMAINING_SECONDS)
            world.queue.apply(world.queue_url, event, response)
            if failing == "holder":
                raise RuntimeError
        documents(message, tx)

    consume(world, holder)
    world.clock.advance(3600)
    world.settle()

    assert rival_batches == [[sent[0].sqs_message_id]]
    assert [write.key["pk"].partition("#")[2] for write in world.table.applied] == NAMES
    assert world.dead_lettered() == []
