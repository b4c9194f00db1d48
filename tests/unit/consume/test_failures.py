"""Pipelines and ingesters decide alike when to retry, and show a traceback only where that was asked for."""

import io
import time
from asyncio import CancelledError
from email.utils import formatdate
from http import HTTPStatus
from urllib.error import HTTPError

import pytest
import requests

from claim_check import ConsumeError, InvalidPayload, PermanentError, RetryLater, Router, Table, Unavailable
from claim_check.consume.reasons import reason_of
from claim_check.errors import AccessDenied
from claim_check.inbox.rows import Status
from claim_check.payloads.room import StartOver
from claim_check.spec.backoff import DEFAULT_BACKOFF
from claim_check.telemetry.message_log import Reason
from claim_check.testing import run, run_ingest
from tests.support.ingest_world import IngestWorld

USUAL = DEFAULT_BACKOFF.delay(1, 0.5)


def raising(error):
    def handle(*_):
        raise error

    return handle


@pytest.mark.parametrize(
    "seconds, delay",
    [
        (120, 120),
        ("120", 120),
        (" 1.5 ", 2),
        (lambda: formatdate(time.time() + 3600, usegmt=True), pytest.approx(3600, abs=120)),
        ("Sun Nov  6 08:49:37 1994", 0),
        (-5, 0),
        ("9" * 400, 11 * 3600),
        (None, USUAL),
        ("", USUAL),
        ("soon", USUAL),
        ("nan", USUAL),
    ],
    ids=["number", "text", "fraction", "date", "past", "negative", "huge", "no header", "empty", "word", "nan"],
)
def test_retry_later_accepts_the_value_of_a_retry_after_header(world, seconds, delay):
    handler = raising(RetryLater("busy", seconds=seconds() if callable(seconds) else seconds))
    sent = world.send()
    world.deliver(world.consumer(handler))
    assert world.hidden(sent.sqs_message_id) == delay

    ingest = IngestWorld()
    assert ingest.handle(ingest.bucket.put("a.csv", b"x"), ingester=ingest.ingester(handler)).hide_seconds == delay


@pytest.mark.parametrize("tracebacks", [False, True])
def test_a_traceback_is_logged_only_when_enabled_and_is_never_stored(world, tracebacks):
    handler = raising(KeyError("secret" + "x" * 10**6))
    sent = world.send()
    world.deliver(world.consumer(handler, tracebacks=tracebacks))
    ingest = IngestWorld()
    ingest.handle(ingest.bucket.put("a.csv", b"x"), ingester=ingest.ingester(handler, tracebacks=tracebacks))
    for telemetry in (world.telemetry, ingest.telemetry):
        (line,) = [line for line in telemetry.lines if line.level == "error"]
        assert ("secret" in str(line)) == tracebacks
        assert ("raise error\nKeyError: 'secret" in line.fields.get("traceback", "")) == tracebacks
        assert line.fields["frames"].endswith(" in handle")
        assert len(str(line)) < 20_000
    assert "secret" not in str(world.row(sent))


def test_the_test_helpers_print_a_failing_handlers_traceback_once(capsys):
    run(lambda message, _: message.json()["total"], b"{}")
    printed = capsys.readouterr().err
    assert 'message.json()["total"]' in printed
    assert "processor.py" not in printed, "the frames that lead to the handler are left out"
    assert printed.count("KeyError: 'total'") == 1
    run_ingest(lambda *_: 1 / 0, lambda *_: None, ("a.csv", b""))
    assert "ZeroDivisionError: division by zero" in capsys.readouterr().err


def test_the_test_helper_prints_nothing_when_the_handler_succeeds(capsys):
    run(lambda _, tx: tx.put(Table("rows", partition_key="id"), {"id": "1"}))
    assert capsys.readouterr() == ("", "")


def test_an_invalid_payload_subclass_with_a_custom_code_keeps_its_message():
    class InvalidReport(InvalidPayload):
        code = "InvalidReport"

    assert reason_of(InvalidReport("line 3: no price")) == Reason("InvalidReport", "line 3: no price")


@pytest.mark.parametrize("code", ["Waiting", "Unavailable", "WorkerStopped", "EndpointPaused"])
def test_an_error_that_uses_an_attempt_cannot_have_the_code_of_one_that_does_not(world, code):
    sent = world.send()
    world.deliver(world.consumer(raising(type("Own", (ConsumeError,), {"code": code})())))
    assert (world.row(sent).last_code, world.row(sent).attempts) == ("HandlerFailed", 1)
    assert world.telemetry.counts["HandlerFailed"] == len(world.telemetry.events("error")) == 1


@pytest.mark.parametrize("code", ["Paused", "Rerun", "Deleted", "HandlerCrashed", "Processed"])
def test_a_reserved_error_code_from_a_handler_is_recorded_as_handler_failed(world, code):
    sent = world.send()
    world.deliver(world.consumer(raising(type("Own", (ConsumeError,), {"code": code})())))
    assert world.row(sent).last_code == "HandlerFailed"


@pytest.mark.parametrize("code", ["Skipped", "Erased", "Withdrawn"])
def test_an_event_that_succeeds_after_an_error_with_an_operators_code_is_processed(world, code):
    sent = world.send()
    world.deliver(world.consumer(raising(type("Own", (ConsumeError,), {"code": code})())))
    assert world.row(sent).last_code == code
    world.settle(lambda: world.consumer(lambda *_: None))
    assert world.row(sent).status is Status.PROCESSED


def test_a_handler_may_use_erased_as_a_custom_error_code():
    class Erased(PermanentError):
        code = "Erased"

    assert run(raising(Erased())).dead_lettered == "Erased"


def test_using_tx_connection_in_a_test_without_a_database_suggests_the_fix():
    assert "database= to testing.run" in str(run(lambda _, tx: tx.connection, max_attempts=1).error)


@pytest.mark.parametrize("file", ["tenant/SECRET.py", "SECRET.html", "<string>"])
@pytest.mark.parametrize("has_own_file", [False, True])
def test_the_names_in_generated_code_are_not_logged(file, has_own_file):
    code = compile("def SECRET():\n    1 / 0\nSECRET()", file, "exec")
    namespace = {"__name__": "template", "__file__": "page.html"} if has_own_file else {}
    with pytest.raises(ZeroDivisionError) as raised:
        exec(code, namespace)  # noqa: S102 - as a template engine does
    reason = reason_of(raised.value)
    assert "SECRET" not in reason.text + reason.frames
    assert "at test_failures.py:" in reason.text


def test_an_error_whose_attributes_raise_is_still_described():
    class ResponseError(Exception):
        def __getattr__(self, name):
            return {}[name]

    assert "ResponseError" in reason_of(ResponseError()).text


def urllib_error(status):
    error = HTTPError("https://example.com/secret", status, "secret", {}, io.BytesIO())
    error.close()  # Python warns about a response that was left open
    return error


def requests_error(status):
    response = requests.Response()
    response.status_code = status
    return requests.HTTPError("secret", response=response)


def wrapped_error(status):
    error = PermanentError("secret")
    error.__cause__ = requests_error(status)
    return error


@pytest.mark.parametrize("error_with", [urllib_error, requests_error, wrapped_error])
@pytest.mark.parametrize(
    "status, shown",
    [(400, "HTTP 400"), (599, "HTTP 599"), (HTTPStatus.GONE, "HTTP 410"), (399, ""), (600, ""), ("secret", "")],
)
def test_an_http_failure_shows_only_its_status(world, error_with, status, shown):
    sent = world.send()
    world.deliver(world.consumer(raising(error_with(status))))
    text = world.row(sent).last_message
    assert text.partition(", ")[2] == shown
    assert "secret" not in text


def test_another_kind_of_status_is_not_shown():
    class OrderError(Exception):
        status = 450

    assert reason_of(OrderError()).text.endswith("OrderError")


def test_a_status_that_raises_does_not_hide_the_error():
    class ResponseError(Exception):
        headers = ()
        status = property(lambda _: 1 / 0)

    assert reason_of(ResponseError()).text.endswith("ResponseError")


# --- Exception groups -------------------------------------------------------------------------------------------------
# An exception group counts as its member that gives the message the most chances.


def raising_a_group(*errors):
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
    world.deliver(world.consumer(raising_a_group(*order(errors))))
    row = world.row(sent)
    assert (row.state, row.attempts, row.last_code) == recorded


def test_the_longest_requested_delay_applies(world):
    sent = world.send()
    world.deliver(world.consumer(raising_a_group(KeyError(), RetryLater("", seconds=60), RetryLater("", seconds=600))))
    assert world.hidden(sent.sqs_message_id) == 600


def test_a_task_can_make_the_handler_start_over_within_its_attempt(world):
    calls = [lambda: None, raising_a_group(Unavailable(), StartOver())]
    sent = world.send()
    world.deliver(world.consumer(lambda *_: calls.pop()()))
    assert world.row(sent).state == "COMPLETED"


def test_the_log_names_the_members_type_and_not_its_text(world):
    sent = world.send()
    world.deliver(world.consumer(raising_a_group(KeyError("secret"))))
    assert world.row(sent).last_message.partition(" at ")[0] == "builtins.KeyError"


def test_a_group_from_a_load_or_an_ingest_handler_is_classified_too():
    handler = raising_a_group(InvalidPayload())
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
    router.on("Event")(raising_a_group(KeyError(), InvalidPayload()))

    def handle(message, tx):
        try:  # noqa: SIM105 - `except*` is the subject
            router(message, tx)
        except* KeyError:
            pass

    result = run(handle)
    assert (result.dead_lettered, type(result.error)) == ("InvalidPayload", ExceptionGroup)
