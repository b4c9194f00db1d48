"""Prepares Powertools, Django, and SQLAlchemy for one message.

The code for an ORM is loaded only once the application has imported that ORM.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager

from claim_check.handler.orms.outside_writes import watching_handler
from claim_check.private_apis.import_hooks import when_imported
from claim_check.private_apis.log_keys import own_log_keys
lazy from claim_check.handler.orms import django_connections, sqlalchemy_engines


@contextmanager
def adapting_libraries(effect_token: str | None = None) -> Iterator[None]:
    """Enclose a message's calls of its handler. With ``effect_token``, reject ORM writes outside the transaction."""
    with own_log_keys():
        when_imported("sqlalchemy", _listen_to_sqlalchemy)
        when_imported("django.db.backends.signals", _listen_to_django)
        earlier_blocks = _prepare_django()
        try:
            with watching_handler(effect_token, earlier_blocks):
                yield
        finally:
            close_django_connections(only_pooled=True)  # a pool may have fewer connections than there are threads


def _listen_to_sqlalchemy() -> None:
    if "sqlalchemy.engine" in sys.modules:  # a test's mock of the package has no submodules
        sqlalchemy_engines.listen()


def _listen_to_django() -> None:
    django_connections.listen()


def _prepare_django() -> set[object]:
    if "django.db" not in sys.modules:
        return set()
    return django_connections.begin_message()


def close_django_connections(*, only_pooled: bool = False) -> None:
    """Close this thread's Django connections, or return them to their pool."""
    if "django.db" in sys.modules:
        django_connections.close_connections(only_pooled=only_pooled)
