"""Dispatches each message to the handler for its event type."""

from collections.abc import Callable, Sequence
from enum import Enum
from typing import Any, Final, get_origin

from claim_check.errors import InvalidSetting
from claim_check.handler.before_download import HAS_MIDDLEWARE, route_of
from claim_check.handler.calling import blocking
from claim_check.handler.expecting import check_claim
from claim_check.handler.message import Message
from claim_check.handler.middleware import Middleware, checked, inside
from claim_check.handler.parameters import PayloadFit
from claim_check.handler.signatures import FITTED, HANDLE
from claim_check.messages.event import id_text
from claim_check.serialization.models import Model, event_type_of
from claim_check.spec.object_keys import is_name
from claim_check.telemetry.own_code import ROUTES

_NAME: Final = "1 to 128 letters, digits and . _ -"
_SHARED_NAME: Final = (
    "router.on: an event type leaves out type arguments and enclosing classes, so this route would get every class "
    "named {name}. Fix: if several classes share that name, send each with its own event_type=, and register that "
    'string. Otherwise, write @router.on("{name}")'
)
_AS_OTHER_CLASS: Final = (
    "router.on: {kind} would reach the handler as a plain {other}, without its own class and fields. Fix: annotate "
    "the parameter with a union of all the registered classes. If one model fits every event and is all that you need, "
    'annotate it with only that, and register the event types as strings, such as "{kind}"'
)


class Router:
    """A handler that dispatches each message to the function registered for its event type.

    ::

        router = Router()  # the pipeline's handler: "orders.handler:router"


        @router.on(OrderPlaced)
        def place_order(order: OrderPlaced, tx: Transaction) -> None: ...

    An event with no registered function is dead-lettered as `UnsupportedVersion` without downloading its payload.
    """

    def __init__(self, *, middleware: Sequence[Middleware] = ()) -> None:
        """Create a router without routes.

        Args:
            middleware: Functions that take the `Message` and return a context manager, as those with
                ``@contextmanager`` do. They enclose the parsing of the payload and each call of a handler, async or
                not, and the first is outermost. They don't see duplicates or the commit. They can replace a handler's
                error, but one that they suppress is raised again.

        Raises:
            InvalidSetting: An item of ``middleware`` is async, or is a generator function without ``@contextmanager``.
        """
        self._middleware = checked(middleware)
        self._routes: dict[str, Callable[..., Any]] = {}
        self._calls: dict[str, Callable[[Message, Any], object]] = {}
        self._models: dict[str, type] = {}
        setattr(self, ROUTES, self._routes)
        setattr(self, HAS_MIDDLEWARE, bool(self._middleware))

    def on[Handler: Callable[..., Any]](self, *event_types: str | Enum | type[Model]) -> Callable[[Handler], Handler]:
        """Register the decorated function as the handler for one or more event types.

        Args:
            event_types: The event types that the function handles, such as ``"OrderPlaced"``. A dataclass or a pydantic
                model stands for its name, and an `Enum` member for its value. The function's annotation still decides
                how the payload is parsed.

        Returns:
            A decorator that returns your function unchanged, so you can still test it on its own.

        Raises:
            InvalidSetting: An event type is invalid or already has a handler, the function is a generator, or it
                needs something other than the message, the transaction, and a model of the payload. Also raised for a
                class that has type arguments or is nested in another, and for one that would arrive as its base class,
                or as another class of the route.
        """
        names: list[Any] = [_name_of(event_type) for event_type in event_types]
        if not names or not all(isinstance(name, str) and is_name(name) for name in names):
            raise InvalidSetting(
                f'router.on: needs models, or event types of {_NAME}. Fix: write @router.on("OrderPlaced")'
            )
        models = {name: kind for name, kind in zip(names, event_types, strict=True) if isinstance(kind, type)}

        def add(handler: Handler) -> Handler:
            earlier = [kind for name, kind in self._models.items() if self._routes[name] == handler]  # stacked routes
            call = inside(self._middleware, _call_of(handler, [*earlier, *models.values()]))
            for name in dict.fromkeys(names):
                if name in self._routes:
                    raise InvalidSetting(
                        f"router.on: {name} already has a handler. Fix: register one handler that calls both"
                    )
                self._routes[name] = handler
                self._calls[name] = call
            self._models |= models
            return handler

        return add

    def __call__(self, message: Message, tx: Any) -> object:
        """Call the handler registered for the message's event type."""
        return route_of(self._calls, message.event_type)(message, tx)


def _name_of(event_type: object) -> object:
    kind = get_origin(event_type) or event_type  # a generic dataclass is written `Page[int]`
    if not isinstance(kind, type):
        return id_text(event_type)
    name = event_type_of(kind)
    has_arguments = kind is not event_type or "[" in kind.__name__
    is_nested = "." in kind.__qualname__.rpartition("<locals>.")[2]
    if name and (has_arguments or is_nested):
        raise InvalidSetting(_SHARED_NAME.format(name=name))
    return name


def _call_of(handler: Callable[..., Any], models: list[type]) -> Callable[[Message, Any], object]:
    call = blocking(handler, HANDLE, is_outermost=False)
    if isinstance(fit := getattr(call, FITTED), PayloadFit):
        for kind in models:
            if others := fit.parser.union.classes_in_place_of(kind, models):
                names = " or ".join(sorted(other.__name__ for other in others))
                raise InvalidSetting(_AS_OTHER_CLASS.format(kind=kind.__name__, other=names))

    def check_and_call(message: Message, tx: object) -> object:
        check_claim(handler, message)  # inside the middleware, because a lookup may need what that sets up
        return call(message, tx)

    return check_and_call
