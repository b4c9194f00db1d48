"""Looks inside the generators that ``Executor.map`` and ``as_completed`` return, without using up their results."""

import inspect
from types import GeneratorType
from typing import Any, TypeGuard


def iterates_futures(value: object) -> TypeGuard[GeneratorType[Any, Any, Any]]:
    """Recognize such a generator, unless it has been read to its end."""
    frame = value.gi_frame if isinstance(value, GeneratorType) else None
    return frame is not None and frame.f_globals.get("__package__") == "concurrent.futures"


def variables_of(generator: GeneratorType[Any, Any, Any]) -> dict[str, Any]:
    """Return the generator's local variables. Its futures are somewhere among them."""
    return inspect.getgeneratorlocals(generator)


def inputs_of_full_buffer(variables: dict[str, Any]) -> list[zip[Any]]:
    """Find a ``pool.map``'s inputs. If its buffer has room, they have ended, and their file may be closed by now."""
    is_full = "buffersize" in variables and variables["buffersize"] == len(variables.get("fs", ()))
    return [inputs for inputs in variables.values() if is_full and type(inputs) is zip]
