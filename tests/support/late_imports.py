"""Handlers that import their ORM only when they're called.

The script takes a handler's name, a database, and any modules to import first. It fails if the message completes.
"""

import sys

import psycopg

from claim_check.testing import run


def forget_a_flush(_message, tx):
    import sqlalchemy as sa
    from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

    class Base(DeclarativeBase):
        pass

    class Order(Base):
        __tablename__ = "orders"
        id: Mapped[str] = mapped_column(primary_key=True)

    Session(sa.create_engine("postgresql+psycopg://", creator=tx.join)).add(Order(id="late"))


def write_with_an_own_engine(_message, _tx):
    import sqlalchemy as sa

    with sa.create_engine("postgresql+psycopg://", creator=lambda: psycopg.connect(URL)).begin() as connection:
        connection.execute(sa.text("INSERT INTO orders VALUES ('late')"))


def write_with_django(_message, _tx):
    from django.conf import settings
    from django.db import connection

    if not settings.configured:
        options = psycopg.conninfo.conninfo_to_dict(URL)
        database = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "OPTIONS": options}
        settings.configure(DATABASES={"default": database})
    connection.cursor().execute("INSERT INTO orders VALUES ('late')")


if __name__ == "__main__":
    HANDLER, URL, *early = sys.argv[1:]
    for module in early:
        __import__(module)
    assert run(globals()[HANDLER], database=URL, max_attempts=1).dead_letters
