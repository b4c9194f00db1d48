"""A table of numbers in PostgreSQL that loads write to, with psycopg or SQLAlchemy."""

import psycopg
import sqlalchemy
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column


class Base(DeclarativeBase):
    """The base class of the application's models."""


class Written(Base):
    __tablename__ = "written"
    number: Mapped[int] = mapped_column(primary_key=True)


def url_with_empty_table(database):
    """The URL of a database whose table is new."""
    database.execute(b"DROP TABLE IF EXISTS written")
    database.execute(b"CREATE TABLE written (number int)")
    with database.connection() as connection:
        return psycopg.conninfo.make_conninfo(connection.info.dsn, password=connection.info.password or None)


def written(database):
    return [number for (number,) in database.execute(b"SELECT number FROM written ORDER BY number")]


def insert(tx, number):
    tx.connection.execute("INSERT INTO written VALUES (%s)", [number])


def session_of(tx):
    return Session(sqlalchemy.create_engine("postgresql+psycopg://", creator=tx.join))
