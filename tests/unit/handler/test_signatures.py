"""A handler may leave out its transaction, and one that can't take its arguments is rejected when it loads."""

# ruff: noqa: ARG005, PLW0108 - the lambdas' signatures are what's tested
from functools import partial, wraps

import pytest

from claim_check import Event, InvalidSetting, Router, expecting
from claim_check.testing import run, run_batch, run_ingest, run_uploads

seen = []


@pytest.fixture(autouse=True)
def _forget():
    seen.clear()


def short(message):
    seen.append(message.message_id)


async def short_async(message):
    short(message)


def forwarding(function, *more, **options):
    return wraps(function)(lambda *arguments: function(*arguments, *more, **options))


def needs_tx(message, tx=None):
    assert tx is not None
    short(message)


class Service:
    @forwarding
    def __call__(self, message):
        short(message)

    @forwarding
    def handle(self, message):
        short(message)


def routed(handler):
    router = Router()
    router.on("Event")(handler)
    return router


ACCEPTED = {
    "function": short,
    "async": short_async,
    "decorated": forwarding(forwarding(short)),
    "expecting": expecting(lambda _: None)(lambda message: short(message)),
    "instance": Service(),
    "method": Service().handle,
    "partial": partial(lambda _table, message: short(message), "table"),
    "decorated partial": partial(forwarding(lambda message: short(message))),
    "bound keyword": partial(lambda message, table: short(message), table="table"),
    "optional tx": needs_tx,
    "any arguments": lambda *arguments: needs_tx(*arguments),
    "decorator adds one": forwarding(lambda message, tx, _session: needs_tx(message, tx), "session"),
    "decorator adds a keyword": forwarding(lambda message, *, session: short(message), session="session"),
    "decorator keeps tx": wraps(short)(lambda message, tx, *more: needs_tx(message, tx, *more)),
    "decorator takes tx": forwarding(wraps(short)(lambda message, tx: needs_tx(message, tx))),
}


@pytest.mark.parametrize("wrap", [lambda handler: handler, routed], ids=["alone", "routed"])
@pytest.mark.parametrize("kind", ACCEPTED)
def test_each_kind_of_handler_gets_the_arguments_that_it_takes(kind, wrap):
    result = run(wrap(ACCEPTED[kind]), attributes={"a": "b"})
    assert (result.error, seen) == (None, ["event-1"])


@pytest.mark.parametrize("load", [run, routed])
@pytest.mark.parametrize(
    "handler",
    [
        lambda: None,
        lambda tx: None,
        lambda message, tx, session: None,
        lambda message, *, tx=None: None,
        expecting(print)(lambda message, tx, session: None),
    ],
)
def test_any_other_signature_is_rejected_by_name(handler, load):
    with pytest.raises(InvalidSetting, match=r"test_signatures:<lambda>: takes \(.*\). Fix: take \(message, tx\), or"):
        load(handler)


def test_handlers_of_files_may_leave_out_the_transaction():
    changes = ("a", b"1"), ("a", None)
    run_ingest(lambda _, content: seen.append(content.read()), lambda change: seen.append(change.key.text), *changes)
    run_uploads(lambda message: seen.append(message.read()), ("b", b"2"))
    assert seen == [b"1", "a", b"2"]
    with pytest.raises(InvalidSetting, match=r"takes \(change, tx\). Fix: take \(change, content, tx\)"):
        run_ingest(lambda change, tx: None, print)


@pytest.mark.parametrize("group", [None, "order-1", "acme#1"])
def test_a_message_has_the_group_of_its_event(group):
    run_batch(
        lambda message: seen.append(message.group_id), [Event("E", tenant_id="acme", payload=b"", group_id=group)]
    )
    assert seen == [group]
