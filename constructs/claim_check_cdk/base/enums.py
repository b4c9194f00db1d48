"""Lets an app pass an enum member wherever a construct takes a string."""

from enum import Enum
from typing import Any


def without_enum(value: object) -> Any:
    """Replace an enum member with its value, because f-strings spell a ``(str, Enum)`` member as ``Class.NAME``."""
    return value.value if isinstance(value, Enum) else value
