"""Compares the CPU time of SQLAlchemy and Django inside a handler with the same writes outside one.

Only the ORM's block is timed. With SQLAlchemy, the handler uses the guide's ``session_in(tx)``, and the other side uses
a session of an ordinary engine. With Django, both sides run the guide's block, which records a token. Each result is
the median of alternating rounds.
"""

from __future__ import annotations

import uuid
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import django
import sqlalchemy
from django.conf import settings
from django.db import connection, transaction
from psycopg.conninfo import conninfo_to_dict
from sqlalchemy.orm import Session

from benchmarks import child, large_tables, pairs
from benchmarks.far_services import far_services
from benchmarks.figures.postgres import consumer_of
from benchmarks.pipeline import handle, inline_record
from benchmarks.sales import example
from claim_check.spec.limits import KIB

if TYPE_CHECKING:
    from benchmarks.figure import Figure
    from benchmarks.stand import Stand

ROUNDS: Final = 15
SIZES: Final = {"one row": 1, "1,000 rows": 1000}


def measure(stand: Stand) -> Iterator[Figure]:
    """Time each ORM with one row and with many."""
    large_tables.new_database(stand.postgres.url, "orms").close()
    url = large_tables.url_of(stand.postgres.url, "orms")
    with far_services() as endpoint:
        environment = stand.bare_environment() | {"AWS_ENDPOINT_URL": endpoint}
        for function in ("with_sqlalchemy", "with_django"):
            yield from pairs.features(child.run(f"{__name__}:{function}", environment=environment, url=url))


def with_sqlalchemy(url: str) -> dict[str, list[float]]:
    """Return both sides' CPU seconds for each size."""
    guide = example("session.py", folder="postgres")
    engine = sqlalchemy.create_engine(url.replace("postgresql:", "postgresql+psycopg:"))
    guide["Payment"].__table__.create(engine)

    def save(rows: int, _token: str, tx: Any) -> None:
        with guide["session_in"](tx) if tx else Session(engine) as session:
            session.add_all(guide["Payment"](tenant="acme", id=str(uuid.uuid4()), cents=5) for _ in range(rows))
            if not tx:
                session.commit()

    return {f"SQLAlchemy, {label}": _compare(url, partial(save, rows)) for label, rows in SIZES.items()}


def with_django(url: str) -> dict[str, list[float]]:
    """Return both sides' CPU seconds for each size."""
    parts = {"NAME" if name == "dbname" else name.upper(): value for name, value in conninfo_to_dict(url).items()}
    settings.configure(DATABASES={"default": parts | {"ENGINE": "django.db.backends.postgresql"}})
    django.setup()
    guide = example("django_handler.py", folder="postgres")
    with connection.schema_editor() as editor:
        editor.create_model(guide["Handled"])
        editor.create_model(guide["Invoice"])

    def save(rows: int, token: str, _tx: object) -> None:
        with transaction.atomic():
            guide["Handled"].objects.get_or_create(token=token)
            guide["Invoice"].objects.bulk_create(guide["Invoice"](tenant="acme", cents=5) for _ in range(rows))

    return {f"Django, {label}": _compare(url, partial(save, rows)) for label, rows in SIZES.items()}


def _compare(url: str, save: Callable[[str, Any], None]) -> list[float]:
    """Time ``save`` in a handler, with its token and its transaction, and outside one, without a transaction."""
    seconds: list[float] = []
    consumer = consumer_of(
        url, lambda message, tx: seconds.append(pairs.timed(partial(save, message.effect_token, tx))())
    )

    def in_a_handler() -> float:
        handle(consumer, [inline_record(str(uuid.uuid4()), KIB)])
        return seconds.pop()

    return pairs.medians(in_a_handler, pairs.timed(lambda: save(str(uuid.uuid4()), None)), rounds=ROUNDS)
