"""Dispatches each message to the handler for its event type."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, TypeVar

from claim_check.errors import InvalidSetting
from claim_check.handler.calling import blocking, check_claim, route_of
from claim_check.handler.signatures import HANDLE
from claim_check.messages.event import id_text
from claim_check.spec.object_keys import is_name
from claim_check.telemetry.own_code import ROUTES

if TYPE_CHECKING:
    from enum import Enum

    from claim_check.handler.message import Message

_NAME: Final = "1 to 128 letters, digits and . _ -"

_Handler = TypeVar("_Handler", bound=Callable[..., Any])


class Router:
    """A handler that dispatches each message to the function registered for its event type.

    ::

        router = Router()  # the pipeline's handler: "orders.handler:router"


        @router.on("OrderPlaced")
        def place_order(message, tx): ...

    An event with no registered function is dead-lettered as `UnsupportedVersion` without downloading its payload.
    """

    def __init__(self) -> None:
        self._routes: dict[str, Callable[..., Any]] = {}
        setattr(self, ROUTES, self._routes)

    def on(self, *event_types: str | Enum) -> Callable[[_Handler], _Handler]:
        """Register the decorated function as the handler for one or more event types.

        Args:
            event_types: The event types that the function handles, such as ``"OrderPlaced"``. An `Enum` member stands
                for its value, as it does in `Event`.

        Returns:
            A decorator that returns your function unchanged, so you can still test it on its own.

        Raises:
            InvalidSetting: An event type is invalid or already has a handler, the function is a generator, or it
                takes neither ``(message, tx)`` nor ``(message)``.
        """
        names: list[Any] = [id_text(event_type) for event_type in event_types]
        if not names or not all(isinstance(name, str) and is_name(name) for name in names):
            raise InvalidSetting(f'router.on: needs event types of {_NAME}. Fix: write @router.on("OrderPlaced")')

        def add(handler: _Handler) -> _Handler:
            blocking(handler, HANDLE)  # rejects an unusable handler now, rather than at the first message
            for name in dict.fromkeys(names):
                if name in self._routes:
                    raise InvalidSetting(
                        f"router.on: {name} already has a handler. Fix: register one handler that calls both"
                    )
                self._routes[name] = handler
            return handler

        return add

    def __call__(self, message: Message, tx: Any) -> object:
        """Call the handler registered for the message's event type."""
        handler = blocking(route_of(self._routes, message.event_type), HANDLE, in_iterators=False)
        check_claim(handler, message)
        return handler(message, tx)
