"""Resolves deprecated names, and creates stand-ins for modules that no longer have a file."""

from __future__ import annotations

import pkgutil
from collections.abc import Mapping
from importlib import import_module
from importlib.abc import Loader
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Final

from claim_check._compat.names import ENTRY_POINTS, MOVED_MODULES, OF_0_1, OF_0_2, SPLIT_MODULES, Target
from claim_check._compat.warning import deprecated
from claim_check._former import former_module, load, moved_module, refusals

_NAMES: Final[Mapping[str, Mapping[str, Target]]] = {**OF_0_1, **OF_0_2}


def _short(module: str) -> str:
    return module.partition(".")[2]


def attribute(module: str, name: str) -> object:
    """Return the object that a module's deprecated name refers to, and warn unless it has only moved."""
    if module == "claim_check" and name in MOVED_MODULES:
        return import_module(f"{module}.{name}")
    if moved := SPLIT_MODULES.get(_short(module), {}).get(name):
        return pkgutil.resolve_name(f"claim_check.{moved.path}")
    target = _NAMES.get(_short(module), {}).get(name)
    if target is None and _short(module) == "contract" and not name.startswith("_"):
        raise ImportError(  # an import statement would hide an AttributeError's message
            f"{module}.{name} was removed after version 0.1. Fix: see claim_check.limits and claim_check.settings; "
            "if a copy of a construct imports it, copy the construct again from this version."
        )
    if target is None:
        raise AttributeError(f"module {module!r} has no attribute {name!r}")
    path = f"claim_check.{target.path}"
    deprecated(f"{module}.{name}", target.advice or path.replace(":", "."))
    if _short(module) in OF_0_1:
        refusals.use_former_classes()
    return pkgutil.resolve_name(path)


def names_before_split(module: str) -> list[str]:
    """Return the names that ``import *`` takes from a module that was split."""
    remaining = [name for name in vars(import_module(module)) if not name.startswith("_")]
    return sorted({*remaining, *SPLIT_MODULES[_short(module)]})


def spec_of(module: str) -> ModuleSpec | None:
    """Return the import spec for a deprecated module, or None if no release had that module."""
    short = _short(module)
    if short in ENTRY_POINTS:
        return ModuleSpec(module, _EntryPointLoader())
    if short in MOVED_MODULES:
        return moved_module(module, f"claim_check.{MOVED_MODULES[short]}")
    if short not in _NAMES:
        return None
    is_package = any(name.startswith(f"{short}.") for name in _NAMES)
    return former_module(module, _NAMES[short], attribute, is_package=is_package)


class _EntryPointLoader(Loader):
    def create_module(self, spec: ModuleSpec) -> ModuleType:
        entry_point: ModuleType = load("entry_points").EntryPoint(spec.name, ENTRY_POINTS[_short(spec.name)])
        return entry_point

    def exec_module(self, module: ModuleType) -> None:
        """Do nothing, because `create_module` returns a complete module."""
