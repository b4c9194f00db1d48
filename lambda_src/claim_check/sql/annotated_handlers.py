"""Loads psycopg with a handler that takes PostgreSQL's `Transaction`, so that a missing ``store`` shows at once."""

import inspect
from annotationlib import Format
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import Any, get_type_hints

from claim_check.errors import InvalidSetting
from claim_check.sql.transaction import Transaction
from claim_check.telemetry.own_code import ROUTES


def load_driver_for(handler: Callable[..., Any], event_types: Collection[str]) -> None:
    """Import psycopg if the handler of one of these event types, or by default of any, takes `Transaction`.

    Raises:
        InvalidSetting: It does, and psycopg is missing.
    """
    if _takes_transaction(handler, event_types):
        try:
            import claim_check.sql.driver  # noqa: F401, PLC0415 - needs psycopg
        except ImportError as error:
            raise InvalidSetting(f"a handler takes claim_check.sql.Transaction, and {error}") from error


def _takes_transaction(handler: Callable[..., Any], event_types: Collection[str]) -> bool:
    if routes := getattr(handler, ROUTES, None):
        accepted = [route for name, route in routes.items() if name in event_types or not event_types]
        return any(_takes_transaction(route, event_types) for route in accepted)
    with suppress(Exception):  # an annotation can be any expression
        return Transaction in get_type_hints(inspect.unwrap(handler), format=Format.FORWARDREF).values()
    return False
