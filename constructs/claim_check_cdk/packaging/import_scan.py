"""Scans a handler's imports, without running any code, to find modules that are missing from its Lambda asset.

Only a module's top-level statements count. An import that is lazy, inside a function, or under ``if``, ``try``, or
``with`` is treated as optional.
"""

import ast
import re
import warnings
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from claim_check_cdk.packaging.code_folders import may_define, source_of
from claim_check_cdk.packaging.lambda_runtime import has_module

_POWERTOOLS: Final = "aws_lambda_powertools"
_CHANGES_IMPORTS: Final = re.compile(
    r"sys\.(path|modules|meta_path)|from sys import|import sys as|addsitedir|__path__|import setuptools"
)


@dataclass(frozen=True, slots=True)
class MissingImport:
    """A module that is missing from the asset.

    Attributes:
        module: The module's name, up to the first missing part. A relative import that points outside its package keeps
            its leading dots.
        place: The file and line in the user's code that lead to the import, or None for the handler's own module.
    """

    module: str
    place: str | None


class ImportScan:
    """Follows imports through the user's code, and through Powertools, which has optional dependencies.

    Attributes:
        changes_imports: Whether the scanned code may alter the import system at run time, as with ``sys.path``.
        syntax_errors: The file, line, and message for each module that this interpreter can't parse.
    """

    def __init__(self, asset: Path, *, own: Collection[str]) -> None:
        """Prepare to scan an asset. ``own`` has the names of the user's top-level modules and packages."""
        self._asset = asset
        self._followed = {*own, _POWERTOOLS}
        self._seen: set[str] = set()
        self._has_own_tracer = False
        self.changes_imports = False
        self.syntax_errors: list[str] = []

    def missing(self, module: str, place: str | None = None) -> Iterator[MissingImport]:
        """Yield the modules that importing ``module`` needs but the asset lacks. Each is reported only once."""
        parts = module.split(".")
        if not self._is_regular(parts[0]) and has_module(parts[0]):
            return
        for length in range(1, len(parts) + 1):
            name = ".".join(parts[:length])
            is_new = name not in self._seen
            self._seen.add(name)
            if not self._exists(name):
                yield from [MissingImport(name, place)] if is_new else []
                return
            if parts[0] not in self._followed:
                return
            if is_new:
                yield from self._read(name, place)

    def _is_regular(self, module: str) -> bool:
        return source_of(self._asset, module) is not None

    def _exists(self, module: str) -> bool:
        path = self._asset.joinpath(*module.split("."))
        compiled = (file for file in path.parent.glob(f"{path.name}.*") if file.suffix in {".so", ".pyd"})
        return self._is_regular(module) or path.is_dir() or any(compiled)

    def _read(self, module: str, imported_at: str | None) -> Iterator[MissingImport]:
        file = source_of(self._asset, module)
        if file is None:
            return
        source = file.read_bytes()
        is_own = module.partition(".")[0] != _POWERTOOLS
        if is_own:
            self.changes_imports |= _CHANGES_IMPORTS.search(source.decode(errors="replace")) is not None
            self._has_own_tracer |= b"provider" in source and b"Tracer" in source
        tracers: set[str] = set()
        for statement in self._statements(file, source):
            place = f"{file.relative_to(self._asset).as_posix()}:{statement.lineno}" if is_own else imported_at
            tracers |= _names_of_tracer(statement)
            match statement:
                case ast.Import(is_lazy=1) | ast.ImportFrom(is_lazy=1):
                    continue
                case ast.Import(names=names):
                    for alias in names:
                        yield from self.missing(alias.name, place)
                case ast.ImportFrom():
                    yield from self._import_from(statement, file, place)
                case ast.Assign(value=ast.Call(func=called)) | ast.AnnAssign(value=ast.Call(func=called)):
                    if tracers and ast.unparse(called) in tracers and not self._has_own_tracer:
                        yield from self.missing("aws_xray_sdk", place)

    def _import_from(self, statement: ast.ImportFrom, file: Path, place: str | None) -> Iterator[MissingImport]:
        module = statement.module or ""
        if statement.level > 0:
            parents = file.parent.relative_to(self._asset).parts
            if statement.level > len(parents):
                yield MissingImport("." * statement.level + (module or statement.names[0].name), place)
                return
            module = ".".join([*parents[: len(parents) - statement.level + 1], module]).rstrip(".")
        yield from self.missing(module, place)
        parent = source_of(self._asset, module)
        for alias in statement.names:
            submodule = f"{module}.{alias.name}"
            if not self._is_regular(submodule):
                continue
            # A name that the package defines itself hides the submodule, unless this statement defines it.
            is_hidden = parent is not None and parent != file and may_define(parent, alias.name)
            if not is_hidden:
                yield from self.missing(submodule, place)

    def _statements(self, file: Path, source: bytes) -> list[ast.stmt]:
        try:
            with warnings.catch_warnings(action="ignore"):  # Such as warnings about invalid escape sequences.
                return ast.parse(source).body
        except SyntaxError as error:
            line = error.lineno or 1
            self.syntax_errors.append(f"{file.relative_to(self._asset).as_posix()}:{line}: {error.args[0]}")
            return []


def _names_of_tracer(statement: ast.stmt) -> set[str]:
    """Return the names under which an import statement makes Powertools' ``Tracer`` available.

    Calling ``Tracer`` imports the X-Ray SDK.
    """
    match statement:
        case ast.ImportFrom(module=str(module), names=names) if module.startswith(_POWERTOOLS):
            return {alias.asname or alias.name for alias in names if alias.name == "Tracer"}
        case ast.Import(names=names):
            return {f"{alias.asname or alias.name}.Tracer" for alias in names if alias.name.startswith(_POWERTOOLS)}
        case _:
            return set()
