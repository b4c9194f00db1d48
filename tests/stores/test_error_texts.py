"""PostgreSQL stores an error's text, whatever characters it has."""

import pytest

from claim_check import InvalidPayload
from claim_check.consume.outcomes import Reading
from claim_check.messages.delivery import from_lambda
from claim_check.runtime import Deadline
from claim_check.sql import PostgresInbox
from tests.support.harness import Fakes

TEXT = "line 7: a\0b\ud800"
STORED = r"line 7: a\x00b?"


def test_a_handlers_error_with_a_nul_is_dead_lettered_at_once_with_its_own_code(database):
    def handle(*_):
        raise InvalidPayload(TEXT)

    world, table = Fakes(), PostgresInbox(database)
    sent = world.send()
    world.deliver(world.consumer(handle, table=table))
    assert world.dead_lettered() == [(sent.sqs_message_id, "InvalidPayload")]
    (row,) = table.rows([world.key(sent.envelope)]).values()
    assert row.last_message == STORED


@pytest.mark.parametrize("dead_letter", [True, False], ids=["dead-lettered", "blocking"])
def test_a_rejection_with_a_nul_is_recorded(database, dead_letter):
    world = Fakes(fifo=True)
    database.execute(b"DELETE FROM claim_check.inbox")
    world.send()
    delivery = from_lambda(world.queue.lambda_event(world.queue_url)["Records"][0])
    processor = world.consumer(table=PostgresInbox(database), dead_letter=dead_letter).processor
    reading = Reading(delivery, "rejected", None, InvalidPayload(TEXT))
    processor.process(reading, deadline=Deadline(world.clock.runtime(), 60), lease_seconds=60, alone=False)
    assert database.execute(b"SELECT last_message FROM claim_check.inbox") == [(STORED,)]
