"""Finds and checks the code and dependencies that the user adds to a function's asset."""

import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from claim_check.settings import ConsumerSettings, IngestSettings
from claim_check.spec.function_names import module_and_function, names_a_function
from claim_check_cdk.base.templates import parse_json
from claim_check_cdk.base.validation import Mistakes
from claim_check_cdk.packaging.bundling import RUNTIME_PACKAGE, has_function
from claim_check_cdk.packaging.code_folders import how_to_find, importable_names, is_root, named
from claim_check_cdk.packaging.lambda_runtime import BOTO3
from claim_check_cdk.packaging.requirements import requirements_of


@dataclass(frozen=True, slots=True)
class HandlerCode:
    """A function's entry point, and the files that it needs.

    Attributes:
        folder: ``handler_package`` as the user wrote it.
        has_own_modules: Whether the function loads any of the user's modules. One that doesn't only shares the asset.
        root: That folder, if its contents go in the root of the asset.
        packages: That folder, if it's copied as a Python package instead.
    """

    handler: str
    folder: Path | None
    requirements: Path | None
    has_own_modules: bool
    root: Path | None = None
    packages: tuple[Path, ...] = ()

    @classmethod
    def find(cls, handler: str, folder: Path | None, lock: Path | None, environment: Mapping[str, str]) -> HandlerCode:
        """Decide where the folder goes in the asset, and which file lists its dependencies."""
        modules = modules_loaded(handler, environment)
        if folder is None:
            return cls(handler, folder, lock, bool(modules))
        source = named(folder)
        # With no handler to go by, a folder that would be invalid as the root is a namespace package.
        is_namespace = not modules and source.name.isidentifier() and _shadowing_names(source, as_root=True)
        if is_root(source, modules) and not is_namespace:
            return cls(handler, folder, lock or requirements_of(source), bool(modules), root=source)
        return cls(handler, folder, lock, bool(modules), packages=(source,))

    @property
    def has_only_library(self) -> bool:
        return self.folder is None and self.requirements is None

    def check(self, mistakes: Mistakes) -> None:
        """Record a mistake for anything that is missing, or that would shadow another module."""
        lock = self.requirements
        if not has_function(*module_and_function(self.handler), self.folder, lock):
            limit = "the function's asset has no such module or function"
            mistakes.add("handler", repr(self.handler), limit, how_to_find(self.handler, self.folder))
        if self.folder is not None:
            _check_folder(mistakes, self.folder, as_root=self.root is not None)
        if lock is not None and not lock.is_file():
            mistakes.add("requirements_lock", lock, "must be a file", "correct the path")


def _check_folder(mistakes: Mistakes, folder: Path, *, as_root: bool) -> None:
    if not folder.is_dir():
        mistakes.add(
            "handler_package", folder, f"is not a folder (the current directory is {Path.cwd()})", "correct the path"
        )
        return
    for name in _shadowing_names(folder, as_root=as_root):
        mistakes.add(
            "handler_package",
            folder / name if as_root else folder,
            "has the same name as a Python or boto3 module, and would shadow it",
            "rename it",
        )


def _shadowing_names(folder: Path, *, as_root: bool) -> list[str]:
    has_own_boto3 = as_root and any(folder.glob("*.dist-info"))
    reserved = sys.stdlib_module_names if has_own_boto3 else sys.stdlib_module_names | BOTO3
    return sorted(reserved & (importable_names(folder) if as_root else {named(folder).name}))


def modules_loaded(entry_point: str, variables: Mapping[str, object]) -> list[str]:
    """Return the user's modules that a function loads by name, given its entry point and environment variables."""
    foreign = parse_json(variables.get(ConsumerSettings.variable("foreign")))
    references = {
        f"{RUNTIME_PACKAGE}.handlers.consumer": [
            variables.get(ConsumerSettings.variable("handler")),
            foreign.get("decode") if isinstance(foreign, dict) else None,
        ],
        f"{RUNTIME_PACKAGE}.handlers.ingester": [
            variables.get(IngestSettings.variable(field)) for field in ("apply_put", "apply_delete")
        ],
    }.get(entry_point, [entry_point])
    modules = [module_and_function(name)[0] for name in references if isinstance(name, str) and names_a_function(name)]
    return [module for module in modules if module.partition(".")[0] != RUNTIME_PACKAGE]
