"""Injects a crash or a failure at each call to a store in turn."""

import hashlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Any

from claim_check.dynamodb.transaction import Transaction
from claim_check.errors import (
    AccessDenied,
    ErrorCode,
    InvalidEnvelope,
    PublishError,
    Unavailable,
)
from claim_check.handler.message import Message
from claim_check.handler.signatures import Handler
from claim_check.messages.envelope_codec import decode
from claim_check.messages.event import Event
from claim_check.messages.payload_kinds import Claim
from claim_check.payloads.objects import WriteConflict
from claim_check.payloads.writer import PayloadWriter
from claim_check.publish.producer import Producer
from claim_check.spec import object_keys
from claim_check.spec.object_keys import METADATA_SHA256
from claim_check.testing.faults import Crash, Faults, When
from claim_check.testing.inbox import InMemoryInbox
from tests.support.effort import boundaries_of
from tests.support.handler_errors import Unreadable
from tests.support.harness import BUCKET, DOCUMENTS, EVENT_TYPE, TENANT, Fakes, Sent, documents
from tests.support.producers import make_producer

UNLIMITED = 1_000_000
MAX_ATTEMPTS = 4
ROUNDS = 60
LOAD_ITEMS = 7
BEFORE_SEND_SECONDS = 3600.0
LARGE = b"a large file, in three parts" * 2
"""The payload that needs a multipart upload. All the others are smaller."""


def handler(message: Message, tx: Transaction) -> None:
    """Behave as the message ID specifies."""
    if "fails" in message.message_id:
        raise RuntimeError
    if "poison" in message.message_id:
        raise Unreadable
    documents(message, tx)


@dataclass
class Expected:
    """A scenario's setup and expected result.

    Attributes:
        once: Identities whose effect must exist exactly once.
        dead_lettered: Messages that must end up in the DLQ, and the reasons that they may have there.
        redriven: Whether the DLQ is redriven, once, after the queue has drained.
        publish: What the producer does first; repeated until it succeeds.
        resolves: Whether every payload exists.
        handler: The handler.
        fixed: The handler after the redrive.
    """

    once: list[str] = field(default_factory=list)
    dead_lettered: dict[str, set[str]] = field(default_factory=dict)
    redriven: bool = False
    publish: Callable[[Producer], object] = lambda _: None
    resolves: bool = True
    handler: Handler = handler
    fixed: Handler = documents


def identity(sent: Sent) -> str:
    """Return the identity by which a message is deduplicated."""
    return sent.envelope.idempotency_key


def a_claim(world: Fakes) -> Expected:
    return Expected(once=[identity(world.send())])


def inline(world: Fakes) -> Expected:
    return Expected(once=[identity(world.send(world.envelope(b"{}", inline=True)))])


def duplicates(world: Fakes) -> Expected:
    """One event three times, in one batch and in the next."""
    sent = world.send()
    world.send(sent.envelope)
    world.send(sent.envelope)
    return Expected(once=[identity(sent)])


def failing(world: Fakes) -> Expected:
    """A handler that fails until its message is dead-lettered."""
    sent = world.send(world.envelope(identity="fails"))
    return Expected(dead_lettered={sent.sqs_message_id: {ErrorCode.HANDLER_FAILED, ErrorCode.HANDLER_CRASHED}})


def dead_lettering(world: Fakes) -> Expected:
    """A handler that rejects its message permanently."""
    sent = world.send(world.envelope(identity="poison"))
    return Expected(dead_lettered={sent.sqs_message_id: {"Unreadable"}})


def missing(world: Fakes) -> Expected:
    sent = world.send()
    claim = sent.envelope.payload
    assert isinstance(claim, Claim)
    world.objects.delete(BUCKET, claim.key)
    reasons = {ErrorCode.MISSING_PAYLOAD, ErrorCode.HANDLER_CRASHED}
    return Expected(dead_lettered={sent.sqs_message_id: reasons}, resolves=False)


def dead_lettering_unclaimed(world: Fakes) -> Expected:
    return Expected(dead_lettered={world.send_body("{"): {ErrorCode.INVALID_ENVELOPE}})


def conflict(world: Fakes) -> Expected:
    sent = world.send()
    world.deliver()
    world.faults.clear()
    forged = world.send(world.envelope(b"other content", identity=sent.envelope.message_id))
    return Expected(once=[identity(sent)], dead_lettered={forged.sqs_message_id: {ErrorCode.CONFLICT}})


def redriven(world: Fakes) -> Expected:
    """A message that is dead-lettered, and redriven once its handler was fixed."""
    return Expected(once=[identity(world.send(world.envelope(identity="poison")))], redriven=True)


def crashing(world: Fakes) -> Expected:
    """A message whose earlier attempt crashed, together with a new one."""
    sent, other = world.send(), world.send()
    world.seed_row(sent, "IN_PROGRESS", lease_until=world.clock.now())
    return Expected(once=[identity(sent), identity(other)])


def abandoned_dead_lettering(world: Fakes) -> Expected:
    """A message whose dead-lettering was left half done."""
    sent = world.send()
    world.seed_row(sent, "DEAD_LETTERING", attempts=0, attempts_spent=3, last_code="Unreadable")
    return Expected(dead_lettered={sent.sqs_message_id: {"Unreadable"}})


def contended_commit(world: Fakes) -> Expected:
    """A commit that succeeds when it is repeated."""
    world.faults.fail("complete", Unavailable("conflict"), times=1)
    return Expected(once=[identity(world.send())])


def batch(world: Fakes) -> Expected:
    once = [world.send(), world.send(world.envelope(b"{}", inline=True)), world.send()]
    world.send(once[0].envelope)
    bad = world.send_body("[]")
    poison = world.send(world.envelope(identity="poison"))
    fails = world.send(world.envelope(identity="fails"))
    reasons = {ErrorCode.HANDLER_FAILED, ErrorCode.HANDLER_CRASHED}
    dead_lettered = {
        bad: {ErrorCode.INVALID_ENVELOPE},
        poison.sqs_message_id: {"Unreadable"},
        fails.sqs_message_id: reasons,
    }
    return Expected(once=[identity(sent) for sent in once], dead_lettered=dead_lettered)


def groups(world: Fakes) -> Expected:
    """Two groups of a FIFO queue, one with a poison message at its head."""
    poison = world.send(world.envelope(identity="poison"), group="g-1")
    once = [world.send(group="g-1"), world.send(group="g-2"), world.send(group="g-2")]
    return Expected(once=[identity(sent) for sent in once], dead_lettered={poison.sqs_message_id: {"Unreadable"}})


def _write_document(tx: Any, name: object) -> None:
    if isinstance(tx, Transaction):
        tx.put(DOCUMENTS, {"pk": f"{TENANT}#{name}"})
    else:
        tx.connection.execute("INSERT INTO documents VALUES (%s)", [f"{TENANT}#{name}"])


def _write_end(tx: Any, items: int) -> None:
    _write_document(tx, "end")
    if not isinstance(tx, Transaction):
        tx.connection.execute("UPDATE total SET documents = documents + %s", [items + 1])


def loader(
    world: Fakes, *, seconds: float = 0.6, size: int = 2, before_item: Callable[[int], object] = lambda _: None
) -> Handler:
    """A handler that loads `LOAD_ITEMS` items, spends the given time on each, and writes after its load."""

    def save(items: list[bytes], tx: Any) -> None:
        for item in items:
            before_item(int(item))
            _write_document(tx, item.decode())
            world.clock.advance(seconds)

    def handle(message: Message, tx: Any) -> None:
        _write_end(tx, tx.load(message.read().split(), save, size))

    return handle


def load(world: Fakes) -> Expected:
    """A load with a commit after every two items."""
    items = [str(number) for number in range(1, LOAD_ITEMS + 1)]
    world.send(world.envelope(" ".join(items).encode(), identity="load"))
    return Expected(once=[*items, "end"], handler=loader(world))


def paused_load(world: Fakes) -> Expected:
    """A load that needs more invocations than a message has attempts."""
    return replace(load(world), handler=loader(world, seconds=25, size=1))


def redriven_load(world: Fakes) -> Expected:
    """A load that is dead-lettered for its last item, and redriven once its handler was fixed."""

    def refuse_last(number: int) -> None:
        if number == LOAD_ITEMS:
            raise Unreadable

    return replace(load(world), handler=loader(world, before_item=refuse_last), fixed=loader(world), redriven=True)


def event(name: str, content: bytes = b"bytes of a file", *, group: str | None = None) -> Event:
    """An event whose payload travels as a claim, unless it is JSON."""
    json = content.startswith(b"{")
    return Event(
        tenant_id=TENANT,
        event_type=EVENT_TYPE,
        payload=content,
        content_type="application/json" if json else "application/octet-stream",
        message_id=name,
        group_id=group,
    )


def publishing(*events: Event) -> Expected:
    def publish(producer: Producer) -> None:
        for one in events:
            producer.publish(one)

    return Expected(once=[str(one.message_id) for one in events], publish=publish)


def publish_a_claim(_: Fakes) -> Expected:
    return publishing(event("e-1"))


def publish_inline(_: Fakes) -> Expected:
    return publishing(event("e-1", b"{}"))


def publish_again(world: Fakes) -> Expected:
    """An earlier attempt has already written the object."""
    _stored(world, event("e-1"))
    return publishing(event("e-1"))


def publish_beside_an_aged_object(world: Fakes) -> Expected:
    """The object from a much earlier attempt is about to expire."""
    _stored(world, event("e-1"))
    world.clock.advance(BEFORE_SEND_SECONDS + 1)
    return publishing(event("e-1"))


def publish_in_parts(_: Fakes) -> Expected:
    return publishing(event("e-1", LARGE))


def publish_in_parts_again(world: Fakes) -> Expected:
    """A multipart upload whose object already exists."""
    _stored(world, event("e-1", LARGE))
    return publishing(event("e-1", LARGE))


def publish_in_parts_unseen(world: Fakes) -> Expected:
    """The object exists, but the first check is denied, so the producer finds out when it completes the upload."""
    _stored(world, event("e-1", LARGE))
    world.faults.fail("head", AccessDenied("refused"))
    return publishing(event("e-1", LARGE))


def publish_in_parts_in_conflict(world: Fakes) -> Expected:
    """Two writers race for one key, so the multipart upload starts again."""
    world.faults.fail("complete_upload_if_absent", WriteConflict())
    return publishing(event("e-1", LARGE))


def publish_in_conflict(world: Fakes) -> Expected:
    """Two writers race for one key."""
    world.faults.fail("put_if_absent", WriteConflict())
    return publishing(event("e-1"))


def publish_refused_entry(world: Fakes) -> Expected:
    """The queue accepts the message only on a retry."""
    world.faults.fail("send_batch", Unavailable("throttled"))
    return publishing(event("e-1"))


def publish_a_batch(_: Fakes) -> Expected:
    """A mix of claims and inline payloads that needs more than one batch of ten."""
    events = [event(f"e-{n}", b"{}" if n % 3 else f"file {n}".encode()) for n in range(12)]
    return _batch_of(events)


def publish_groups(_: Fakes) -> Expected:
    return _batch_of([event(f"e-{n}", f"file {n}".encode(), group=f"g-{n % 2}") for n in range(4)])


def _batch_of(events: Sequence[Event]) -> Expected:
    def publish(producer: Producer) -> None:
        producer.publish_batch(events)

    return Expected(once=[str(one.message_id) for one in events], publish=publish)


def _stored(world: Fakes, one: Event) -> None:
    content = one.payload
    assert isinstance(content, bytes)
    sha256 = hashlib.sha256(content).hexdigest()
    key = object_keys.object_key(
        tenant_id=TENANT, event_type=EVENT_TYPE, idempotency_key=str(one.message_id), sha256=sha256
    )
    world.objects._write(BUCKET, key, content, one.content_type, {METADATA_SHA256: sha256})


def producer(world: Fakes) -> Producer:
    """Create a producer, as a cold start would."""
    store = PayloadWriter(
        world.objects,
        bucket=BUCKET,
        before_send_seconds=BEFORE_SEND_SECONDS,
        runtime=world.clock.runtime(),
        multipart_threshold=len(LARGE) - 1,
        part_bytes=len(LARGE) // 3 + 1,
        parallel_parts=1,
    )
    return make_producer(
        store,
        world.queue,
        queue_url=world.queue_url,
        runtime=world.clock.runtime(telemetry=world.telemetry),
        parallel=1,
    )


PATHS: dict[str, Callable[[Fakes], Expected]] = {
    path.__name__: path
    for path in (
        a_claim,
        inline,
        duplicates,
        failing,
        dead_lettering,
        missing,
        dead_lettering_unclaimed,
        conflict,
        redriven,
        crashing,
        abandoned_dead_lettering,
        contended_commit,
        batch,
        groups,
        load,
        paused_load,
        redriven_load,
        publish_a_claim,
        publish_inline,
        publish_again,
        publish_beside_an_aged_object,
        publish_in_conflict,
        publish_in_parts,
        publish_in_parts_again,
        publish_in_parts_unseen,
        publish_in_parts_in_conflict,
        publish_refused_entry,
        publish_a_batch,
        publish_groups,
    )
}


@dataclass
class Run:
    """One run of a scenario.

    Attributes:
        world: The fake services.
        expected: The expected result.
        deaths: Processes that died.
        published: Messages in the source queue once the producer was done.
        dies_again: The number of calls after which the replacement process crashes too.
    """

    world: Fakes
    expected: Expected
    deaths: int = 0
    published: int = 0
    dies_again: int | None = None

    def until_quiet(self) -> None:
        """Publish until it succeeds, and then deliver until the queue is empty, with a new process each time."""
        while not self._survives(lambda: self.expected.publish(producer(self.world))):
            pass
        self.published = len(self.world.queued())
        self._drain(self.expected.handler)
        if self.expected.redriven:
            self.world.redrive()
            self._drain(self.expected.fixed)

    @property
    def objects(self) -> int:
        return len(self.world.objects.keys(BUCKET))

    def _drain(self, handler: Handler) -> None:
        for _ in range(ROUNDS):
            if not self.world.queued():
                return
            self.world.pass_time()
            self._survives(lambda: self.world.deliver(self.world.consumer(handler, max_attempts=MAX_ATTEMPTS)))
        assert not self.world.queued(), "never quiet"

    def _survives(self, process: Callable[[], object]) -> bool:
        try:
            process()
        except Crash:
            self.deaths += 1
            self.world.faults._plans.clear()
            if self.dies_again is not None:
                self.die_at(self.dies_again, "after")
                self.dies_again = None
            return False
        except PublishError:  # publishing the same event again is safe
            return False
        finally:
            if self.expected.resolves:
                pointers_resolve(self.world)
        return True

    def die_at(self, index: int, when: When) -> None:
        """Crash the process at a call. Nothing that it does afterward has any effect."""
        self.world.faults.fail(None, Crash(), when=when, skip=index)
        self.world.faults.fail(None, Crash(), when="before", skip=index + 1, times=UNLIMITED)

    def check(self) -> None:
        world, expected = self.world, self.expected
        effects = [write.key["pk"] for write in world.table.applied]
        assert sorted(effects) == sorted(f"{TENANT}#{one}" for one in expected.once), "each effect exactly once"
        copies = [sqs_message_id for sqs_message_id, _ in world.dead_lettered()]
        assert set(copies) == set(expected.dead_lettered) or expected.redriven, (
            "dead-lettered is what should be, nothing else"
        )
        assert all(copies.count(one) <= 1 + max(1, self.deaths) for one in copies), "one more copy for each death"
        for sqs_message_id, code in world.dead_lettered():
            assert code in expected.dead_lettered[sqs_message_id]
        states = [row.state for row in world.table.rows.values()]
        assert set(states) <= {"COMPLETED", "DEAD_LETTERED"}, "nothing is left open"


def pointers_resolve(world: Fakes) -> None:
    """Check the main invariant: every message's payload exists, and matches its claim."""
    for one in world.queued():
        with suppress(InvalidEnvelope):
            envelope = decode(one.message.body)
            claim = envelope.payload
            if isinstance(claim, Claim):
                content = world.objects.content(claim.bucket, claim.key)
                assert content is not None
                assert hashlib.sha256(content).hexdigest() == claim.sha256


type Store = Callable[[Faults], Any]
"""Creates an empty `InboxTable` that has the attributes of `InMemoryInbox`, and routes its calls through `faults`."""


def start(path: str, store: Store = InMemoryInbox) -> Run:
    """Set up a scenario on new fakes."""
    world = Fakes(fifo=path.endswith("groups"))
    world.table = store(world.faults)
    return Run(world, PATHS[path](world))


@cache
def passing(path: str, store: Store = InMemoryInbox) -> Run:
    run = start(path, store)
    run.until_quiet()
    run.check()
    assert run.deaths == 0
    return run


def boundaries(path: str, store: Store = InMemoryInbox) -> tuple[str, ...]:
    """The calls of a passing run, in order."""
    return tuple(passing(path, store).world.faults.calls)


def finish(run: Run, path: str, what: str, store: Store = InMemoryInbox) -> None:
    """Run until the queue is empty, and compare the result with a run that had no faults."""
    try:
        run.until_quiet()
        run.check()
        assert run.objects == passing(path, store).objects, "an event published again writes no second object"
        lost = run.deaths + ("start_upload" in what)
        assert len(run.world.objects.uploads) <= lost, "only who dies, or never learns its id, leaves an upload behind"
        if run.world.fifo:
            assert run.published == passing(path, store).published, "nor a second message within five minutes"
    except AssertionError as error:
        error.add_note(f"{what} of {path}: {boundaries(path, store)}")
        raise


def die_everywhere(path: str, when: When, store: Store = InMemoryInbox) -> None:
    """Crash the process at each call boundary in turn."""
    for index, name in boundaries_of(boundaries(path, store)):
        run = start(path, store)
        run.die_at(index, when)
        finish(run, path, f"died {when} call {index}, {name},", store)
        assert run.deaths == 1, "a boundary that was not reached was not tested"


def fail_everywhere(path: str, when: When, store: Store = InMemoryInbox) -> None:
    """Fail each call in turn. The process survives, but doesn't know whether the call took effect."""
    for index, name in boundaries_of(boundaries(path, store)):
        if name == "change_visibility":  # answers with what was refused, and never fails
            continue
        run = start(path, store)
        run.world.faults.fail(None, Unavailable("no answer"), when=when, skip=index)
        finish(run, path, f"no answer {when} call {index}, {name},", store)
