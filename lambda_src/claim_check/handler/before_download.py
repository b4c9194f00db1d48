"""Rejects a message before its payload is downloaded, if it has no route or doesn't have the expected claim."""

from collections.abc import Callable, Mapping
from typing import Any, Final

from claim_check.errors import UnsupportedVersion
from claim_check.handler.expecting import begin_comparisons, check_claim, inside_decorator
from claim_check.messages.envelope import Envelope
from claim_check.telemetry.own_code import ROUTES

HAS_MIDDLEWARE: Final = "__claim_check_has_middleware__"
"""The attribute that says whether a `Router` runs the application's code before a route, as a decorator does."""


def route_of(routes: Mapping[str, Callable[..., Any]], event_type: str) -> Callable[..., Any]:
    """Return the handler for an event type.

    Raises:
        UnsupportedVersion: No handler is registered for the event type.
    """
    if event_type not in routes:
        raise UnsupportedVersion(
            f"eventType: {event_type} has no route; the router has {', '.join(sorted(routes)) or 'none'}. "
            f'Fix: add @router.on("{event_type}")'
        )
    return routes[event_type]


def check_before_download(handler: object, envelope: Envelope) -> None:
    """Run the checks on a message that don't need its payload, and make it the current message for `check_claim`.

    Raises:
        UnsupportedVersion: ``handler`` is a router, and has no route for the message's event type.
        ClaimMismatch: The message's claim differs from the claim in the application's own records. This is checked only
            if the handler has the `expecting` decorator, which supplies a function to look up that record.
    """
    begin_comparisons(envelope)
    check_claim(handler)
    is_early = False
    while (routes := getattr(handler, ROUTES, None)) is not None:
        is_early |= inside_decorator(handler) is not None or getattr(handler, HAS_MIDDLEWARE, False)
        handler = route_of(routes, envelope.event_type)
        check_claim(handler, is_early=is_early)
