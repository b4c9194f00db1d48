"""Reading dead-lettered messages without consuming them, and what is printed about them."""

import json
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from rich.console import Console

from claim_check.errors import AccessDenied, ErrorCode, Unavailable
from claim_check.handler.message import Message
from claim_check.messages.delivery import Delivery, queue_name
from claim_check.messages.envelope_codec import encode
from claim_check.messages.payload_kinds import Claim
from claim_check.runtime import Runtime
from claim_check.spec.limits import DAY_SECONDS
from claim_check.spec.tables import InboxState
from claim_check_ops.cli.dlq.listing import group_lines, messages_table
from claim_check_ops.cli.resending import plan_table
from claim_check_ops.operations.dlq import views
from claim_check_ops.operations.dlq.groups import Group, Groups
from claim_check_ops.operations.dlq.listing import ListedMessage
from claim_check_ops.operations.dlq.pace import Limit
from claim_check_ops.operations.dlq.planner import RedrivePlanner
from claim_check_ops.operations.dlq.queue import Sample
from claim_check_ops.operations.dlq.redrive import Estimate, plan_document
from claim_check_ops.operations.dlq.summaries import estimate_in_words
from claim_check_ops.operations.events.dead_letters import COMPLETED, UNTRACED, DeadLetteredMessage
from claim_check_ops.operations.events.selection import Selection
from claim_check_ops.shell.text import iso
from tests.support.dlq_world import DlqWorld
from tests.support.harness import TTL_SECONDS
from tests.support.large_archive import LargeArchive


@pytest.fixture
def world() -> DlqWorld:
    return DlqWorld()


def sample(world: DlqWorld, *, limit: int | None = None, parallel: int = 1) -> Sample:
    return world.dlq(parallel=parallel).sample(limit)


def printed(table: object) -> str:
    console = Console(width=200)
    with console.capture() as captured:
        console.print(table)
    return captured.get()


# --- Sampling -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("parallel", [1, 4], ids=["in turn", "side by side"])
def test_sampled_messages_are_immediately_receivable_again(world: DlqWorld, parallel: int) -> None:
    """A reader that holds messages hides them from the alarm on visible ones (cdklabs/construct-hub#1779)."""
    world.dead(137)
    found = sample(world, parallel=parallel)
    assert len({message.id for message in found.messages}) == len(found.messages) == 137
    assert found.complete
    assert found.hidden == set()
    assert world.all_visible()
    assert len(world.queue.receive(world.dlq_url, 10)) == 10


def test_limited_sample_reports_how_many_messages_were_not_read(world: DlqWorld) -> None:
    world.dead(30)
    found = sample(world, limit=12)
    assert len(found.messages) == 12
    assert not found.complete
    assert found.unseen == 18
    assert world.all_visible()


def test_sampling_continues_after_an_empty_response(world: DlqWorld) -> None:
    """A short poll of SQS asks few of its servers."""
    world.dead(5)
    original, empty = world.queue.receive_batch, [True, True, True]

    def receive_batch(url: str, **options: Any) -> list[Delivery]:
        if len(empty) > 2 and empty.pop():
            return []
        return original(url, **options)

    world.queue.receive_batch = receive_batch  # type: ignore[method-assign,assignment]
    assert len(sample(world).messages) == 5


def test_message_received_twice_is_listed_once(world: DlqWorld) -> None:
    """At least once: a message can come again although it is hidden."""
    world.dead(3)
    original = world.queue.receive_batch

    def receive_batch(url: str, **options: Any) -> list[Delivery]:
        found = original(url, **options)
        return found + found[:1]

    world.queue.receive_batch = receive_batch  # type: ignore[method-assign,assignment]
    assert len(sample(world).messages) == 3
    assert world.all_visible()


def test_receive_is_retried_after_a_lost_response(world: DlqWorld) -> None:
    world.dead(3)
    world.faults.fail("receive_batch", Unavailable("lost"), times=2)
    assert len(sample(world).messages) == 3


def test_a_fifo_receive_retried_after_a_lost_response_returns_the_same_messages() -> None:
    """Else their groups would be blocked until their time is up."""
    world = DlqWorld(fifo=True)
    world.dead(3)
    world.faults.fail("receive_batch", Unavailable("lost"), when="after")
    assert len(sample(world).messages) == 3
    attempts = [attempt for _, _, _, attempt in world.queue.receives]
    assert attempts[0] == attempts[1] != attempts[2]


@pytest.mark.parametrize("error", [KeyboardInterrupt(), RuntimeError("no")], ids=["interrupt", "error"])
def test_messages_are_made_visible_again_after_any_error(world: DlqWorld, error: BaseException) -> None:
    world.dead(25)
    world.faults.fail("receive_batch", error, skip=2)
    with pytest.raises(type(error)):
        sample(world)
    assert world.all_visible()


def test_sampled_messages_are_made_visible_again_even_after_a_keyboard_interrupt(world: DlqWorld) -> None:
    world.dead(5)
    world.faults.fail("change_visibility", KeyboardInterrupt())
    with pytest.raises(KeyboardInterrupt):
        sample(world)
    assert world.all_visible()


def test_messages_that_cannot_be_released_are_reported_as_hidden(world: DlqWorld) -> None:
    world.dead(12)
    original = world.queue.change_visibility

    def change_visibility(url: str, changes: Any) -> Any:
        return [*original(url, changes[1:]), changes[0]]

    world.queue.change_visibility = change_visibility  # type: ignore[method-assign,assignment]
    assert len(sample(world).hidden) == 2, "one of each call of ten"


def test_message_whose_visibility_timeout_has_expired_is_not_released(world: DlqWorld) -> None:
    """Another may hold it by now."""
    world.dead(3)
    source = world.reader()
    source.take(10)
    world.clock.advance(301)
    world.queue.visibility_changes.clear()
    source.give_back()
    assert world.queue.visibility_changes == []


def test_fifo_sample_is_released_in_reverse_so_that_order_is_kept() -> None:
    world = DlqWorld(fifo=True)
    sent = world.dead(10, groups=2)
    found = sample(world)
    assert len(found.messages) == 10
    handles = [change.receipt_handle for change in world.queue.visibility_changes if change.seconds == 0]
    by_handle = {message.delivery.receipt_handle: message for message in found.messages}
    released = [by_handle[handle].delivery for handle in handles if handle in by_handle]
    for group in ("g-0", "g-1"):
        mine = [one.body for one in released if one.group_id == group]
        assert mine == [encode(one.envelope) for one in sent[int(group[-1]) :: 2]][::-1]
    again = world.queue.receive(world.dlq_url, 10)
    assert [one.message.body for one in again if one.message.group_id == "g-0"][:3] == [
        encode(one.envelope) for one in sent[0:6:2]
    ]


def test_fifo_sample_reports_messages_beyond_a_groups_first_ten_as_unseen() -> None:
    world = DlqWorld(fifo=True)
    world.dead(14)
    found = sample(world)
    assert len(found.messages) == 10
    assert found.unseen == 4


def test_message_in_both_the_dlq_and_the_archive_is_listed_once(world: DlqWorld) -> None:
    world.dead(3)
    world.archive_all()
    found = sample(world)
    assert len(found.messages) == 3
    assert found.totals == {"archive": 3, "queue": 3}


# --- Reasons --------------------------------------------------------------------------------------------------------


def one(world: DlqWorld) -> DeadLetteredMessage:
    (message,) = sample(world).messages
    return message


def test_a_sampled_dead_letter_includes_its_failure_reason(world: DlqWorld) -> None:
    world.dead()
    message = one(world)
    assert (message.reason, message.attempts, message.tenant_id) == (ErrorCode.HANDLER_FAILED, 1, "t-1")


@pytest.mark.parametrize(
    "state, fields, reason",
    [
        ("FAILED", {"last_code": "CommitFailed"}, "CommitFailed"),
        ("IN_PROGRESS", {}, ErrorCode.HANDLER_CRASHED),
        ("COMPLETED", {}, COMPLETED),
    ],
)
def test_a_message_moved_by_sqs_takes_its_reason_from_its_inbox_row(
    world: DlqWorld, state: InboxState, fields: dict[str, Any], reason: str
) -> None:
    sent = world.send()
    world.seed_row(sent, state, **fields)
    world.moved_by_sqs(sent)
    assert one(world).reason == reason


def test_a_message_dead_lettered_by_sqs_without_an_inbox_row_has_no_known_failure_reason(world: DlqWorld) -> None:
    world.moved_by_sqs(world.send())
    message = one(world)
    assert (message.reason, message.attempts) == (UNTRACED, None)


@pytest.mark.parametrize("body", ["{", "[]", '{"v":1}', "\U0001f600"])
def test_invalid_envelope_is_still_listed(world: DlqWorld, body: str) -> None:
    world.put_dead(body, tenantId="t-7")
    message = one(world)
    assert (message.reason, message.tenant_id, message.event_type) == (ErrorCode.INVALID_ENVELOPE, "t-7", "-")


@pytest.mark.parametrize("name,value", [("errorCode", "\ud800"), ("sourceQueue", "a b"), ("originalMessageId", "")])
def test_malformed_dead_lettered_attribute_is_ignored(world: DlqWorld, name: str, value: str) -> None:
    noted = {"errorCode": "HandlerFailed", "sourceQueue": "documents", "originalMessageId": "m"}
    world.put_dead(encode(world.envelope()), deadLettered=json.dumps({**noted, name: value}))
    assert one(world).reason == UNTRACED


def listed(world: DlqWorld, now: float) -> list[Group]:
    groups = Groups(replace(world.dlq(), runtime=Runtime(now=lambda: now)))
    assert world.dlq().sample(keep=groups.add).messages == []
    return groups.checked(lambda *words: " ".join(words))


def test_the_summary_per_failure_reason_shows_counts_sizes_times_and_the_earliest_expiry(world: DlqWorld) -> None:
    now = world.clock.now()
    world.die(world.send(world.envelope(b"12345")))
    world.clock.advance(100)
    world.dead(2)
    identity = world.put_dead("{")
    groups = [group.document() for group in listed(world, now + 200)]
    assert [(one["reason"], one["messages"]) for one in groups] == [("HandlerFailed", 3), ("InvalidEnvelope", 1)]
    assert groups[0]["payloadBytes"] == sum(one.payload_bytes for one in sample(world).messages)
    assert (groups[0]["firstAt"], groups[0]["lastAt"]) == (iso(now), iso(now + 100))
    assert groups[0]["retentionLeftDays"] == pytest.approx(30 - 200 / DAY_SECONDS, abs=0.001)
    assert groups[1]["retentionLeftDays"] is None
    assert (groups[1]["canBeSentBack"], groups[1]["next"]) == ("no", f"show {identity}")
    rows = [ListedMessage.of(one, now=now, retention_seconds=TTL_SECONDS) for one in sample(world).messages]
    assert "HandlerFailed" in printed(messages_table(rows))


def test_dead_letters_are_grouped_by_error_across_tenants_and_selectable_by_group(world: DlqWorld) -> None:
    def without_key(message: Message, _tx: object) -> None:
        raise KeyError(message.tenant_id)

    envelopes = [replace(world.envelope(b"{}", inline=True), tenant_id=f"t-{number}") for number in range(8)]
    world.die(*map(world.send, envelopes))
    world.die(world.send(), handler=without_key)
    groups = listed(world, world.clock.now())
    assert [(one.messages, one.tenants, one.can_be_sent_back) for one in groups] == [(8, 8, "yes"), (1, 1, "yes")]
    assert (groups[1].error or "").startswith("builtins.KeyError at test_sampling.py:")
    lines = list(group_lines(groups[0]))
    assert len(lines) == 4
    assert "8 tenants (t-0, t-1, t-2, …)" in lines[1]
    option = groups[1].next_command.split()[-1]
    assert world.redrive_with(selection=Selection(causes=[option])).not_selected.total() == 8


# --- Showing and checking -------------------------------------------------------------------------------------------


def test_details_show_a_hash_of_the_key_and_never_the_payload(world: DlqWorld) -> None:
    (sent,) = world.dead()
    claim = sent.envelope.payload
    assert isinstance(claim, Claim)
    message = one(world)
    hidden = json.dumps(views.details(message, now=0.0, retention_seconds=1.0, reveal=False))
    assert claim.key not in hidden
    assert claim.sha256 not in hidden
    assert '"keyHash"' in hidden
    shown = views.details(message, now=0.0, retention_seconds=1.0, reveal=True)
    assert claim.key in shown["body"]
    assert shown["inbox"]["lastCode"] == ErrorCode.HANDLER_FAILED
    assert "inbox: state" in dict(views.labeled(shown))


def test_an_inline_payload_is_shown_on_request_only(world: DlqWorld) -> None:
    world.die(world.send(world.envelope(b'{"secret":"canary-4711"}', inline=True)))
    for reveal in (False, True):
        shown = views.details(one(world), now=0.0, retention_seconds=1.0, reveal=reveal)
        assert ("canary-4711" in json.dumps(shown)) is reveal


def lost(world: DlqWorld) -> None:
    world.lose_payload(world.dead()[0])


def denied(world: DlqWorld) -> None:
    world.dead()
    world.faults.fail("head", AccessDenied("no"))


def unanswered(world: DlqWorld) -> None:
    world.dead()
    world.faults.fail("head", Unavailable("no"), times=9)


def inline(world: DlqWorld) -> None:
    world.die(world.send(world.envelope(b"{}", inline=True)))


def unreadable(world: DlqWorld) -> None:
    world.put_dead("{")


def slow(world: DlqWorld) -> None:
    world.dead()
    world.faults.fail("head", Unavailable("no"))


@pytest.mark.parametrize(
    "make, state",
    [
        (lost, "missing"),
        (denied, "denied"),
        (unanswered, "unknown"),
        (slow, "readable"),
        (inline, "readable"),
        (unreadable, "-"),
    ],
)
def test_the_payload_check_reports_whether_a_payload_is_readable_missing_or_denied(
    make: Callable[[DlqWorld], None], state: str
) -> None:
    world = DlqWorld()
    make(world)
    message = one(world)
    (found,) = world.dlq().inspector.check_payloads([message])
    assert found.state == state


def test_payload_check_uses_the_object_version_in_the_claim(world: DlqWorld) -> None:
    world.objects.versioned = True
    sent = world.send()
    claim = sent.envelope.payload
    assert isinstance(claim, Claim)
    current = world.objects._current(claim.bucket, claim.key)
    assert current is not None
    version = replace(claim, version_id=current.info.version_id)
    world.die(sent, world.send(replace(sent.envelope, message_id="v", payload=version)))
    world.objects.delete(claim.bucket, claim.key)
    messages = sample(world).messages
    states = {message.claim.version_id: found.state for message, found in _checked(world, messages) if message.claim}
    assert states == {None: "missing", current.info.version_id: "readable"}


def _checked(world: DlqWorld, messages: list[DeadLetteredMessage]) -> list[tuple[DeadLetteredMessage, Any]]:
    return list(zip(messages, world.dlq().inspector.check_payloads(messages), strict=True))


def test_redrive_plan_reports_destinations_and_estimated_duration(world: DlqWorld) -> None:
    world.lose_payload(world.dead(21)[0])
    dlq = world.dlq()
    planned = RedrivePlanner(dlq).plan(dlq.sample().messages)
    table = printed(plan_table(planned))
    assert "redrive" in table
    assert "MissingPayload" in table
    assert estimate_in_words(Estimate.of(planned, Limit(rate=2.0))).endswith(
        "At 2 per second, that takes at least 10 s."
    )
    limited = plan_document(planned, Limit(rate=2.0, bytes_per_second=10.0))
    assert limited["messages"] == 20
    assert limited["seconds"] == limited["payloadBytes"] / 10


# --- A large archive --------------------------------------------------------------------------------------------------
# A sample of dead-lettered messages costs the same with ten times the archive.


def sampled(messages: int, limit: int | None, **options):
    dlq = DlqWorld().dlq()
    s3 = LargeArchive(queue_name(dlq.url), messages)
    return replace(dlq, archive=s3.archive).sample(limit, **options), s3.requests


def test_listing_makes_the_same_requests_however_large_the_archive_is() -> None:
    _, few = sampled(3000, 100)
    sample, many = sampled(30_000, 100)
    assert sorted(many) == sorted(few)
    assert views.summary(sample) == "Read 100 messages. At least 1,000 more were not read; use --all."


def test_a_search_that_ends_early_does_not_list_the_whole_archive() -> None:
    _, few = sampled(3000, None, visit=lambda *_: True)
    _, many = sampled(30_000, None, visit=lambda *_: True)
    assert many.count("list") == few.count("list")


def test_a_small_archive_is_counted_exactly() -> None:
    sample, _ = sampled(900, 100)
    assert views.summary(sample) == "Read 100 messages. About 800 more were not read; use --all."


def test_a_fully_read_archive_reports_its_exact_total() -> None:
    sample, _ = sampled(1100, None, visit=lambda *_: False)
    assert (sample.totals["archive"], sample.counted_all, sample.unseen) == (1100, True, 0)
