"""A handler stages models, which take their type from their class, and their tenant and ID from its message."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from unittest.mock import Mock

import psycopg
import pytest
from pydantic import BaseModel

from claim_check import Event, InvalidEvent, InvalidSetting, Producer, PublishError, Router
from claim_check.outbox.causes import derived_id
from claim_check.testing import InMemoryOutbox, run
from tests.support.staging_handlers import DynamoDb, Postgres


@dataclass
class Scored:
    score: int


class Approved(BaseModel):
    by: str = "a rule"


class Page[Item](BaseModel):
    items: list[Item]


@dataclass
class Box[Item]:
    item: Item


@pytest.fixture(params=["dynamodb", pytest.param("postgres", marks=pytest.mark.integration)])
def store(request):
    if request.param == "dynamodb":
        return DynamoDb("facts", "audit")
    return Postgres(request.getfixturevalue("database"), "facts", "audit")


def staging(store, *models, **options):
    """Return a handler that stages each model."""
    return lambda _, tx: [store.outbox.stage(model, tx, **{"destination": "facts"} | options) for model in models]


def forget_inbox(store):
    """Empty the inbox, as a restore would."""
    store.world.table.rows.clear()
    if isinstance(store, Postgres):
        store.database.execute(b"TRUNCATE claim_check.inbox")


def types(store):
    return sorted(event.event_type for event in store.outbox.staged)


def test_a_model_takes_the_tenant_and_correlation_of_the_message(store):
    cause = replace(store.world.envelope(), correlation_id="claim-1")
    assert store.deliver(staging(store, Scored(7), group_id="g", domain_ref={"claim": 1}), cause) == []
    (event,) = store.outbox.staged
    assert (event.event_type, event.tenant_id, event.correlation_id) == ("Scored", cause.tenant_id, "claim-1")
    assert (store.outbox.read(event), event.domain_ref) == (b'{"score":7}', {"claim": 1})


@pytest.mark.parametrize(
    "correlation, is_inherited", [("no\u00a0break", True), ("wide\u3000space", True), ("two\u2028lines", False)]
)
def test_a_correlation_id_is_inherited_if_an_event_could_have_it(correlation, is_inherited):
    store = DynamoDb("facts")
    store.deliver(staging(store, Scored(7)), replace(store.world.envelope(), correlation_id=correlation))
    assert [event.correlation_id for event in store.outbox.staged] == [correlation if is_inherited else None]


def test_the_derived_id_is_a_stored_format():
    parts = {"cause_key": "scoring#acme#abc", "destination": "facts", "tenant_id": "acme", "event_type": "Scored"}
    assert derived_id(service="Claims/scoring", **parts) == "82f18c96-4610-59c5-a020-84466f9da0a3"
    outbox = InMemoryOutbox("facts")
    with outbox.transaction() as tx:
        outbox.stage(Approved(), tx, tenant_id="acme", message_id="request-1")
        assert outbox.stage(Scored(1), tx, tenant_id="acme").message_id == "343e0bef-c28a-5d43-b8a2-1dd44e13309d"
    store = DynamoDb("facts")
    store.deliver(staging(store, Scored(1)), store.world.envelope(identity="message-1"))
    assert store.staged() == ["3b0bb625-9a79-5b27-ba6a-7320f219d6ab"]


def test_each_cause_type_destination_and_tenant_gives_another_id(store):
    def handle(message, tx):
        staging(store, Scored(1), Approved())(message, tx)
        staging(store, Scored(1), destination="audit")(message, tx)
        staging(store, Scored(1), tenant_id="other")(message, tx)

    assert store.deliver(handle) == store.deliver(handle) == []
    assert len(set(store.staged())) == 8


def test_two_consumers_of_one_message_stage_two_events(store, monkeypatch):
    cause = store.world.envelope()
    store.deliver(staging(store, Scored(1)), cause)
    monkeypatch.setattr("tests.support.harness.CONSUMER", "another")
    assert store.deliver(staging(store, Scored(1)), cause) == []
    assert len(set(store.staged())) == 2


def test_consumers_of_one_name_in_two_stacks_stage_two_events(store):
    cause = store.world.envelope()
    for stack in ("Fraud", "Coverage"):
        forget_inbox(store)  # each has its own
        store.options["service"] = f"{stack}/Pipeline"
        assert store.deliver(staging(store, Scored(1)), cause) == []
    assert len(set(store.staged())) == 2


def test_every_attempt_has_the_same_ids_in_any_order(store):
    attempts = []

    def handle(_, tx):
        models = [Scored(len(attempts)), Approved()][:: -1 if attempts else 1]
        attempts.append({type(one): store.outbox.stage(one, tx, destination="facts").message_id for one in models})
        if len(attempts) == 1:
            raise ConnectionError

    store.world.send()
    store.world.settle(lambda: store.world.consumer(handle, **store.options))
    assert attempts[0] == attempts[1]
    assert store.staged() == sorted(attempts[0].values())


@pytest.mark.parametrize("together", [False, True])
@pytest.mark.parametrize(
    "again, dead, staged",
    [
        ([Scored(1)], [], ["Scored"]),
        ([Scored(1), Approved()], [], ["Approved", "Scored"]),
        ([Approved(), Scored(2)], ["Conflict"], ["Scored"]),
    ],
    ids=["equal", "added", "changed"],
)
def test_a_message_that_the_inbox_forgot_sends_only_what_it_adds(store, again, dead, staged, together):
    def handle(message, tx):
        if together:
            store.outbox.stage_many(again, tx, destination="facts")
        else:
            staging(store, *again)(message, tx)
        store.write(tx, "restored")

    cause = store.world.envelope()
    store.deliver(staging(store, Scored(1)), cause)
    forget_inbox(store)
    assert (store.deliver(handle, cause), types(store), store.rows()) == (dead, staged, [] if dead else ["restored"])


@pytest.mark.parametrize("how", ["equal", "different", "together"])
def test_a_second_model_of_one_type_is_refused_until_it_has_an_id(store, how):
    def handle(message, tx):
        if how == "together":
            store.outbox.stage_many([Scored(1), Scored(2)], tx, destination="facts")
        else:
            staging(store, Scored(1), Scored(1 if how == "equal" else 2))(message, tx)

    def as_advised(message, tx):
        for score in (1, 2):
            staging(store, Scored(score), message_id=f"{message.message_id}-{score}")(message, tx)

    assert (len(store.deliver(handle)), store.staged()) == (1, [])
    assert "a second Scored to facts" in "".join(store.world.telemetry.events())
    store.deliver(as_advised)
    assert types(store) == ["Scored"] * 2


def test_two_threads_cannot_both_stage_one_type(store, monkeypatch):
    prepare, is_preparing, has_finished = Producer.start_preparing, threading.Event(), threading.Event()

    def slowly(*arguments, **options):
        is_preparing.set()
        assert has_finished.wait(60)
        return prepare(*arguments, **options)

    def handle(message, tx):
        with ThreadPoolExecutor(1) as pool:
            first = pool.submit(staging(store, Scored(1)), message, tx)
            assert is_preparing.wait(60)
            try:
                with pytest.raises(InvalidEvent, match="a second Scored"):
                    staging(store, Scored(1))(message, tx)
            finally:
                has_finished.set()
            first.result()

    monkeypatch.setattr(Producer, "start_preparing", slowly)
    assert (len(store.deliver(handle)), types(store)) == (1, [])


def test_a_stage_that_failed_can_be_repeated(store, monkeypatch):
    def handle(message, tx):
        with monkeypatch.context() as patch, suppress(PublishError):
            patch.setattr(Producer, "start_preparing", Mock(side_effect=PublishError("denied")))
            staging(store, Scored(1))(message, tx)
        staging(store, Scored(1))(message, tx)

    assert (store.deliver(handle), types(store)) == ([], ["Scored"])


@pytest.mark.integration
@pytest.mark.parametrize("through", ["tx", "connection"])
def test_a_stage_that_a_savepoint_undid_can_be_repeated(database, through):
    store = Postgres(database, "facts")

    def handle(message, tx):
        for score in (1, 2):
            with tx.connection.transaction(force_rollback=score == 1):
                staging(store, Scored(score))(message, tx if through == "tx" else tx.connection)

    assert store.deliver(handle) == []
    assert [store.outbox.read(event) for event in store.outbox.staged] == [b'{"score":2}']


def test_a_load_needs_ids_but_lends_its_tenant_and_the_handler_needs_neither_afterward(store):
    def handler(*, has_ids):
        def handle(message, tx):
            def save(scores, batch):
                for score in scores:
                    staging(store, Scored(score), message_id=f"s-{score}" if has_ids else None)(message, batch)

            tx.load([1, 2, 3], save)
            staging(store, Approved())(message, tx)

        return handle

    assert (len(store.deliver(handler(has_ids=False))), store.staged()) == (1, [])
    assert "a load stages many events" in "".join(store.world.telemetry.events())
    store.deliver(handler(has_ids=True))
    assert types(store) == ["Approved", "Scored", "Scored", "Scored"]


MISTAKES = {
    "no ID": lambda outbox, _name, tx: outbox.stage(Scored(1), tx, destination="facts"),
    "misspelled destination": lambda outbox, name, tx: outbox.stage(Scored(1), tx, destination="fact", message_id=name),
    "no destination": lambda outbox, name, tx: outbox.stage(Scored(1), tx, message_id=name),
    "no model": lambda outbox, name, tx: outbox.stage({"score": 1}, tx, destination="facts", message_id=name),
    "shared ID": lambda outbox, name, tx: outbox.stage_many([Scored(1)], tx, destination="facts", message_id=name),
}


@pytest.mark.parametrize("place", ["load", "handler"])
@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_mistake_that_would_skip_every_rows_event_fails_the_commit_although_it_is_caught(store, mistake, place):
    def save(names, tx):
        for name in names:
            with suppress(ValueError):
                store.write(tx, name)
                MISTAKES[mistake](store.outbox, name, tx)

    dead = store.deliver(lambda _, tx: tx.load("abc", save) if place == "load" else save("abc", tx))
    assert (len(dead), store.rows(), store.staged()) == (1, [], [])


def test_a_load_can_skip_a_row_whose_own_id_is_invalid(store):
    def save(names, tx):
        for name in names:
            with suppress(ValueError):
                store.outbox.stage(Scored(1), tx, destination="facts", message_id=name)
                store.write(tx, name)

    assert store.deliver(lambda _, tx: tx.load(["a", "", "b" * 129, "c"], save)) == []
    assert store.rows() == store.staged() == ["a", "c"]


def test_a_transaction_inside_a_handler_takes_neither_its_tenant_nor_its_id(store):
    errors = []

    def handle(message, _):
        for options in ({"message_id": "own"}, {"tenant_id": "t-1"}):
            with pytest.raises(InvalidEvent) as raised, store.outbox.transaction() as own:
                staging(store, Scored(1), **options)(message, own)
            errors.append(raised.value.field)

    assert (store.deliver(handle), errors) == ([], ["tenant_id", "message_id"])


def test_a_plain_event_without_an_id_keeps_a_random_one(store):
    event = Event.json(Scored(1), tenant_id="t-1")
    assert store.deliver(staging(store, event, event)) == []
    assert (len(set(store.staged())), types(store)) == (2, ["Scored"] * 2)


@pytest.mark.integration
def test_an_applications_own_connection_takes_a_model_only_with_an_id(database):
    store = Postgres(database, "facts")

    async def stage_async():
        async with await psycopg.AsyncConnection.connect(store.url) as connection:
            with pytest.raises(InvalidEvent, match="message_id: missing for Scored"):
                await store.outbox.stage_async(Scored(1), connection, tenant_id="t-1")
            await store.outbox.stage_async(Scored(1), connection, tenant_id="t-1", message_id="async")

    with psycopg.connect(store.url) as connection:
        store.outbox.stage(Scored(1), connection, tenant_id="t-1", message_id="sync")
        with pytest.raises(InvalidEvent, match="message_id: missing for Approved"):
            store.outbox.stage(Approved(), connection, tenant_id="t-1")
    asyncio.run(stage_async())
    assert (store.staged(), types(store)) == (["async", "sync"], ["Scored"] * 2)


@pytest.mark.parametrize(
    "stage, field",
    [
        (lambda outbox, tx: outbox.stage({"score": 1}, tx), "event"),
        (lambda outbox, tx: outbox.stage(Scored, tx), "event"),
        (lambda outbox, tx: outbox.stage(Approved, tx), "event"),
        (lambda outbox, tx: outbox.stage(Event.json(Scored(1), tenant_id="t"), tx, message_id="a"), "message_id"),
        (lambda outbox, tx: outbox.stage_many([Scored(1)], tx, tenant_id="t", message_id="a"), "message_id"),
        (lambda outbox, tx: outbox.stage(Scored(1), tx, tenant_id=None, message_id="a"), "tenant_id"),
        (lambda outbox, tx: outbox.stage(Event.json({}, tenant_id="t"), tx), "event_type"),
    ],
)
def test_bad_input_names_its_field(stage, field):
    outbox = InMemoryOutbox()
    with pytest.raises(InvalidEvent) as raised, outbox.transaction() as tx:
        stage(outbox, tx)
    assert (raised.value.field, outbox.staged) == (field, [])


@pytest.mark.parametrize(
    "kind, model, name",
    [
        (Scored, Scored(1), "Scored"),
        (Approved, Approved(), "Approved"),
        (Page, Page[int](items=[1]), "Page"),
        (Box, Box[int](1), "Box"),
    ],
)
def test_a_models_class_names_the_same_type_in_an_event_and_a_route(kind, model, name):
    router, seen = Router(), []
    router.on(kind, "Old")(lambda message, _: seen.append(message.event_type))
    run(router, model)
    run(router, model, event_type="Old")
    assert seen == [name, "Old"]
    assert Event.json(model, tenant_id="t").event_type == name
    assert Event.json(model, tenant_id="t", event_type="Old").event_type == "Old"


@pytest.mark.parametrize("kind", [dict, Event, Scored(1)])
def test_a_route_needs_a_name_or_a_models_class(kind):
    with pytest.raises(InvalidSetting, match="needs models, or event types"):
        Router().on(kind)
