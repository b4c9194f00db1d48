"""Commit an order in SQLAlchemy together with its message."""

from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import Session

from claim_check import Event
from claim_check.outbox import Outbox


def place(outbox: Outbox, session: Session, order: object, event: Event) -> None:
    # Take the event's message_id from the request, so that a repeat raises AlreadyStaged.
    outbox.stage(event, session)
    session.add(order)
    session.commit()


async def place_async(outbox: Outbox, session: AsyncSession, order: object, event: Event) -> None:
    await outbox.stage_async(event, session)
    session.add(order)
    await session.commit()
