"""A handler that writes with a session of SQLAlchemy."""

import sqlalchemy as sa
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from claim_check import Message
from claim_check.sql import Transaction


class Base(DeclarativeBase): ...


class Upload(Base):
    __tablename__ = "upload"
    id: Mapped[str] = mapped_column(primary_key=True)
    bytes: Mapped[int]


def handle(message: Message, tx: Transaction) -> None:
    upload = Upload(id=message.message_id, bytes=len(message.read()))
    engine = sa.create_engine("postgresql+psycopg://", creator=tx.join)
    with Session(engine) as session:
        session.add(upload)
        session.commit()  # sends the statements; the consumer commits
