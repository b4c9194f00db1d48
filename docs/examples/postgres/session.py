"""A handler that writes with an SQLAlchemy session."""

from collections.abc import Iterator
from contextlib import contextmanager

import sqlalchemy as sa
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, SessionTransaction, mapped_column

from claim_check import Message
from claim_check.sql import Transaction


class Base(DeclarativeBase): ...


class Upload(Base):
    __tablename__ = "upload"
    tenant: Mapped[str] = mapped_column(primary_key=True)
    id: Mapped[str] = mapped_column(primary_key=True)
    bytes: Mapped[int]


@contextmanager
def session_in(tx: Transaction) -> Iterator[Session]:
    """A session whose writes are sent when the block ends. The consumer commits them."""
    with Session(sa.create_engine("postgresql+psycopg://", creator=tx.join)) as session:
        sa.event.listen(session, "after_transaction_create", send_savepoint)
        yield session
        session.commit()


def send_savepoint(session: Session, transaction: SessionTransaction) -> None:
    """Start savepoints immediately, so they also cover tx.connection and the outbox."""
    if transaction.nested:
        session.connection()


def handle(message: Message, tx: Transaction) -> None:
    with session_in(tx) as session:
        session.add(Upload(tenant=message.tenant_id, id=message.message_id, bytes=len(message.read())))
