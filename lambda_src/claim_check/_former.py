"""Hooks that keep the names, arguments, and environment variables of earlier releases working.

The hooks import the tables and shims in `claim_check._compat` only when a program first uses a deprecated feature.
Type checkers and the API reference don't see deprecated names. The constructs use the same hooks with their own tables.
"""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable, Iterable, Mapping
from contextvars import ContextVar
from functools import partial, wraps
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType
from typing import Any, Final, TypeVar, cast
from weakref import WeakSet

_Class = TypeVar("_Class", bound=type)
_Function = TypeVar("_Function", bound=Callable[..., Any])

_Lookup = Callable[[str, str], object]
"""A function that takes a module's name and a deprecated name in that module, and returns the object it refers to."""

_SHIMS: Final = "claim_check._compat"

COMPATIBILITY: Final = "CLAIM_CHECK_COMPATIBILITY"

in_former_entry_point: Final = ContextVar("in_former_entry_point", default=False)
"""Whether the Lambda function was invoked through a handler path that existed only in version 0.1."""


def load(name: str) -> Any:
    """Import a module from `claim_check._compat`."""
    return import_module(f"{_SHIMS}.{name}")


def selects_0_1() -> bool:
    """Return whether 0.1 compatibility mode is on. In that mode, 0.1 behavior overrides current behavior."""
    return in_former_entry_point.get() or os.environ.get(COMPATIBILITY, "").strip() == "0.1"


# --- Modules and their names ----------------------------------------------------------------------------------------


def _library_name(module: str, name: str) -> object:
    return load("modules").attribute(module, name)


def forward(module: str, attribute: _Lookup = _library_name, *, was_split: bool = False) -> None:
    """Make a module resolve its deprecated names. Call this after defining the module's own ``__getattr__``, if any.

    With ``was_split``, ``import *`` includes the names that have moved to other modules.
    """
    namespace = vars(sys.modules[module])
    own_lookup = namespace.get("__getattr__")

    def lookup(name: str) -> object:
        if was_split and name == "__all__":
            return load("modules").names_before_split(module)
        if own_lookup is not None:
            try:
                return own_lookup(name)
            except AttributeError as error:
                if error.name not in {None, name}:  # a bug in the lookup itself, not an unknown name
                    raise
        # `from package import module` tries the package's attributes first, so don't treat a submodule as a deprecated
        # name.
        if name.startswith("_") or PathFinder.find_spec(f"{module}.{name}", namespace.get("__path__", [])):
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        return attribute(module, name)

    namespace["__getattr__"] = lookup


class FormerModuleFinder:
    """An import finder for deprecated modules. It's last in `sys.meta_path`, so it sees only modules with no file."""

    def __init__(self, package: str, spec_of: Callable[[str], ModuleSpec | None]) -> None:
        self._prefix = f"{package}."
        self._spec_of = spec_of

    def find_spec(self, name: str, *_: object, **__: object) -> ModuleSpec | None:
        """Return the spec of a deprecated module in the package, or None for any other module."""
        return self._spec_of(name) if name.startswith(self._prefix) else None


def former_module(module: str, names: Iterable[str], attribute: _Lookup, *, is_package: bool = False) -> ModuleSpec:
    """Return the spec for a module that has no file and resolves each of its names on access."""
    return ModuleSpec(module, cast("Any", _NamesLoader(names, attribute)), is_package=is_package)


class _NamesLoader:
    """The loader for `former_module`. It doesn't subclass `importlib.abc.Loader`, which is slow to import."""

    def __init__(self, names: Iterable[str], attribute: _Lookup) -> None:
        self._names = names
        self._attribute = attribute

    def create_module(self, _: ModuleSpec) -> None:
        """Let Python create an ordinary module."""

    def exec_module(self, module: ModuleType) -> None:
        vars(module).update(__all__=list(self._names), __getattr__=partial(self._attribute, module.__name__))


def moved_module(module: str, new_name: str) -> ModuleSpec:
    """Return the spec for the old name of a module that has moved."""
    return ModuleSpec(module, cast("Any", _AliasLoader(new_name)))


class _AliasLoader:
    def __init__(self, new_name: str) -> None:
        self._new_name = new_name

    def create_module(self, _: ModuleSpec) -> None:
        """Let Python create a placeholder, which `exec_module` replaces."""

    def exec_module(self, module: ModuleType) -> None:
        """Put the moved module in `sys.modules` under its old name, so that the import statement returns it."""
        sys.modules[module.__name__] = import_module(self._new_name)


sys.meta_path.append(FormerModuleFinder("claim_check", lambda module: load("modules").spec_of(module)))


# --- Members and arguments ------------------------------------------------------------------------------------------

_CLASS_METHODS: Final = frozenset({("ForeignMessages", "from_environment")})


def _library_member(owner: str, name: str, instance: object) -> object:
    return load("members").read(owner, name, instance)


def former(*members: str, arguments: bool = False) -> Callable[[_Class], _Class]:
    """Add deprecated members to a class. With ``arguments``, its constructor also accepts deprecated arguments."""

    def decorate(kind: _Class) -> _Class:
        target: Any = kind
        for name in members:
            read = partial(_library_member, kind.__name__, name)
            setattr(kind, name, FormerMember(read, is_class_method=(kind.__name__, name) in _CLASS_METHODS))
        if arguments:
            target.__init__ = former_arguments(target.__init__, kind.__name__)
        return kind

    return decorate


def former_attributes(*names: str, advice: str) -> Callable[[_Class], _Class]:
    """Return a class decorator that adds ``advice`` to the `AttributeError` for the given attribute names.

    Use it for attributes that existed only on an earlier release's class of the same name. Subclasses can still define
    attributes with these names.
    """

    def missing(instance: object, name: str) -> object:
        fix = f". Fix: {advice}" if name in names else ""
        raise AttributeError(f"{type(instance).__name__!r} object has no attribute {name!r}{fix}")

    def decorate(kind: _Class) -> _Class:
        target: Any = kind
        target.__getattr__ = missing
        return kind

    return decorate


def former_arguments(function: _Function, key: str | None = None) -> _Function:
    """Wrap a method to accept its deprecated keyword arguments. The wrapper costs a call, so avoid it on hot paths."""
    code = function.__code__
    known = frozenset(code.co_varnames[: code.co_argcount + code.co_kwonlyargcount])

    @wraps(function)
    def call(*args: object, **kwargs: object) -> object:
        if known.issuperset(kwargs):
            return function(*args, **kwargs)
        return load("arguments").call(key or function.__qualname__, function, args, kwargs)

    return cast("_Function", call)


class FormerMember:
    """A descriptor for a deprecated attribute or method. It gets the member's value by calling ``read(instance)``.

    Accessing the member on the class doesn't warn or import anything, because mocks and `help` access every member. The
    descriptor has no ``__set__``, so a subclass can shadow it by assigning an attribute with the same name.
    """

    def __init__(self, read: Callable[[object], Any], *, is_class_method: bool = False) -> None:
        self._read = read
        self._is_class_method = is_class_method

    def __get__(self, instance: object, _: type | None = None) -> object:
        """Return the deprecated attribute or method of ``instance``.

        For access on the class, return a callable that acts like an unbound method. The callable looks up the
        deprecated method only when it's called.
        """
        if instance is None:
            return _UnboundMember(self._read, is_class_method=self._is_class_method)
        return self._read(instance)


class _UnboundMember:
    """A deprecated method that was accessed on its class rather than on an instance.

    `inspect` doesn't recognize this object as a routine, so the API reference omits the method.
    """

    def __init__(self, read: Callable[[object], Any], *, is_class_method: bool) -> None:
        self._read = read
        self._is_class_method = is_class_method

    def __call__(self, *args: object, **kwargs: object) -> object:
        if self._is_class_method:
            return self._read(None)(*args, **kwargs)
        instance, *rest = args
        return self._read(instance)(*rest, **kwargs)


# --- Variables ------------------------------------------------------------------------------------------------------

_FORMER_VARIABLES: Final = (
    "PIPELINE TRACING FOREIGN_TENANT FOREIGN_EVENT_TYPE OUTBOX OUTBOX_ATTEMPTS OUTBOX_DESTINATION_1 INGEST INGEST_PUT "
    "INGEST_DELETE INGEST_RECONCILE_RATE INGEST_RECONCILE_EVERY_SECONDS LEDGER_TABLE LEDGER_TTL_SECONDS LEDGER_PAD "
    "RECONCILER RECONCILER_PREFIX RECONCILER_DELETE RECONCILER_RATE RECONCILER_LOOKS RECONCILER_UNCONFIRMED_SECONDS "
    "FOREIGN_BUCKETS FOREIGN_CONTENT_TYPE FOREIGN_PLAIN_BODIES ALLOW_UNVERIFIED"
)
_NOW_JSON: Final = ("CLAIM_CHECK_EVENT_TYPES", "CLAIM_CHECK_RECONCILER_INBOXES", "CLAIM_CHECK_RECONCILER_OUTBOXES")


def current_variables(kind: type, variables: Mapping[str, str]) -> Mapping[str, str]:
    """Return the environment variables for a settings class, with deprecated ones converted to their current form."""
    names = (f"CLAIM_CHECK_{name}" for name in _FORMER_VARIABLES.split())
    has_former_name = any(name in variables for name in (COMPATIBILITY, *names))
    has_former_value = any(not variables.get(name, "{").lstrip().startswith("{") for name in _NOW_JSON)
    if has_former_name or has_former_value:
        variables = load("variables").for_settings(kind, variables)
    return variables


# --- Errors ---------------------------------------------------------------------------------------------------------


class Refusals:
    """Converts `InvalidEvent` errors to the subclasses that release 0.1 raised, if the program uses the 0.1 API.

    Other programs see only the current classes. The first sign of the 0.1 API may be a clause such as ``except
    claim_check.InvalidText``, which Python evaluates only after the error has been raised. So this object tracks
    existing errors. When the program looks up a 0.1 error name, the object reassigns each error's ``__class__``, and
    the clause can then match.
    """

    def __init__(self) -> None:
        self.specific = False
        self._general: WeakSet[Exception] = WeakSet()
        self._lock = threading.RLock()

    def renew_lock(self) -> None:
        """Replace the lock after a fork, because the thread that held it doesn't exist in the child."""
        self._lock = threading.RLock()

    def add(self, error: Exception) -> None:
        """Convert a new `InvalidEvent` to the subclass that release 0.1 raised, if the program uses the 0.1 API.

        Otherwise, remember the error. A later ``except`` clause may name a 0.1 class, and `use_former_classes` then
        reassigns the error's ``__class__`` so that the clause can match.
        """
        with self._lock:
            if not (self.specific or selects_0_1()):
                self._general.add(error)
                return
        load("errors").specify(error)

    def use_former_classes(self) -> None:
        """Switch all existing and future errors to their 0.1 classes, because the program uses that version's API."""
        with self._lock:
            self.specific = True
            errors = list(self._general)
            self._general.clear()
        for error in errors:
            load("errors").specify(error)


refusals: Final = Refusals()

if hasattr(os, "register_at_fork"):  # this module can't import the library, so it can't use `PerProcess`
    os.register_at_fork(after_in_child=refusals.renew_lock)


def error_name(error: Exception) -> str:
    """Return the name of an error's class, to report to clients.

    Outside 0.1 compatibility mode, an error of a 0.1 class is reported under the name of its current base class.
    """
    if selects_0_1():
        return type(error).__name__
    return next(kind.__name__ for kind in type(error).__mro__ if kind.__module__ != f"{_SHIMS}.errors")
