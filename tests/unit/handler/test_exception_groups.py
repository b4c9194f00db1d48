"""An exception group counts as its member that gives the message the most chances."""

from asyncio import CancelledError

import pytest

from claim_check import InvalidPayload, PermanentError, RetryLater, Router, Unavailable
from claim_check.errors import AccessDenied
from claim_check.payloads.room import StartOver
from claim_check.testing import run, run_ingest


def raising(*errors):
    def handle(*_):
        members = [errors[0], BaseExceptionGroup("subtasks", errors[1:])] if errors[1:] else errors
        raise BaseExceptionGroup("tasks", members)

    return handle


@pytest.mark.parametrize("order", [list, reversed])
@pytest.mark.parametrize(
    "errors, recorded",
    [
        ([InvalidPayload(), InvalidPayload()], ("DEAD_LETTERED", 0, "InvalidPayload")),
        ([InvalidPayload(), AccessDenied()], ("FAILED", 1, "AccessDenied")),
        ([InvalidPayload(), AccessDenied(), KeyError()], ("FAILED", 1, "HandlerFailed")),
        ([InvalidPayload(), KeyError(), Unavailable()], ("FAILED", 0, "Unavailable")),
        ([InvalidPayload(), CancelledError()], ("FAILED", 1, "HandlerFailed")),
        ([InvalidPayload(), CancelledError(), Unavailable()], ("FAILED", 0, "Unavailable")),
    ],
)
def test_the_most_lenient_member_decides(world, errors, recorded, order):
    sent = world.send()
    world.deliver(world.consumer(raising(*order(errors))))
    row = world.row(sent)
    assert (row.state, row.attempts, row.last_code) == recorded


def test_the_longest_requested_delay_applies(world):
    sent = world.send()
    world.deliver(world.consumer(raising(KeyError(), RetryLater("", seconds=60), RetryLater("", seconds=600))))
    assert world.hidden(sent.sqs_message_id) == 600


def test_a_task_can_make_the_handler_start_over_within_its_attempt(world):
    calls = [lambda: None, raising(Unavailable(), StartOver())]
    sent = world.send()
    world.deliver(world.consumer(lambda *_: calls.pop()()))
    assert world.row(sent).state == "COMPLETED"


def test_the_log_names_the_members_type_and_not_its_text(world):
    sent = world.send()
    world.deliver(world.consumer(raising(KeyError("secret"))))
    assert world.row(sent).last_message.partition(" at ")[0] == "builtins.KeyError"


def test_a_group_from_a_load_or_an_ingest_handler_is_classified_too():
    handler = raising(InvalidPayload())
    assert run(lambda _, tx: tx.load([1], handler)).dead_lettered == "InvalidPayload"
    assert run_ingest(handler, handler, ("key", b"")).dead_lettered == "InvalidPayload"


def test_a_group_that_is_a_permanent_error_itself_stays_permanent():
    class InvalidFields(ExceptionGroup, PermanentError):
        code = "InvalidFields"

    def handle(*_):
        raise InvalidFields("order", [KeyError()])

    result = run(handle)
    assert (result.attempts, result.dead_lettered) == (1, "InvalidFields")


def test_the_applications_own_code_still_gets_the_whole_group():
    router = Router()
    router.on("Event")(raising(KeyError(), InvalidPayload()))

    def handle(message, tx):
        try:
            router(message, tx)
        except* KeyError:
            pass

    result = run(handle)
    assert (result.dead_lettered, type(result.error)) == ("InvalidPayload", ExceptionGroup)
