"""Tells the application's own code from this library, Python's standard library, and dependencies.

A function's bundle has its dependencies in the same folder as its handler, so a file's location isn't enough. The
``.dist-info`` folders say which files were installed.
"""

import os
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from types import FrameType
from typing import Any, Final, NamedTuple

LIBRARY: Final = "claim_check"

ROUTES: Final = "__claim_check_routes__"
"""The attribute in which a `Router` keeps its handlers by event type. Decorators that use `wraps` preserve it."""

_FOLDERS_OF_PACKAGES: Final = frozenset({"site-packages", "dist-packages"})

_FILE_LISTS: Final = ("RECORD", "FILES")
"""The files in a ``.dist-info`` folder that can list what was installed. ``RECORD`` differs between machines."""


class Module(NamedTuple):
    """A module's top-level ``package``, the folder that it was imported from, and its path in that folder."""

    package: str
    root: Path
    path: str


def module_of(namespace: dict[str, object]) -> Module | None:
    """Return the module that has these global variables, or None if it wasn't loaded from a file."""
    name = namespace.get("__name__")
    location = namespace.get("__file__")
    if not isinstance(name, str) or not isinstance(location, str):
        return None
    return _module_at(name, location)


@lru_cache(1024)  # every frame of every failure needs this, and parsing paths is slow
def _module_at(name: str, location: str) -> Module:
    file = Path(location)
    depth = name.count(".") + (file.stem == "__init__")
    root = file.parents[depth] if depth < len(file.parents) else file.parent
    return Module(name.partition(".")[0], root, file.relative_to(root).as_posix())


def is_generated(frame: FrameType) -> bool:
    """Whether a frame runs code that has no source file of its own, such as a template or a dataclass's __init__."""
    return _is_generated(frame.f_code.co_filename, module_of(frame.f_globals))


@lru_cache(1024)
def _is_generated(filename: str, module: Module | None) -> bool:
    file = Path(filename)
    is_of_module = module is not None and file.suffix == ".py" and file.stem == Path(module.path).stem
    return not is_of_module and file.suffix != ".pyx"


class OwnCode:
    """The code of the application that some handlers belong to."""

    def __init__(self, handlers: Iterable[Callable[..., object]]) -> None:
        names = {str(function.__module__) for handler in handlers for function in _functions_of(handler)}
        modules = (module_of(getattr(sys.modules.get(name), "__dict__", {})) for name in names)
        self._handler_modules = list(filter(None, modules))

    def has(self, frame: FrameType) -> bool:
        """Whether a frame runs a file that wasn't installed, or that was installed together with a handler."""
        module = module_of(frame.f_globals)
        if module is None or is_generated(frame):
            return False
        if module.package == LIBRARY or module.package in sys.stdlib_module_names:
            return False
        if distribution := _distribution_of(module):
            return distribution in map(_distribution_of, self._handler_modules)
        if module.root.name in _FOLDERS_OF_PACKAGES or str(module.root) == os.environ.get("LAMBDA_RUNTIME_DIR"):
            return any(module.package == handler.package for handler in self._handler_modules)
        return True


@lru_cache(1024)
def _distribution_of(module: Module) -> Path | None:
    """Return the ``.dist-info`` folder of the distribution that installed a module, if there is one."""
    with suppress(OSError):
        return next((info for info in sorted(module.root.glob("*.dist-info")) if _has_installed(info, module)), None)
    return None


def _has_installed(info: Path, module: Module) -> bool:
    for name in _FILE_LISTS:
        if (lines := _lines_of(info / name)) is not None:
            return any(line.partition(",")[0] == module.path for line in lines)
    return module.package in (_lines_of(info / "top_level.txt") or [info.name.partition("-")[0].lower()])


def _lines_of(file: Path) -> list[str] | None:
    try:
        return file.read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        return None


def _functions_of(handler: Callable[..., Any]) -> list[Callable[..., Any]]:
    """Return all the functions that a router dispatches to, or just the handler itself if it isn't a router."""
    routes = getattr(handler, ROUTES, None)
    if routes is None:
        return [handler]
    return [function for route in routes.values() for function in _functions_of(route)]
