"""Which dead letters the monitor archives and when, which metrics it emits, and what it leaves unchanged."""

from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from claim_check.dead_letters.archive import ArchivedMessage, archive_key, decode_archived, encode_archived
from claim_check.errors import (
    ArchiveRefused,
    ErrorCode,
    InvalidArchivedMessage,
    InvalidSetting,
    ReadRefused,
    ReceiveRefused,
    Unavailable,
)
from claim_check.messages.delivery import Delivery, MessageAttribute, OutgoingMessage
from claim_check.messages.envelope_codec import encode
from claim_check.metrics import Metric
from claim_check.payloads.objects import WriteConflict
from claim_check.settings import DeadLetterSettings
from claim_check.spec.wire_format import ATTRIBUTE_DEAD_LETTERED
from claim_check.testing.clock import START
from tests.support.archive_world import AFTER, DAY, REMAINING, ArchiveWorld
from tests.support.effort import effort
from tests.support.harness import TTL_SECONDS

# --- What is archived -----------------------------------------------------------------------------------------------


def test_old_messages_are_archived_and_newer_ones_stay_receivable() -> None:
    world = ArchiveWorld()
    old = [world.bury(f"{number}") for number in range(25)]
    world.clock.advance(AFTER)
    young = [world.bury(f"{number}") for number in range(25)]
    report = world.job().run(remaining_seconds=REMAINING)
    assert (report.seen, report.archived, report.failed, report.finished) == (50, 25, 0, True)
    assert sorted(world.archived()) == sorted(old)
    assert sorted(world.receivable()) == sorted(young)


def test_a_message_is_archived_at_the_configured_age_and_not_a_second_earlier() -> None:
    world = ArchiveWorld()
    world.bury()
    world.clock.advance(AFTER - 1)
    assert world.job().run(remaining_seconds=REMAINING).archived == 0
    world.clock.advance(1)
    assert world.job().run(remaining_seconds=REMAINING).archived == 1


def test_archived_message_keeps_the_original_fields_but_no_receipt_handle() -> None:
    world = ArchiveWorld(fifo=True)
    identity = world.bury('{"a":1}', code="MissingPayload", group="tenant-7")
    (in_queue,) = world.queue.messages(world.dlq_url)
    world.clock.advance(AFTER)
    world.job().run(remaining_seconds=REMAINING)
    (message,) = world.archived_messages()
    assert message.id == identity
    assert message.delivery.attributes == in_queue.message.attributes
    assert (message.delivery.body, message.delivery.group_id, message.delivery.sent_at) == (
        '{"a":1}',
        "tenant-7",
        START,
    )
    assert (message.delivery.queue, message.archived_at, message.delivery.receipt_handle) == (
        "documents-dlq.fifo",
        START + AFTER,
        "",
    )
    assert message.delivery.first_message_id == "first-1"


def test_a_message_moved_to_the_dlq_by_sqs_is_archived_once_it_is_old_enough() -> None:
    # A standard queue's message keeps the time of its first enqueue, and its retention ends by it.
    world = ArchiveWorld()
    world.queue.create(world.queue_url, visibility_timeout=1, dlq=world.dlq_url, max_receive_count=1)
    world.send_body("{}")
    world.queue.receive(world.queue_url)
    world.clock.advance(AFTER)
    world.queue.receive(world.queue_url)
    assert world.job().run(remaining_seconds=REMAINING).archived == 1


def test_job_without_an_archive_leaves_messages_in_the_dlq() -> None:
    world = ArchiveWorld()
    identity = world.bury()
    world.clock.advance(AFTER)
    report = world.job(archive=False).run(remaining_seconds=REMAINING)
    assert (report.seen, report.archived) == (1, 0)
    assert world.receivable() == [identity]
    assert Metric.ARCHIVED_MESSAGES not in world.telemetry.counts


@pytest.mark.slow
def test_thousands_of_messages_are_archived_in_one_run() -> None:
    world, count = ArchiveWorld(), effort(10_000, sample=2_000)
    for number in range(count):
        world.bury(f"{number}")
    world.clock.advance(AFTER)
    report = world.job(parallel=8).run(remaining_seconds=REMAINING)
    assert (report.archived, report.finished) == (count, True)
    assert world.dead() == []
    assert world.archive.count("documents-dlq") == count


def test_run_that_times_out_releases_its_messages_and_the_next_run_continues() -> None:
    world = ArchiveWorld()
    for number in range(100):
        world.bury(f"{number}")
    world.clock.advance(AFTER)
    world.faults.on("archive_put", lambda: world.clock.advance(20), times=1000)
    first = world.job().run(remaining_seconds=REMAINING)
    assert not first.finished
    assert 0 < first.archived < 100
    assert len(world.receivable()) == 100 - first.archived
    assert world.clock.now() < START + AFTER + REMAINING
    world.faults.clear()
    second = world.job().run(remaining_seconds=REMAINING)
    assert (first.archived + second.archived, second.finished) == (100, True)


def test_a_run_with_no_time_remaining_does_nothing() -> None:
    world = ArchiveWorld()
    identity = world.bury()
    world.clock.advance(AFTER)
    assert not world.job().run(remaining_seconds=30).finished
    assert world.receivable() == [identity]
    assert world.queue.receives == []


def test_messages_are_hidden_until_just_after_the_function_times_out() -> None:
    world = ArchiveWorld()
    world.bury()
    world.job().run(remaining_seconds=REMAINING)
    assert all(REMAINING < seconds <= REMAINING + 10 for _, _, seconds, _ in world.queue.receives)


# --- What is there already ------------------------------------------------------------------------------------------


def test_already_archived_message_is_deleted_from_the_dlq() -> None:
    world = ArchiveWorld()
    world.bury("kept")
    world.clock.advance(AFTER)
    world.queue.refuse_deletes["kept"] = 2
    assert world.job().run(remaining_seconds=REMAINING).failed == 1
    world.clock.advance(DAY)
    before = world.archived_messages()
    assert world.job().run(remaining_seconds=REMAINING).archived == 1
    assert (world.archived_messages(), world.dead()) == (before, [])


def test_message_stays_in_the_dlq_if_its_archive_key_holds_another_message() -> None:
    world = ArchiveWorld()
    identity = world.bury("mine")
    world.clock.advance(AFTER)
    (delivery,) = world.everywhere().values()
    other = ArchivedMessage.of(replace(delivery, body="another"), now=START)
    world.archive.objects[archive_key(delivery)] = encode_archived(other)
    report = world.job().run(remaining_seconds=REMAINING)
    assert (report.archived, report.failed) == (0, 1)
    assert world.receivable() == [identity]
    assert "is of another message" in world.telemetry.events("error")[0]


def test_message_stays_in_the_dlq_if_its_archive_key_holds_invalid_content() -> None:
    world = ArchiveWorld()
    identity = world.bury()
    world.clock.advance(AFTER)
    (delivery,) = world.everywhere().values()
    world.archive.objects[archive_key(delivery)] = b"no message"
    assert world.job().run(remaining_seconds=REMAINING).failed == 1
    assert world.receivable() == [identity]


# --- Failures -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("error", [Unavailable("S3 is down"), WriteConflict()], ids=["outage", "conflict"])
def test_message_that_cannot_be_stored_stays_while_the_others_are_archived(error: Exception) -> None:
    world = ArchiveWorld()
    for number in range(3):
        world.bury(f"{number}")
    world.clock.advance(AFTER)
    world.faults.fail("archive_put", error, skip=1)
    report = world.job().run(remaining_seconds=REMAINING)
    assert (report.archived, report.failed) == (2, 1)
    assert len(world.receivable()) == 1
    assert world.telemetry.counts[Metric.ARCHIVE_FAILED] == 1
    assert world.job().run(remaining_seconds=REMAINING).archived == 1


@pytest.mark.parametrize(
    "noted", ['{"originalMessageId":"\\ud800"}', '{"firstMessageId":"\\udfff"}', '{"errorCode":"\\ud800"}']
)
def test_invalid_unicode_in_an_attribute_does_not_stop_the_archiving(noted: str) -> None:
    world = ArchiveWorld()
    for number in range(3):
        world.bury(f"{number}")
    attributes = {ATTRIBUTE_DEAD_LETTERED: MessageAttribute(data_type="String", value=noted)}
    world.queue.send_batch(world.dlq_url, [OutgoingMessage(body="{}", attributes=attributes)])
    world.clock.advance(AFTER)
    assert world.job().run(remaining_seconds=REMAINING).archived == 4


def test_an_error_in_one_message_does_not_stop_the_others_from_being_archived() -> None:
    world = ArchiveWorld()
    for number in range(3):
        world.bury(f"{number}")
    world.clock.advance(AFTER)
    world.faults.fail("archive_put", RuntimeError("unexpected"), skip=1)
    report = world.job().run(remaining_seconds=REMAINING)
    assert (report.archived, report.failed, len(world.receivable())) == (2, 1, 1)
    assert world.telemetry.flushed[-1][Metric.ARCHIVE_FAILED] == 1


def test_unexpected_error_still_emits_metrics_and_releases_the_messages() -> None:
    world = ArchiveWorld()
    identity = world.bury()
    world.faults.fail("receive_batch", RuntimeError("unexpected"), skip=1)
    with pytest.raises(RuntimeError):
        world.job().run(remaining_seconds=REMAINING)
    assert world.receivable() == [identity]
    assert world.telemetry.flushed[-1][Metric.DEAD_LETTERS] == 1


@pytest.mark.parametrize("call", ["receive_batch", "archive_put"])
def test_the_text_of_an_unexpected_error_is_not_logged_because_it_may_quote_a_message(call: str) -> None:
    world = ArchiveWorld()
    world.bury()
    world.clock.advance(AFTER)
    world.faults.fail(call, RuntimeError("ann@example.com"))
    with suppress(RuntimeError):
        world.job().run(remaining_seconds=REMAINING)
    assert "RuntimeError" in str(world.telemetry.lines)
    assert "ann@example.com" not in str(world.telemetry.lines)


def test_message_is_archived_once_after_a_lost_response_from_the_archive() -> None:
    world = ArchiveWorld()
    world.bury()
    world.clock.advance(AFTER)
    world.faults.fail("archive_put", Unavailable("no answer"), when="after")
    assert world.job().run(remaining_seconds=REMAINING).failed == 1
    assert world.job().run(remaining_seconds=REMAINING).archived == 1
    assert len(world.archived()) == 1


def test_denied_archive_access_fails_the_run_after_releasing_the_messages() -> None:
    world = ArchiveWorld()
    identities = [world.bury(f"{number}") for number in range(30)]
    world.clock.advance(AFTER)
    world.faults.fail("archive_put", ArchiveRefused("denied"), times=100)
    with pytest.raises(ArchiveRefused):
        world.job().run(remaining_seconds=REMAINING)
    assert sorted(world.receivable()) == sorted(identities)
    assert world.telemetry.flushed[-1][Metric.DEAD_LETTERS] > 0
    assert world.telemetry.flushed[-1][Metric.ARCHIVE_FAILED] > 0


def test_denied_dlq_access_fails_the_run() -> None:
    world = ArchiveWorld()
    world.faults.fail("receive_batch", ReceiveRefused("denied"))
    with pytest.raises(ReceiveRefused):
        world.job().run(remaining_seconds=REMAINING)


def test_a_failed_fifo_receive_is_retried_with_the_same_attempt_id() -> None:
    world = ArchiveWorld(fifo=True)
    world.bury()
    world.clock.advance(AFTER)
    world.faults.fail("receive_batch", Unavailable("lost"), when="after")
    assert world.job().run(remaining_seconds=REMAINING).archived == 1
    attempts = [attempt for _, _, _, attempt in world.queue.receives]
    assert attempts[0] == attempts[1] != attempts[2]


def test_a_rejected_delete_leaves_the_message_in_the_dlq_and_counts_as_a_failure() -> None:
    world = ArchiveWorld()
    world.bury("kept")
    world.clock.advance(AFTER)
    world.queue.refuse_deletes["kept"] = 2
    report = world.job().run(remaining_seconds=REMAINING)
    assert (report.archived, report.failed) == (0, 1)
    assert len(world.receivable()) == 1
    assert world.job().run(remaining_seconds=REMAINING).archived == 1


def test_failure_to_release_messages_is_logged() -> None:
    world = ArchiveWorld()
    world.bury()
    world.queue.refuse_handles = _Refusing()
    world.job().run(remaining_seconds=REMAINING)
    assert any("stay hidden" in event for event in world.telemetry.events("warning"))
    assert world.receivable() == []
    world.clock.advance(REMAINING + 10)
    assert len(world.receivable()) == 1


class _Refusing(dict[str, int]):
    def get(self, key: str, default: int = 0) -> int:  # type: ignore[override]  # noqa: ARG002 - refuses every handle
        return 1


# --- FIFO -----------------------------------------------------------------------------------------------------------


def test_fifo_group_of_more_than_ten_messages_is_archived_in_order() -> None:
    world = ArchiveWorld(fifo=True)
    first = [world.bury(f"{number}", group="a") for number in range(25)]
    world.clock.advance(AFTER)
    young = world.bury("young", group="a")
    assert world.job().run(remaining_seconds=REMAINING).archived == 25
    assert world.archived() == first
    assert world.receivable() == [young]


def test_fifo_messages_after_a_failed_one_are_not_archived_ahead_of_it() -> None:
    world = ArchiveWorld(fifo=True)
    first = [world.bury(f"{number}", group="a") for number in range(3)]
    other = [world.bury(f"b{number}", group="b") for number in range(2)]
    world.clock.advance(AFTER)
    world.faults.fail("archive_put", Unavailable("down"), skip=1)  # the second of group a
    world.job().run(remaining_seconds=REMAINING)
    assert world.archived() == [first[0], *other]
    assert world.dead() == first[1:]
    world.job().run(remaining_seconds=REMAINING)
    assert (world.archived(), world.dead()) == ([*first, *other], [])


def test_a_released_fifo_group_is_redelivered_in_order() -> None:
    world = ArchiveWorld(fifo=True)
    for number in range(5):
        world.bury(f"{number}", group="a")
    world.job().run(remaining_seconds=REMAINING)
    held = [one.receipt_handle for one in world.queue.messages(world.dlq_url)]
    released = [change.receipt_handle for change in world.queue.visibility_changes]
    assert released == held[::-1], "nobody else can receive what stands behind before its head is free"
    assert [one.message.body for one in world.queue.receive(world.dlq_url)] == [f"{number}" for number in range(5)]


# --- What is measured -----------------------------------------------------------------------------------------------


def test_an_empty_dlq_emits_zero_valued_metrics() -> None:
    world = ArchiveWorld()
    world.job(archive=False).run(remaining_seconds=REMAINING)
    assert world.telemetry.flushed == [
        {
            Metric.DEAD_LETTERS: 0,
            Metric.OLDEST_DEAD_LETTER: 0,
            Metric.STUCK_WORK: 0,
        }
    ]


def test_dlq_metrics_report_the_oldest_age_the_count_per_reason_and_the_retention_left() -> None:
    world = ArchiveWorld()
    published, earlier = (datetime.fromtimestamp(START - days * DAY, UTC) for days in (1, 2))
    claim = encode(replace(world.envelope(), published_at=published))
    world.bury(claim, code=ErrorCode.MISSING_PAYLOAD)
    world.clock.advance(5 * DAY)
    world.bury(encode(replace(world.envelope(b"{}", inline=True), published_at=earlier)), code="TheirOwnCode")
    world.bury("no envelope", code=ErrorCode.INVALID_ENVELOPE)
    world.job().run(remaining_seconds=REMAINING)
    counts = world.telemetry.counts
    assert counts[Metric.DEAD_LETTERS] == 3
    assert counts[Metric.OLDEST_DEAD_LETTER] == 5 * DAY
    assert (counts["DeadLettersMissingPayload"], counts["DeadLettersInvalidEnvelope"], counts["DeadLettersOther"]) == (
        1,
        1,
        1,
    )
    assert counts[Metric.DEAD_LETTER_RETENTION_LEFT] == TTL_SECONDS / DAY - 7


def test_archived_messages_do_not_count_as_dead_letters() -> None:
    world = ArchiveWorld()
    world.bury()
    world.clock.advance(AFTER)
    world.job().run(remaining_seconds=REMAINING)
    counts = world.telemetry.counts
    assert (counts[Metric.DEAD_LETTERS], counts[Metric.OLDEST_DEAD_LETTER], counts[Metric.ARCHIVED_MESSAGES]) == (
        0,
        0,
        1,
    )


def test_rows_with_a_long_expired_lease_or_an_old_failure_count_as_stuck() -> None:
    world = ArchiveWorld()
    world.clock.advance(10_000)
    now = world.clock.now()
    world.seed_row(world.send(), "IN_PROGRESS", lease_until=now - 3601)
    world.seed_row(world.send(), "IN_PROGRESS", lease_until=now - 3599)
    world.seed_row(world.send(), "DEAD_LETTERING", lease_until=now - 3601)
    world.seed_row(world.send(), "FAILED", updated_at=now - 3601)
    world.seed_row(world.send(), "FAILED", updated_at=now - 3599)
    world.seed_row(world.send(), "DEAD_LETTERED", updated_at=now - 9000)
    world.seed_row(world.send(), "COMPLETED", updated_at=now - 9000)
    assert world.job().run(remaining_seconds=REMAINING).stuck == 3
    assert world.telemetry.counts[Metric.STUCK_WORK] == 3


def test_stuck_rows_are_counted_for_a_queue_without_a_dlq() -> None:
    world = ArchiveWorld()
    world.seed_row(world.send(), "FAILED", updated_at=START - 4000)
    report = world.job(dlq=False, archive=False).run(remaining_seconds=REMAINING)
    assert (report.seen, world.telemetry.flushed) == (0, [{Metric.STUCK_WORK: 1}])


def test_unreadable_inbox_is_logged_and_does_not_stop_the_archiving() -> None:
    world = ArchiveWorld()
    world.bury()
    world.clock.advance(AFTER)
    world.faults.fail("query", ReadRefused("denied"))
    report = world.job().run(remaining_seconds=REMAINING)
    assert (report.archived, report.stuck) == (1, None)
    assert "denied" in world.telemetry.events("error")
    assert Metric.STUCK_WORK not in world.telemetry.counts


# --- The message itself ----------------------------------------------------------------------------------------------


def message(**fields: object) -> ArchivedMessage:
    """A message with an attribute of each kind."""
    known = {
        "sqs_message_id": "id-1",
        "receipt_handle": "",
        "body": "{}",
        "queue": "dlq",
        "sent_at": START,
        "attributes": {
            "text": MessageAttribute(data_type="String", value="x"),
            "raw": MessageAttribute(data_type="Binary", value=b"\0"),
        },
    }
    return ArchivedMessage(delivery=Delivery(**{**known, **fields}), archived_at=START)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "old, new, field",
    [
        (b'"v":1', b'"v":2', "v"),
        (b'"v":1', b'"v":true', "v"),
        (b'"v":1,', b"", "v"),
        (b'"body":"{}"', b'"body":7', "body"),
        (b'"queue":"dlq",', b"", "queue"),
        (b'"sqsMessageId":"id-1"', b'"sqsMessageId":null', "sqsMessageId"),
        (b'"sentAt":', b'"sentAt":-', "sentAt"),
        (b'"receiveCount":1', b'"receiveCount":"1"', "receiveCount"),
        (b'"archivedAt":"2026', b'"archivedAt":"x026', "archivedAt"),
        (b'"type":"String"', b'"type":1', "attributes.text.type"),
        (b'"text":"x"', b'"text":1', "attributes.text.text"),
        (b'"base64":"AA=="', b'"base64":"A"', "attributes.raw.base64"),
        (b'"attributes":{', b'"attributes":[],"_":{', "attributes"),
        (b'"text":{', b'"text":[],"_":{', "attributes.text"),
    ],
)
def test_decoding_a_malformed_archived_message_raises_an_error_that_names_the_field(
    old: bytes, new: bytes, field: str
) -> None:
    good = encode_archived(message())
    assert old in good
    with pytest.raises(InvalidArchivedMessage) as told:
        decode_archived(good.replace(old, new, 1))
    assert told.value.field == field
    assert "Fix: " in str(told.value)


@pytest.mark.parametrize(
    "content", [b"", b"[]", b"\xff", b"[" * 100_000, b"null"], ids=["nothing", "a list", "no text", "too deep", "null"]
)
def test_decoding_rejects_content_that_is_not_an_archived_message(content: bytes) -> None:
    with pytest.raises(InvalidArchivedMessage):
        decode_archived(content)


def test_unknown_fields_of_a_message_are_ignored() -> None:
    good = encode_archived(message())
    assert decode_archived(good.replace(b'{"v":1', b'{"new":{"a":[1]},"v":1')) == message()


# --- Settings -------------------------------------------------------------------------------------------------------


def test_unset_archive_settings_use_their_defaults() -> None:
    settings = DeadLetterSettings.from_environment({"CLAIM_CHECK_CONSUMER": "documents"})
    assert settings == DeadLetterSettings(consumer="documents")


def test_archive_settings_require_a_dlq_and_an_archive_age() -> None:
    variables = {"CLAIM_CHECK_CONSUMER": "documents", "CLAIM_CHECK_ARCHIVE_BUCKET": "archive"}
    with pytest.raises(InvalidSetting, match="CLAIM_CHECK_ARCHIVE_AFTER_SECONDS"):
        DeadLetterSettings.from_environment(variables)
    variables["CLAIM_CHECK_ARCHIVE_AFTER_SECONDS"] = "1036800"
    with pytest.raises(InvalidSetting, match="CLAIM_CHECK_DLQ_URL"):
        DeadLetterSettings.from_environment(variables)
    variables["CLAIM_CHECK_DLQ_URL"] = "https://sqs/dlq"
    assert DeadLetterSettings.from_environment(variables).archive_after_seconds == AFTER


@pytest.mark.parametrize("age, stuck", [(4000, 9), (0, None)])
def test_counting_stuck_rows_ends_in_time_and_never_reports_a_partial_zero(monkeypatch, age, stuck) -> None:
    world = ArchiveWorld()
    world.seed_row(world.send(), "FAILED", updated_at=START - age)

    def slow_rows(*_, **__):
        for _ in range(50):
            world.clock.advance(10)
            yield from world.table.rows.values()

    monkeypatch.setattr("tests.support.fakes.inbox_reader.FakeInboxReader.open_rows", slow_rows)
    report = world.job(dlq=False).run(remaining_seconds=100)
    assert world.clock.now() < START + 100
    assert (report.finished, report.stuck, world.telemetry.counts.get(Metric.STUCK_WORK)) == (False, stuck, stuck)


def test_a_run_that_has_no_time_for_all_deadlines_is_unfinished(monkeypatch) -> None:
    world = ArchiveWorld()
    world.bury()
    world.seed_row(world.send(), "DEAD_LETTERED")

    def slow_rows(*_, state=None):
        for _ in range(0 if state else 50):
            world.clock.advance(10)
            yield from world.table.rows.values()

    monkeypatch.setattr("tests.support.fakes.inbox_reader.FakeInboxReader.open_rows", slow_rows)
    assert not world.job().run(remaining_seconds=100).finished


def test_a_short_run_counts_every_stuck_row() -> None:
    world = ArchiveWorld()
    for _ in range(3):
        world.seed_row(world.send(), "FAILED", updated_at=START - 4000)
    report = world.job(dlq=False).run(remaining_seconds=10)
    assert (report.finished, report.stuck) == (True, 3)
