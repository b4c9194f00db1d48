"""Refuses the ``function_options`` that a construct sets itself, and names the argument to pass instead.

That argument belongs to the construct that the app created, such as a pipeline, and not to the function inside it.
"""

from collections.abc import Mapping
from typing import Any, Final

from constructs import Construct

from claim_check_cdk.base.arguments import annotations_of
from claim_check_cdk.base.familiar_arguments import OTHER_NAMES, OWN_OPTIONS
from claim_check_cdk.base.validation import Mistakes

_OWNER: Final = "_owner_of_function_options"
"""A class attribute, so that an app's subclass inherits the mark and gets the advice for the library's class."""

_WRAPPING: Final = (
    "To wrap the Lambda entry point, create the construct, and then set its function.node.default_child.handler to the "
    "wrapper's name"
)


def passes_on_function_options[Kind: type[Construct]](construct: Kind) -> Kind:
    """Mark one of the library's constructs that passes its ``function_options`` on to a `ClaimCheckFunction`."""
    setattr(construct, _OWNER, construct)
    return construct


def owner_of_options(function: Construct) -> type[Construct] | None:
    """Return the marked class of the nearest construct around a function, or None if the function stands alone."""
    owners = (getattr(scope, _OWNER, None) for scope in reversed(function.node.scopes))
    return next(filter(None, owners), None)


def reject_own_options(mistakes: Mistakes, construct: type[Construct], options: Mapping[str, Any]) -> None:
    """Record a mistake for each function option that can't be set, with a fix that works for ``construct``."""
    for name in sorted(options.keys() & OWN_OPTIONS):
        if fix := _alternative_to(name, construct):
            mistakes.add("function_options", repr(name), "is set by the construct", fix)
        else:
            mistakes.add("function_options", repr(name), f"is fixed in {construct.__name__}", "leave it out")


def _alternative_to(option: str, construct: type[Construct]) -> str | None:
    if option == "role":
        fix = "grant permissions to the construct's own role"
        if hasattr(construct, "add_consumer"):
            fix += ", or create the function yourself and pass it to add_consumer()"
        return fix
    if option == "dead_letter_queue" and hasattr(construct, _OWNER):
        return None  # a pipeline's argument of that name belongs to its queue, not to its function
    arguments = annotations_of(construct.__init__)
    if option == "handler" and "handler" in arguments:
        return f"pass your handler as the construct's own handler argument. {_WRAPPING}"
    if option == "handler" and "apply_put" in arguments:
        return f"pass your handlers as apply_put and apply_delete. {_WRAPPING}"
    argument = OTHER_NAMES.get(option, option)
    return f"pass {argument}" if argument in arguments else None
