"""How a payload is verified on its way to the handler, and which failures are rejected or retried."""

import errno
import shutil
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import (
    AccessDenied,
    ChecksumMismatch,
    ErrorCode,
    PublishError,
)
from claim_check.handler.message import Message
from claim_check.messages.delivery import MessageAttribute
from claim_check.messages.payload_kinds import Claim, Inline
from claim_check.metrics import Metric
from claim_check.settings import PayloadAccess
from claim_check.spec.backoff import Backoff
from claim_check.spec.wire_format import ATTRIBUTE_DEAD_LETTERED, ATTRIBUTE_REDRIVE
from tests.support.harness import (
    BUCKET,
    Fakes,
)
from tests.support.outage_check import expect_outage
from tests.support.protocol_handlers import (
    OUTAGE,
    UNLIMITED,
    broken,
    failing_until_dead_lettered,
    ignoring,
    tampered,
)

# --- open claim -------------------------------------------------------------------------------------------------------


def test_an_s3_payload_needs_only_one_lease_write_one_get_and_one_commit(world: Fakes) -> None:
    """In this order; no HEAD, no LIST, no second read of the row."""
    sent = world.send()
    world.deliver()
    assert world.calls() == ["take", "open", *["read"] * world.faults.count("read"), "complete"]
    assert world.effects(sent) == 1
    assert world.telemetry.counts[Metric.PAYLOAD_BYTES] == sent.envelope.payload.content_length


def test_fetch_latency_is_recorded(world: Fakes) -> None:
    world.send()
    world.faults.on("open", lambda: world.clock.advance(1.5))
    world.deliver()
    assert world.telemetry.counts[Metric.FETCH_MILLISECONDS] == pytest.approx(1500)


def test_fetch_latency_is_recorded_even_if_s3_denies_access(world: Fakes) -> None:
    world.send()
    world.faults.on("open", lambda: world.clock.advance(2))
    world.faults.fail("open", AccessDenied("S3 refused to read the payload"))
    world.deliver()
    assert world.telemetry.counts[Metric.FETCH_MILLISECONDS] == pytest.approx(2000)


def test_the_retention_left_metric_reports_the_oldest_payload_in_the_batch(world: Fakes) -> None:
    """By the object's age and the plan; a batch tells its smallest."""
    world.send()
    world.clock.advance(12 * 86_400)
    world.send()
    world.deliver()
    assert world.telemetry.counts[Metric.PAYLOAD_RETENTION_LEFT] == pytest.approx(30 - 12)


def test_the_expiry_date_from_s3_overrides_the_configured_retention(world: Fakes) -> None:
    sent = world.send()
    claim: Any = sent.envelope.payload
    end = datetime.fromtimestamp(world.clock.now() + 3.5 * 86_400, UTC)
    (kept,) = world.objects.objects[BUCKET, claim.key]
    assert kept is not None
    world.objects.objects[BUCKET, claim.key] = [replace(kept, info=replace(kept.info, expires_at=end))]
    world.deliver()
    assert world.telemetry.counts[Metric.PAYLOAD_RETENTION_LEFT] == pytest.approx(3.5)


def test_no_retention_metric_is_emitted_when_the_payloads_age_is_unknown(world: Fakes) -> None:
    missing, ageless, inline = world.send(), world.send(), world.send(world.envelope(b"{}", inline=True))
    lost, claim = missing.envelope.payload, ageless.envelope.payload
    assert not isinstance(lost, Inline)
    assert not isinstance(claim, Inline)
    world.objects.delete(BUCKET, lost.key)
    (kept,) = world.objects.objects[BUCKET, claim.key]
    assert kept is not None
    world.objects.objects[BUCKET, claim.key] = [replace(kept, info=replace(kept.info, last_modified=None))]
    world.deliver()
    assert [world.effects(one) for one in (missing, ageless, inline)] == [0, 1, 1]
    assert Metric.PAYLOAD_RETENTION_LEFT not in world.telemetry.counts


@pytest.mark.parametrize("attribute", [ATTRIBUTE_REDRIVE, ATTRIBUTE_DEAD_LETTERED])
def test_redriven_messages_are_counted_separately_from_new_ones(world: Fakes, attribute: str) -> None:
    """Sent back by the redrive command, or moved by SQS itself, which leaves a dead-lettered copy as it is."""
    world.send(attributes={attribute: MessageAttribute(data_type="String", value="{}")})
    for _ in range(2):
        world.send()
    world.deliver()
    assert world.telemetry.counts[Metric.REDRIVEN] == 1
    assert world.telemetry.counts[Metric.NEW] == 2


def test_an_inline_payload_needs_only_one_lease_write_and_one_commit(world: Fakes) -> None:
    sent = world.send(world.envelope(b'{"small":true}', inline=True))
    world.deliver()
    assert world.calls() == ["take", "complete"]
    assert world.effects(sent) == 1


@pytest.mark.parametrize("versioned", [False, True], ids=["404", "405 delete marker"])
def test_a_missing_payload_is_retried_with_growing_delays_and_then_dead_lettered(world: Fakes, versioned: bool) -> None:
    world.objects.versioned = versioned
    sent = world.send()
    claim: Any = sent.envelope.payload
    world.objects.delete(BUCKET, claim.key)
    delays, attempts = failing_until_dead_lettered(world, sent)
    assert delays == [Backoff().delay(failures, 0.5) for failures in (1, 2, 3, 4)]
    assert delays == sorted(delays)
    assert attempts == 5
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.MISSING_PAYLOAD)]


def test_access_denied_is_retried_once_and_then_dead_lettered(world: Fakes) -> None:
    """A misconfiguration. The metric of its code is what the alarm watches."""
    sent = world.send()
    world.faults.fail("open", AccessDenied("no"), times=UNLIMITED)
    delays, attempts = failing_until_dead_lettered(world, sent)
    assert delays == [Backoff().delay(1, 0.5)]
    assert attempts == 2
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.ACCESS_DENIED)]
    assert world.telemetry.counts[ErrorCode.ACCESS_DENIED] == 2


def test_a_payload_over_the_maximum_is_dead_lettered_without_a_get(world: Fakes) -> None:
    sent = world.send()
    length = sent.envelope.payload.content_length
    assert world.deliver(world.consumer(max_payload_bytes=length - 1)) == []
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.PAYLOAD_TOO_LARGE)]
    assert world.calls("open") == []


def test_a_payload_of_exactly_the_maximum_size_is_processed(world: Fakes) -> None:
    sent = world.send()
    world.deliver(world.consumer(max_payload_bytes=sent.envelope.payload.content_length))
    assert world.effects(sent) == 1


def test_a_claim_with_an_unsupported_content_type_is_dead_lettered_without_a_get(world: Fakes) -> None:
    sent = world.send(world.envelope(content_type="text/html"))
    world.deliver(world.consumer(content_types={"image/*", "application/octet-stream"}))
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.UNSUPPORTED_CONTENT_TYPE)]
    assert world.calls("open") == []


def test_a_message_is_dead_lettered_when_s3_reports_an_unsupported_content_type(world: Fakes) -> None:
    sent = world.send(world.envelope(content_type="text/csv"))
    world.deliver(world.consumer(content_types={"text/csv"}))
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.UNSUPPORTED_CONTENT_TYPE)]
    assert world.calls("open", "read") == ["open"]
    assert [body.closed for body in world.objects.bodies] == [True]


@pytest.mark.parametrize("accepted", ["application/*", "application/octet-stream"])
def test_content_type_matching_ignores_case_and_parameters(world: Fakes, accepted: str) -> None:
    sent = world.send(world.envelope(content_type="Application/Octet-Stream; x=1"))
    world.deliver(world.consumer(content_types={accepted}))
    assert world.effects(sent) == 1


def test_a_message_is_dead_lettered_without_a_download_when_s3_reports_the_wrong_length(world: Fakes) -> None:
    sent = world.send()
    claim: Any = sent.envelope.payload
    world.objects.tamper(BUCKET, claim.key, b"shorter")
    world.deliver()
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.CHECKSUM_MISMATCH)]
    assert world.calls("open", "read") == ["open", "open"]
    assert [body.closed for body in world.objects.bodies] == [True, True]


def test_an_s3_outage_uses_no_attempts_and_never_dead_letters(world: Fakes) -> None:
    sent, healthy = world.send(), world.send(world.envelope(b"{}", inline=True))
    world.faults.fail("open", OUTAGE, times=12)
    assert world.deliver() == [sent.sqs_message_id]
    assert world.effects(healthy) == 1
    row = world.row(sent)
    assert (row.state, row.attempts, row.last_code) == ("FAILED", 0, ErrorCode.UNAVAILABLE)
    for _ in range(11):
        world.pass_time()
        with expect_outage():
            world.deliver()
    world.settle()
    assert world.dead_lettered() == []
    assert (world.effects(sent), world.row(sent).attempts) == (1, 1)


def test_the_retry_delay_during_an_outage_grows_with_the_receive_count(world: Fakes) -> None:
    sent = world.send()
    world.faults.fail("open", OUTAGE, times=6)
    delays = []
    for _ in range(6):
        world.pass_time()
        with expect_outage():
            world.deliver()
        delays.append(world.hidden(sent.sqs_message_id))
    assert delays == [Backoff().delay(receives, 0.5) for receives in range(1, 7)]


def test_an_interrupted_download_is_retried_without_using_an_attempt(world: Fakes) -> None:
    sent, _ = world.send(), world.send_body("{")
    world.objects.break_next_body(10)
    assert world.deliver() == [sent.sqs_message_id]
    assert world.row(sent).attempts == 0
    assert [body.closed for body in world.objects.bodies] == [True]
    world.settle()
    assert world.effects(sent) == 1


# --- payload access ---------------------------------------------------------------------------------------------------


def test_reading_the_payload_with_access_none_raises_without_calling_s3(world: Fakes) -> None:
    errors = []

    def handler(message: Message, tx: Transaction) -> None:
        for attempt in (message.open, message.read, message.json):
            with pytest.raises(ValueError, match="payload access 'none'") as caught:
                attempt()
            errors.append(caught.value)
        ignoring(message, tx)

    sent = world.send()
    assert world.deliver(world.consumer(handler, access="none")) == []
    assert world.calls() == ["take", "complete"]
    assert (len(errors), world.effects(sent)) == (3, 1)


def test_a_handler_error_is_recorded_unchanged_when_payload_access_is_set_to_none(world: Fakes) -> None:
    sent = world.send()
    world.deliver(world.consumer(broken, access="none"))
    assert str(world.row(sent).last_message).startswith("builtins.RuntimeError at")


@pytest.mark.parametrize("access", ["stream", "memory", "file"])
def test_a_payload_can_be_read_more_than_once(world: Fakes, access: PayloadAccess) -> None:
    def handler(message: Message, tx: Transaction) -> None:
        with message.open() as stream:
            assert stream.read(2) == b"[1"
        assert (message.read(), message.text(), message.json()) == (b"[1]", "[1]", [1])
        ignoring(message, tx)

    sent = world.send(world.envelope(b"[1]"))
    assert world.deliver(world.consumer(handler, access=access)) == []
    assert world.effects(sent) == 1


def test_text_and_json_return_the_decoded_payload(world: Fakes) -> None:
    results: list[object] = []

    def handler(message: Message, _tx: Transaction) -> None:
        results.append(message.json() if message.message_id == "as json" else message.text())

    world.send(world.envelope(b'{"a":1}', identity="as json"))
    world.send(world.envelope("häll✓".encode(), identity="as text", inline=True))
    assert world.deliver(world.consumer(handler)) == []
    assert results == [{"a": 1}, "häll✓"]


def test_download_returns_the_path_of_a_file_containing_the_payload(world: Fakes, tmp_path: Path) -> None:
    """A path for libraries that need a file."""
    path = tmp_path / "payload"

    def handler(message: Message, tx: Transaction) -> None:
        assert message.download(path).read_bytes() == b"content"
        ignoring(message, tx)

    sent = world.send(world.envelope(b"content"))
    assert world.deliver(world.consumer(handler, access="file")) == []
    assert world.effects(sent) == 1


def test_a_download_with_a_checksum_mismatch_leaves_no_file(world: Fakes, tmp_path: Path) -> None:
    path = tmp_path / "payload"
    left: list[bool] = []

    def handler(message: Message, _tx: Transaction) -> None:
        with pytest.raises(ChecksumMismatch):
            message.download(path)
        left.append(path.exists())

    sent = tampered(world)
    world.deliver(world.consumer(handler, access="file"))
    assert left == [False, False]
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.CHECKSUM_MISMATCH)]


def test_a_full_disk_is_retried_without_using_an_attempt(
    world: Fakes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    def handler(message: Message, tx: Transaction) -> None:
        message.download(tmp_path / "payload")
        ignoring(message, tx)

    sent = world.send()
    with monkeypatch.context() as patch:
        patch.setattr(Path, "open", full)
        with expect_outage():
            world.deliver(world.consumer(handler, access="file", max_attempts=1))
    assert (world.row(sent).last_code, world.row(sent).attempts) == (ErrorCode.UNAVAILABLE, 0)
    assert not list(tmp_path.iterdir())
    world.settle(lambda: world.consumer(handler, access="file", max_attempts=1))
    assert world.effects(sent) == 1


def test_downloading_a_payload_larger_than_the_disk_dead_letters_the_message(world, tmp_path, monkeypatch):
    usage = shutil.disk_usage(tmp_path)._replace(total=10)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    sent = world.send()
    world.deliver(world.consumer(lambda message, _: message.download(str(tmp_path / "payload"))))
    assert world.dead_lettered() == [(sent.sqs_message_id, ErrorCode.PAYLOAD_TOO_LARGE)]


def test_the_checksum_of_an_empty_payload_is_verified(world: Fakes) -> None:
    sent = world.send(world.envelope(b""))
    assert world.deliver() == []
    assert world.effects(sent) == 1
    other = world.send(world.envelope(b"", identity="forged", sha256="0" * 64))
    world.deliver()
    assert world.dead_lettered() == [(other.sqs_message_id, ErrorCode.CHECKSUM_MISMATCH)]


def test_a_payload_corrupted_in_one_s3_response_is_fetched_again_and_processed(world: Fakes) -> None:
    sent = world.send(world.envelope(b"a payload"))
    key = world.objects.keys(BUCKET)[0]
    world.faults.on("open", lambda: world.objects.corrupt(BUCKET, key, b"a payloae"))
    world.faults.on("open", lambda: world.objects.corrupt(BUCKET, key, b"a payload"), skip=1)
    assert world.deliver() == []
    assert (world.effects(sent), world.row(sent).state) == (1, "COMPLETED")
    assert ErrorCode.CHECKSUM_MISMATCH not in world.telemetry.counts, "no alarm"
    assert world.telemetry.events("warning") == ["the payload differs; it is read once more"]


# --- Derived data -----------------------------------------------------------------------------------------------------


def test_derive_stores_only_one_object_even_if_the_handler_is_retried(world: Fakes) -> None:
    claims = []

    def handler(message: Message, _: Transaction) -> None:
        claims.append(message.derive(b"its text", content_type="text/plain"))
        if len(claims) == 1:
            raise TimeoutError

    payload = world.send(world.envelope(b"a scan")).envelope.payload
    assert isinstance(payload, Claim)
    world.settle(lambda: world.consumer(handler))
    assert claims[0] == claims[1]
    assert {key: world.objects.content(BUCKET, key) for _, key in world.objects.objects} == {
        payload.key: b"a scan",
        claims[0].key: b"its text",
    }
    assert claims[0].key.rpartition("/")[0] == payload.key.rpartition("/")[0], "where reconciliation finds its event"


@pytest.mark.parametrize("in_a_load", [False, True])
@pytest.mark.parametrize(
    "contents, state", [([b"a", b"b", b"c"], "FAILED"), ([b"a", b"a"], "COMPLETED")], ids=["skipped", "repeated"]
)
def test_a_caught_error_from_derive_fails_the_attempt_unless_a_repeat_worked(world, contents, state, in_a_load):
    def derive_each(message, batch):
        for content in batch:
            with suppress(PublishError):
                message.derive(content)

    def handler(message, tx):
        world.objects.faults.fail("put_if_absent", PublishError("denied"))
        if in_a_load:
            tx.load([contents], lambda batch, _: derive_each(message, *batch))
        else:
            derive_each(message, contents)

    sent = world.send()
    world.deliver(world.consumer(handler))
    assert world.row(sent).state == state
