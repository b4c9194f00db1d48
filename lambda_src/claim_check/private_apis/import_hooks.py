"""Notices when the application imports a library, which a handler may do in the middle of its first message."""

import sys
from collections.abc import Callable, Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, Final, cast

_waiting: Final[dict[str, Callable[[], None]]] = {}


def when_imported(name: str, action: Callable[[], None]) -> None:
    """Call ``action`` now if a module has been imported, or else at the end of its import. It must be repeatable."""
    if sys.modules.get(name) is not None:
        import_module(name)  # waits if another thread is still importing it
        action()
    elif name not in _waiting:
        if _FINDER not in sys.meta_path:
            sys.meta_path.insert(0, _FINDER)
        _waiting[name] = action


class _Finder:
    """Has the next finders find a module that an action is waiting for, and wraps its loader."""

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if name not in _waiting:
            return None
        later = [finder for finder in sys.meta_path[sys.meta_path.index(self) :] if finder is not self]
        specs = (finder.find_spec(name, path, target) for finder in later if hasattr(finder, "find_spec"))
        spec: ModuleSpec | None = next(filter(None, specs), None)
        if spec is not None and hasattr(spec.loader, "exec_module"):
            spec.loader = cast("Any", _Loader(spec.loader, _waiting[name]))
        return spec


class _Loader:
    def __init__(self, loader: Any, action: Callable[[], None]) -> None:
        self._loader = loader
        self._action = action

    def __getattr__(self, name: str) -> object:
        return getattr(self._loader, name)

    def exec_module(self, module: Any) -> None:
        module.__loader__ = module.__spec__.loader = self._loader
        self._loader.exec_module(module)
        self._action()


_FINDER: Final = _Finder()
