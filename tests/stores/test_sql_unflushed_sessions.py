"""Changes that a SQLAlchemy session never flushed fail the attempt."""

from contextlib import suppress

import pytest
import sqlalchemy as sa
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from claim_check.sql import PostgresInbox
from tests.support.harness import Fakes


class Base(DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "account"
    id: Mapped[int] = mapped_column(primary_key=True)
    balance: Mapped[int]


@pytest.fixture
def deliver(database):
    """Calls each step with one session. Returns the total balance, which starts at 100, and 1 if changes were lost."""

    def run(*steps):
        def handle(_, tx):
            session = Session(sa.create_engine("postgresql+psycopg://", creator=tx.join))
            for step in steps:
                step(session)

        database.execute(b"DROP TABLE IF EXISTS account")
        database.execute(b"CREATE TABLE account AS SELECT 1 AS id, 100 AS balance")
        database.execute(b"TRUNCATE claim_check.inbox")
        world = Fakes()
        world.send()
        failed = world.deliver(world.consumer(handle, table=PostgresInbox(database)))
        [(text,)] = database.execute(b"SELECT coalesce(last_message, '') FROM claim_check.inbox")
        has_lost_changes = "never flushed" in text
        assert bool(failed) == (has_lost_changes or fail in steps)
        [(total,)] = database.execute(b"SELECT sum(balance) FROM account")
        return total, int(has_lost_changes)

    return run


def add(session):
    session.add(Account(id=2, balance=5))


def debit(session):
    session.get(Account, 1).balance -= 10


def delete(session):
    session.delete(session.get(Account, 1))


def fail(_):
    raise KeyError


@pytest.mark.parametrize(
    "steps",
    [
        [add],
        [debit],
        [delete],
        [add, Session.close],
        [debit, Session.close],
        [delete, Session.close],
        [add, Session.rollback, Session.close, debit, Session.close],
    ],
)
def test_unflushed_changes_fail_the_attempt(deliver, steps):
    assert deliver(*steps) == (100, 1)


@pytest.mark.parametrize("change, total", [(add, 105), (debit, 90), (delete, None)])
def test_both_advised_calls_let_the_message_complete(deliver, change, total):
    assert deliver(change, Session.commit, Session.close) == (total, 0)
    assert deliver(change, Session.rollback, Session.close) == (100, 0)


def assign_the_same_value(session):
    session.get(Account, 1).balance = 100


def expunge(session):
    session.expunge(*session.new)


def close_with_an_error(session):
    with suppress(KeyError), session:
        raise KeyError


def undo_in_a_savepoint(session):
    with session.begin_nested() as savepoint:
        add(session)
        savepoint.rollback()


@pytest.mark.parametrize(
    "steps",
    [
        [assign_the_same_value],
        [assign_the_same_value, Session.close],
        [add, expunge],
        [add, close_with_an_error],
        [undo_in_a_savepoint, Session.close],
        [add, fail],
    ],
)
def test_nothing_is_reported_if_nothing_was_meant_to_be_committed(deliver, steps):
    assert deliver(*steps) == (100, 0)


def test_a_later_session_can_flush_a_closed_sessions_object(deliver):
    def hand_over(session):
        (account,) = session.dirty
        session.close()
        with Session(session.bind) as later, later.begin():
            later.add(account)

    assert deliver(debit, hand_over) == (90, 0)


def test_a_changed_object_from_another_database_is_ignored(deliver):
    def read_elsewhere(_):
        source = sa.create_engine("sqlite://", poolclass=sa.NullPool)
        with source.connect() as connection, Session(connection) as other:
            Base.metadata.create_all(connection)
            add(other)
            account = other.get(Account, 2)
            account.balance -= 1

    assert deliver(read_elsewhere) == (100, 0)
