"""Checks at synthesis that a function's asset has every module that its handlers import."""

import shlex
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from claim_check_cdk.base.findings import Severity
from claim_check_cdk.base.templates import Resource
from claim_check_cdk.functions.handler_code import modules_loaded
from claim_check_cdk.packaging.bundling import RUNTIME_PACKAGE, Bundle
from claim_check_cdk.packaging.code_folders import child_with, importable_names, parent_with, portable_path, source_of
from claim_check_cdk.packaging.import_scan import ImportScan, MissingImport
from claim_check_cdk.packaging.lambda_runtime import minor_of, removed_in
from claim_check_cdk.packaging.wheels import versions_in
from claim_check_cdk.rules.findings import Finding

_RULE: Final = "missing-import"
_DISTRIBUTIONS: Final = {
    "PIL": "pillow",
    "aws_xray_sdk": "aws-xray-sdk",
    "bs4": "beautifulsoup4",
    "cv2": "opencv-python-headless",
    "psycopg": "psycopg[binary]",
    "psycopg2": "psycopg2-binary",
    "pydantic": "pydantic",
    "sklearn": "scikit-learn",
    "yaml": "pyyaml",
}
"""The PyPI package to suggest for a missing module: common ones with a different name, and Powertools' extras."""

_PATH_VARIABLES: Final = ("PYTHONPATH", "AWS_LAMBDA_EXEC_WRAPPER")


def check_imports(
    function: Resource, entry_point: str, asset: Bundle, requirements: Path | None, *, has_other_code: bool
) -> Iterator[Finding]:
    """Check the handlers' imports. A missing module is only noted if something else, such as a layer, could have it."""
    variables = function.properties.get("Environment", {})
    variables = variables.get("Variables") if isinstance(variables, dict) else None
    minor = minor_of(str(function.properties.get("Runtime")))
    if not isinstance(variables, dict | None) or minor is None:
        return
    modules = modules_loaded(entry_point, variables or {})
    folders = {Path(folder): place for folder, place in asset.sources.items() if place != RUNTIME_PACKAGE}
    scan = ImportScan(asset.path, own=_own_names(modules, folders))
    missing = [absent for module in modules for absent in scan.missing(module)]

    other_sources = {
        "the code that replaced the asset provides it": has_other_code,
        "one of its layers provides it": function.properties.get("Layers"),
        "its file system provides it": function.properties.get("FileSystemConfigs"),
        "its environment adds it": any(name in (variables or {}) for name in _PATH_VARIABLES),
        "its code adds it to the import path": scan.changes_imports,
        "an override replaced its handler": function.properties.get("Handler") != entry_point,
        "its Python version includes it": minor > sys.version_info.minor,
    }
    doubt = next((reason for reason, applies in other_sources.items() if applies), None)
    unless = "" if doubt is None else f" unless {doubt}"
    severity = Severity.ERROR if doubt is None else Severity.INFO
    limit = f"the function's asset has no such module, so every invocation would fail{unless}"
    for absent in missing:
        value = f"{absent.place or 'The function'} needs the module {absent.module}"
        fix = _fix_for(absent, modules, folders, requirements)
        yield Finding(_RULE, function, value, limit, fix, severity=severity)
    for error in scan.syntax_errors:
        yield _syntax_error(function, error, minor=minor, may_be_unused=doubt is not None)
    if _lacks_libpq(asset.path):
        limit = f"neither Lambda nor the function's asset has it, so importing psycopg would fail{unless}"
        fix = "depend on psycopg[binary], which includes libpq"
        yield Finding(_RULE, function, "psycopg needs the library libpq", limit, fix, severity=severity)


def _own_names(modules: list[str], folders: Mapping[Path, str]) -> set[str]:
    own = {module.partition(".")[0] for module in modules}
    for folder, place in folders.items():
        own |= {place} if place else {entry.name.removesuffix(".py") for entry in folder.iterdir()}
    return own


def _lacks_libpq(asset: Path) -> bool:
    packages = versions_in(asset)
    return "psycopg" in packages and "psycopg-binary" not in packages and not any(asset.rglob("libpq.so*"))


def _syntax_error(function: Resource, error: str, *, minor: int, may_be_unused: bool) -> Finding:
    limit = "the module cannot be imported, so every invocation would fail"
    may_be_newer_syntax = minor > sys.version_info.minor
    if may_be_newer_syntax:
        limit += f" unless the syntax is valid in Python 3.{minor} but not in 3.{sys.version_info.minor}"
    severity = Severity.INFO if may_be_newer_syntax or may_be_unused else Severity.ERROR
    return Finding(_RULE, function, error, limit, "correct the syntax error", severity=severity)


def _fix_for(absent: MissingImport, handlers: list[str], folders: Mapping[Path, str], requirements: Path | None) -> str:
    fix = _fix_in_code(absent.module, folders) or _fix_in_requirements(absent.module, requirements)
    if absent.place is None:
        fix = _fix_in_folder(absent.module, handlers, folders) or f"check the name of the handler, or {fix}"
    return fix


def _fix_in_folder(absent: str, handlers: list[str], folders: Mapping[Path, str]) -> str | None:
    affected = [module for module in handlers if f"{module}.".startswith(f"{absent}.")]
    root = next(filter(None, (parent_with(folder, module) for folder in folders for module in affected)), None)
    return f"pass handler_package={portable_path(root)!r}" if root else None


def _fix_in_code(module: str, folders: Mapping[Path, str]) -> str | None:  # noqa: PLR0911 - one return per kind of mistake
    if module.startswith("."):
        return f"import {module.lstrip('.')} without the leading dots, which point outside this file's package"
    if "." in module:
        return "correct the name, or add the file"
    for folder, place in folders.items():
        if not place and module == folder.name:
            return f'leave "{module}." out of the import, because the contents of that folder are the root of the asset'
        if place and source_of(folder, module) is not None:
            return f"use a relative import, because handler_package is the package {place}: from . import {module}"
        if module in importable_names(folder.parent):
            return f"pass the folder that contains both, handler_package={portable_path(folder.parent)!r}"
        if child := child_with(folder, module):
            return f"pass the folder that contains it, handler_package={portable_path(child)!r}"
    return None


def _fix_in_requirements(module: str, requirements: Path | None) -> str:
    if removed_in(module) is not None:
        return (
            "replace it, or add a package that provides it: Lambda hasn't included it since Python "
            f"3.{removed_in(module)}"
        )
    package = _DISTRIBUTIONS.get(module, f"the package that provides {module}")
    if requirements is None:
        # Never suggest a file that is already there: it may list development tools, which would all be deployed.
        return (
            f"list {package} in a requirements.in that has only your handler's dependencies, run "
            f"{_lock_command('requirements.in', 'requirements.lock')}, and pass requirements_lock='requirements.lock'"
        )
    listed_in = portable_path(requirements)
    if requirements.name == "uv.lock":
        return f"add {package} to the dependencies in {listed_in}, with uv add"
    if requirements.suffix != ".in" and requirements.with_suffix(".in").is_file():
        source = portable_path(requirements.with_suffix(".in"))
        return f"add {package} to {source}, and run {_lock_command(source, listed_in)}"
    return f"add {package} to the dependencies in {listed_in}"


def _lock_command(source: str, lock: str) -> str:
    return f"`uv pip compile --universal --generate-hashes {shlex.quote(source)} --output-file {shlex.quote(lock)}`"
