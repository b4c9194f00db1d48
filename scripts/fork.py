"""Copies the bucket and queue constructs, and the definitions that they use, into a new package. Run by `make fork`.

The copy has neither the checks of argument types nor the template rules. `fork_rules.py` takes the place of the latter.
"""

import ast
import keyword
import re
import shutil
import sys
import tomllib
from collections import defaultdict
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

_PROJECT: Final = Path(__file__).resolve().parents[1]
_METADATA: Final = tomllib.loads((_PROJECT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
_SOURCE_ROOTS: Final = {"claim_check_cdk": _PROJECT / "constructs", "claim_check": _PROJECT / "lambda_src"}
_EXPORTS: Final = {
    "FifoOptions": "claim_check_cdk.queues.message_queue",
    "MessageQueue": "claim_check_cdk.queues.message_queue",
    "PayloadBucket": "claim_check_cdk.buckets.payload_bucket",
    "RetentionTerms": "claim_check_cdk.queues.retained_for_queues",
}
_RULES: Final = "claim_check_cdk.rules.parts"
_FILES: Final = {
    "message_queue": ["claim_check_cdk.queues.message_queue"],
    "payload_bucket": ["claim_check_cdk.buckets.payload_bucket"],
    "queue_arguments": ["claim_check.spec.backoff", "claim_check_cdk.queues.queue_arguments"],
    "retained_for_queues": ["claim_check_cdk.queues.retained_for_queues"],
    "retention_plan": ["claim_check_cdk.retention_plan"],
    "rules": ["claim_check_cdk.rules.template", _RULES],
    "policies": [
        f"claim_check_cdk.{name}"
        for name in ("base.acknowledgements", "rules.services", "policies.service_access", "buckets.buckets")
    ],
    "base": [
        *(f"claim_check.spec.{name}" for name in ("limits", "object_keys")),
        *(f"claim_check_cdk.base.{name}" for name in ("argument_types", "durations", "cdk_versions", "tokens")),
        *(f"claim_check_cdk.base.{name}" for name in ("registry", "validation", "findings")),
    ],
}
"""Each file of the copy, and the modules whose definitions it gets, in that order."""

_DOCSTRINGS: Final = {
    "policies": '"""Grants and their cdk-nag acknowledgments, resource policies, and the emptying of buckets."""',
    "base": '"""Limits, tokens, errors and warnings, differences between CDKs, and what constructs share."""',
}
"""For the files that have several subjects. Any other keeps the docstring of its last module."""

_TYPE_CHECKS: Final = re.compile(r"^@checks_arguments\(.*?\)\n(?=@|class )", re.MULTILINE | re.DOTALL)
_LINE_LENGTH: Final = 120


class _Module(NamedTuple):
    """A module's docstring, the source of each top-level name, and where each imported name comes from."""

    docstring: str
    definitions: dict[str, str]
    imports: dict[str, tuple[str, str]]


def _main(folder: str) -> None:
    target = Path(folder).expanduser()
    package = target.name
    taken = {*_SOURCE_ROOTS, "aws_cdk", "constructs", *sys.stdlib_module_names, *keyword.kwlist}
    if not package.isidentifier() or package in taken:
        sys.exit(f"TO = {folder!r}: must end with an unused Python package name. Fix: make fork TO=../my-app/claims")
    if target.exists():
        sys.exit(f"TO = {folder!r}: already exists. Fix: name a folder that doesn't exist yet")
    needed = _needed_definitions()
    sources = {name: _source_of(name, needed, package) for name in _FILES} | {"__init__": _init_module(package)}
    target.mkdir(parents=True)
    for name, source in sources.items():
        (target / f"{name}.py").write_text(source, encoding="utf-8")
    shutil.copy(_PROJECT / "LICENSE", target)
    sys.stdout.write(f"Copied the constructs to {target}. Use: from {package} import {', '.join(_EXPORTS)}\n")
    sys.stdout.write(f"{_requirements()}\n")


@cache
def _read(module: str) -> _Module:
    parts = module.split(".")
    file = Path(__file__).with_name("fork_rules") if module == _RULES else _SOURCE_ROOTS[parts[0]].joinpath(*parts)
    text = _TYPE_CHECKS.sub("", file.with_suffix(".py").read_text(encoding="utf-8"))
    lines = text.splitlines(keepends=True)
    docstring, *statements = ast.parse(text).body
    found = _Module("".join(lines[: docstring.end_lineno]).strip(), defaultdict(str), {})
    name = ""
    for previous, node in zip([docstring, *statements], statements, strict=False):
        match node:
            case ast.Import(names=aliases) | ast.ImportFrom(names=aliases):
                origin = getattr(node, "module", "")
                found.imports.update({alias.asname or alias.name: (origin, ast.unparse(alias)) for alias in aliases})
                continue
            case ast.FunctionDef(name=name) | ast.ClassDef(name=name):
                pass
            case ast.AnnAssign(target=ast.Name(id=name)) | ast.Assign(targets=[ast.Name(id=name)]):
                pass
        # With the comments above it. A constant's docstring is the next statement, and so gets the same name.
        found.definitions[name] += "".join(lines[previous.end_lineno : node.end_lineno])
    return found


def _uses(module: str, name: str) -> set[tuple[str, str]]:
    """Return the origin of each top-level name that a definition uses."""
    definitions, imports = _read(module)[1:]
    names = {node.id for node in ast.walk(ast.parse(definitions[name])) if isinstance(node, ast.Name)}
    return {_origin(module, used) for used in names if used in definitions or used in imports}


def _origin(module: str, name: str) -> tuple[str, str]:
    """Follow imports to the module that defines a name, or to another project's."""
    while _is_ours(module) and name not in _read(module).definitions:
        module, name = _read(module).imports[name]
    return module, name


def _is_ours(module: str) -> bool:
    return module.partition(".")[0] in _SOURCE_ROOTS


def _needed_definitions() -> set[tuple[str, str]]:
    needed: set[tuple[str, str]] = set()
    waiting = {(module, name) for name, module in _EXPORTS.items()}
    while waiting:
        needed |= waiting
        waiting = {used for one in waiting for used in _uses(*one) if _is_ours(used[0])} - needed
    return needed


def _name_in_copy(module: str, package: str) -> str:
    (file,) = (file for file, modules in _FILES.items() if module in modules)
    return f"{package}.{file}"


def _source_of(file: str, needed: set[tuple[str, str]], package: str) -> str:
    modules = _FILES[file]
    own = [(module, name) for module in modules for name in _read(module).definitions if (module, name) in needed]
    imports = defaultdict[str, set[str]](set)
    for module, name in {used for one in own for used in _uses(*one)} - set(own):
        imports[_name_in_copy(module, package) if _is_ours(module) else module].add(name)
    docstring = _DOCSTRINGS.get(file) or _read(modules[-1]).docstring
    body = "".join(_read(module).definitions[name] for module, name in own)
    return f"{docstring}\n\nfrom __future__ import annotations\n\n{_import_lines(imports)}{body}"


def _import_lines(imports: dict[str, set[str]]) -> str:
    lines = [f"import {name}" for name in sorted(imports.pop("", ()))]
    for module in sorted(imports, key=lambda module: (module.partition(".")[0] not in sys.stdlib_module_names, module)):
        names = sorted(name for name in imports[module] if " as " not in name)
        line = f"from {module} import {', '.join(names)}"
        if len(line) > _LINE_LENGTH:
            line = "\n".join([f"from {module} import (", *(f"    {name}," for name in names), ")"])
        lines += [line] if names else []
        lines += [f"from {module} import {name}" for name in sorted(imports[module].difference(names))]
    return "".join(f"{line}\n" for line in lines)


def _requirements() -> str:
    needed = [line for line in _METADATA["optional-dependencies"]["cdk"] if not line.startswith(("packaging", "uv"))]
    return f"The copy needs {' and '.join(needed)}."


def _init_module(package: str) -> str:
    docstring = f"Constructs copied from claim-check-sqs {_METADATA['version']}.\n\n{_requirements()}\n"
    imports = "".join(f"from {_name_in_copy(module, package)} import {name}\n" for name, module in _EXPORTS.items())
    return f'"""{docstring}"""\n\n{imports}\n__all__ = {list(_EXPORTS)}\n'


if __name__ == "__main__":
    _main(sys.argv[1])
