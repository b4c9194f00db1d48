"""For every kind of handler, an event is completed only after the handler's work has run."""

import asyncio
import dataclasses
import functools
import gc
import json
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

import pytest
from botocore.exceptions import ClientError

import claim_check
from claim_check import Message, PermanentError, Transaction, expecting
from claim_check.aws.powertools import PowertoolsTelemetry
from claim_check.errors import Conflict, ErrorCode, InvalidSetting
from claim_check.ingest import ObjectChange
from claim_check.messages.envelope import Envelope
from claim_check.messages.payload_kinds import Claim
from claim_check.metrics import METRIC_DIMENSION, Metric
from claim_check.payloads.verified_stream import VerifiedStream
from claim_check.settings import ConsumerSettings
from claim_check.telemetry import MAX_FIELD_LENGTH
from claim_check.testing import run
from tests.support.harness import DOCUMENTS, Fakes, documents
from tests.support.ingest_world import TARGET, IngestWorld
from tests.support.worker_world import make_worker


async def coroutine(message: Message, tx: Transaction) -> None:
    """Read the payload in another thread, wait, and write."""
    content = await asyncio.to_thread(message.read)
    await asyncio.sleep(0)
    tx.put(DOCUMENTS, {"pk": f"{message.tenant_id}#{message.idempotency_key}", "size": len(content)})


def generator(message: Message, tx: Transaction) -> Iterator[None]:
    """A stray yield."""
    documents(message, tx)
    yield


async def async_generator(message: Message, tx: Transaction) -> AsyncIterator[None]:
    documents(message, tx)
    yield


class Service:
    async def __call__(self, message: Message, tx: Transaction) -> None:
        await coroutine(message, tx)

    async def handle(self, message: Message, tx: Transaction) -> None:
        await coroutine(message, tx)


class Generating:
    """A handler with state, and a stray yield."""

    def __call__(self, message: Message, tx: Transaction) -> Iterator[None]:
        return generator(message, tx)


class Yielding:
    def __call__(self, message: Message, tx: Transaction) -> Iterator[None]:
        yield from generator(message, tx)


def plain(handler: Callable[..., Any]) -> Callable[..., Any]:
    """A decorator that hides what kind of function it decorates."""

    @functools.wraps(handler)
    def decorated(*arguments: Any) -> Any:
        return handler(*arguments)

    return decorated


async def forgetful(message: Message, tx: Transaction) -> object:
    """Forget to await."""
    return coroutine(message, tx)


@pytest.mark.parametrize(
    "handler",
    [coroutine, functools.partial(coroutine), Service(), Service().handle, plain(coroutine), forgetful],
    ids=["function", "partial", "callable object", "method", "decorated", "not awaited"],
)
def test_async_handlers_run_to_completion(handler: Callable[..., object]) -> None:
    world = Fakes()
    sent = world.send()
    assert world.deliver(world.consumer(handler)) == []
    assert (world.effects(sent), world.row(sent).state) == (1, "COMPLETED")
    result = run(handler, b"four")
    assert (result.attempts, result.dead_lettered, [row["size"] for row in result.rows("documents")]) == (1, None, [4])


def test_a_write_after_the_handler_has_returned_raises() -> None:
    world, kept = Fakes(), list[Transaction]()
    world.send()
    world.deliver(world.consumer(lambda _, tx: kept.append(tx)))
    with pytest.raises(ValueError, match="would be lost"):
        kept[0].put(DOCUMENTS, {"pk": "late"})


def test_a_concurrent_worker_processes_every_message_with_an_async_handler() -> None:
    world = Fakes()
    sent = [world.send() for _ in range(12)]
    make_worker(world, coroutine, concurrency=4).run()
    assert [world.effects(one) for one in sent] == [1] * 12


@pytest.mark.parametrize(
    "handler",
    [generator, async_generator, functools.partial(generator), Yielding(), Yielding],
    ids=["generator", "async generator", "partial", "callable object", "class"],
)
def test_a_handler_whose_body_would_never_run_is_rejected_at_startup(handler: Callable[..., object]) -> None:
    with pytest.raises(InvalidSetting, match=r"^handler tests\.unit\.handler\.test_handler_kinds:\w+: is a .*\. Fix: "):
        Fakes().consumer(handler)
    with pytest.raises(InvalidSetting):
        run(handler)
    with pytest.raises(InvalidSetting):
        IngestWorld().ingester(handler)
    with pytest.raises(InvalidSetting):
        IngestWorld().ingester(delete=handler)


@pytest.mark.parametrize(
    "handler",
    [plain(generator), plain(async_generator), Generating(), lambda *_: map(print, [1])],
    ids=["generator", "async generator", "callable object", "map"],
)
def test_a_handler_that_returns_a_generator_or_lazy_iterator_fails(handler: Callable[..., object]) -> None:
    world = Fakes()
    sent = world.send()
    assert world.deliver(world.consumer(handler)) == [sent.sqs_message_id]
    row = world.row(sent)
    assert (row.state, row.last_code) == ("FAILED", ErrorCode.HANDLER_FAILED)
    assert "was never run" in (row.last_message or "")
    result = run(handler)
    assert (result.dead_lettered, type(result.error)) == (ErrorCode.HANDLER_FAILED, InvalidSetting)


# --- A Lambda function of the user's ----------------------------------------------------------------------------------

ENVIRONMENT = ConsumerSettings.to_environment(
    consumer="c",
    bucket="b",
    queue_url="https://sqs/0/q",
    inbox_table="i",
    inbox_ttl_seconds=1,
    handler="builtins:print",
)


def test_lambda_handler_reports_missing_settings_on_invocation_rather_than_on_import(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for name in ENVIRONMENT:
        monkeypatch.delenv(name, raising=False)
    handler = claim_check.lambda_handler(documents)
    with pytest.raises(InvalidSetting, match="CLAIM_CHECK_CONSUMER is not set"):
        handler({"Records": []}, None)  # type: ignore[arg-type]


@pytest.mark.slow
def test_lambda_handler_imports_the_same_modules_as_the_built_in_entry_point() -> None:
    def loaded(program: str, **variables: str) -> set[str]:
        command = [sys.executable, "-c", f"import sys, claim_check.handlers; {program}; print(*sys.modules)"]
        environment = {**os.environ, **ENVIRONMENT, **variables, "AWS_DEFAULT_REGION": "us-east-1"}
        done = subprocess.run(command, check=True, capture_output=True, text=True, env=environment)
        return set(done.stdout.split())

    own = loaded("claim_check.lambda_handler(print)")
    assert "botocore.client" in own, "wired before the first invocation"
    assert own == loaded("pass", _HANDLER="claim_check.handlers.consumer")


# --- Errors -----------------------------------------------------------------------------------------------------------


class Refused(PermanentError):
    code = "Refused"


async def refusing(_message: Message, _tx: Transaction) -> None:
    await asyncio.sleep(0)
    raise Refused


async def canceled(_message: Message, _tx: Transaction) -> None:
    task = asyncio.ensure_future(asyncio.sleep(60))
    task.cancel()
    await task


def canceled_outside(_message: Message, _tx: Transaction) -> None:
    """Raise what is no `Exception`."""
    raise asyncio.CancelledError


def test_a_permanent_error_from_an_async_handler_dead_letters_the_message() -> None:
    result = run(refusing)
    assert (result.attempts, result.dead_lettered, type(result.error)) == (1, "Refused", Refused)


def only(first: str, handler: Callable[..., object]) -> Callable[..., object]:
    """A handler for one event, and `documents` for the others."""

    def handle(message: Message, tx: Transaction) -> object:
        return (handler if message.message_id == first else documents)(message, tx)

    return handle


@pytest.mark.parametrize("handler", [canceled, canceled_outside])
def test_a_canceled_handler_fails_its_message_and_no_other(handler: Callable[..., object]) -> None:
    world = Fakes()
    sent, others = world.send(), [world.send() for _ in range(3)]
    name = sent.envelope.message_id
    assert world.deliver(world.consumer(only(name, handler))) == [sent.sqs_message_id]
    row = world.row(sent)
    assert (row.state, row.attempts, row.last_code) == ("FAILED", 1, ErrorCode.HANDLER_FAILED)
    assert [world.effects(one) for one in others] == [1] * 3
    assert run(handler).dead_lettered == ErrorCode.HANDLER_FAILED


def test_a_canceled_handler_does_not_stop_the_worker() -> None:
    world = Fakes()
    sent, others = world.send(), [world.send() for _ in range(3)]
    make_worker(world, only(sent.envelope.message_id, canceled)).run()
    assert [world.effects(one) for one in others] == [1] * 3
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.HANDLER_FAILED)]


# --- The domain's own record, and S3 events ---------------------------------------------------------------------------


async def another_claim(envelope: Envelope) -> Claim:
    """Look up a claim, and find another one."""
    await asyncio.sleep(0)
    assert isinstance(envelope.payload, Claim)
    return dataclasses.replace(envelope.payload, sha256="0" * 64)


@pytest.mark.parametrize("wrap", [lambda one: one, functools.partial, plain])
def test_an_async_claim_lookup_can_detect_a_claim_mismatch(
    wrap: Callable[..., Callable[..., object]],
) -> None:
    world = Fakes()
    sent = world.send()
    assert world.deliver(world.consumer(wrap(expecting(another_claim)(plain(documents))))) == []
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.CLAIM_MISMATCH)]


def test_the_expecting_decorator_checks_the_claim_when_the_handler_is_a_functools_partial() -> None:
    world = Fakes()
    sent = world.send()
    world.deliver(world.consumer(expecting(another_claim)(functools.partial(documents))))
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.CLAIM_MISMATCH)]


async def add(change: ObjectChange, stream: VerifiedStream | None, tx: Transaction) -> None:
    assert stream is not None
    content = await asyncio.to_thread(stream.read)
    tx.put(TARGET, {"key": change.key.text, "etag": change.etag, "version": None, "content": content})


async def remove(change: ObjectChange, tx: Transaction) -> None:
    await asyncio.sleep(0)
    tx.delete(TARGET, {"key": change.key.text})


def test_async_handlers_can_process_s3_events() -> None:
    world = IngestWorld()
    ingester = world.ingester(add, remove)
    assert world.handle(world.bucket.put("a", b"content"), ingester=ingester).acknowledged
    assert world.target() == world.truth() != {}
    assert world.handle(world.bucket.delete("a"), ingester=ingester).acknowledged
    assert world.target() == world.truth() == {}


def test_an_s3_event_is_retried_if_its_handler_is_canceled() -> None:
    world = IngestWorld()

    async def cancel(*_: object) -> None:
        raise asyncio.CancelledError

    assert not world.handle(world.bucket.put("a", b"content"), ingester=world.ingester(cancel)).acknowledged
    assert not world.target()


# --- What a handler's error brings with it ----------------------------------------------------------------------------


def failing(error: Exception) -> Callable[..., object]:
    def handle(*_: object) -> None:
        raise error

    return handle


@pytest.mark.parametrize(
    "code", [404, None, "", " ", "x" * 300, "two\nlines", "\ud800", Metric.DUPLICATE, METRIC_DIMENSION]
)
def test_an_error_code_that_is_not_a_valid_metric_name_affects_no_other_message(
    code: object, capsys: pytest.CaptureFixture[str]
) -> None:
    world = Fakes()
    world.telemetry = PowertoolsTelemetry(service="documents")  # type: ignore[assignment]  # the real one
    sent, other = world.send(), world.send()
    error = type("Odd", (PermanentError,), {"code": code})()
    assert world.deliver(world.consumer(only(sent.envelope.message_id, failing(error)))) == []
    assert world.effects(other) == 1
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.HANDLER_FAILED)]
    (metrics,) = [json.loads(line) for line in capsys.readouterr().out.splitlines() if "CloudWatchMetrics" in line]
    assert (metrics[METRIC_DIMENSION], metrics[ErrorCode.HANDLER_FAILED], metrics[Metric.DEAD_LETTERED]) == (
        "documents",
        [1.0],
        [1.0],
    )
    assert Metric.DUPLICATE not in metrics


def test_an_error_from_a_builtin_used_as_a_handler_is_an_ordinary_failure() -> None:
    builtin: Any = divmod
    assert run(builtin).dead_lettered == ErrorCode.HANDLER_FAILED


@pytest.mark.parametrize("error", [Conflict("\ud800" * 500_000), type("X" * 500_000, (Exception,), {})()])
def test_an_error_message_that_the_inbox_cannot_store_is_truncated(error: Exception) -> None:
    world = Fakes()
    sent = world.send()
    world.deliver(world.consumer(failing(error), max_attempts=1))
    text = world.row(sent).last_message
    assert text is not None
    assert 0 < len(text.encode()) <= MAX_FIELD_LENGTH


def in_the_standard_library(_message: Message, _tx: Transaction) -> None:
    """Ask for a variable that is not set."""
    os.environ["NOT_SET"]


async def in_a_task(message: Message, tx: Transaction) -> None:
    await asyncio.sleep(0)
    in_the_standard_library(message, tx)


@pytest.mark.parametrize(
    "handler", [in_the_standard_library, functools.partial(in_the_standard_library), plain(in_a_task)]
)
def test_the_reported_error_location_is_in_the_handlers_own_code(handler: Callable[..., object]) -> None:
    world = Fakes()
    sent = world.send()
    world.deliver(world.consumer(handler))
    line = in_the_standard_library.__code__.co_firstlineno + 2
    assert world.row(sent).last_message == f"builtins.KeyError at test_handler_kinds.py:{line}"
    events = IngestWorld()
    events.handle(events.bucket.put("a", b""), ingester=events.ingester(lambda *_: handler(*_[:2])))
    assert events.telemetry.events("error") == [f"builtins.KeyError at test_handler_kinds.py:{line}"]


def test_a_boto3_error_is_recorded_with_its_aws_code_but_not_its_message() -> None:
    world = Fakes()
    sent = world.send()
    answer: Any = {"Error": {"Code": "AccessDenied", "Message": "canary"}}
    world.deliver(world.consumer(failing(ClientError(answer, "PutItem"))))
    text = world.row(sent).last_message or ""
    assert text.startswith("botocore.exceptions.ClientError at test_handler_kinds.py:")
    assert text.endswith(", AccessDenied")


def test_a_dynamodb_access_denial_is_recorded_with_its_action_and_table() -> None:
    world = Fakes()
    sent = world.send()
    resource = "arn:aws:dynamodb:eu-west-1:123456789012:table/shop.orders-1/index/canary"
    denial = f"User: arn:aws:sts::1:canary is not authorized to perform: dynamodb:Query on resource: {resource} canary"
    answer: Any = {"Error": {"Code": "AccessDeniedException", "Message": denial}}
    world.deliver(world.consumer(failing(ClientError(answer, "Query"))))
    assert str(world.row(sent).last_message).endswith(", AccessDeniedException (dynamodb:Query on shop.orders-1)")


@pytest.mark.parametrize("in_lambda", [False, True])
def test_garbage_collection_is_paused_only_during_a_lambda_cold_start(
    *, in_lambda: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if in_lambda:
        monkeypatch.setenv("AWS_LAMBDA_FUNCTION_NAME", "function")
    monkeypatch.setattr(gc, "freeze", lambda: None)
    enabled = list[bool]()

    def make(*_: object, **__: object) -> None:
        enabled.append(gc.isenabled())
        raise ImportError

    monkeypatch.setattr(ConsumerSettings, "from_environment", make)
    claim_check.lambda_handler()
    assert [*enabled, gc.isenabled()] == [not in_lambda, True]
