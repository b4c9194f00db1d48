"""The public surface of a checkout, as JSON: names, arguments, members, commands, options, variables and metrics.

It is read from the running code, not from the source, because former names are provided on demand.
"""

import ast
import enum
import functools
import importlib
import inspect
import pkgutil
import re
import sys
import textwrap
import typing
from pathlib import Path

import typer.main

PACKAGES = ("claim_check", "claim_check_cdk", "claim_check_ops")
SOURCE_ROOTS = ("lambda_src", "constructs", "ops")

INTERNAL = (
    "claim_check.aws.s3.S3ObjectStore.",  # its members; the constructor is public
    "claim_check.aws.webhooks.DynamoDbEndpoints",
    "claim_check.consume.inbox.",
    "claim_check.sql.Database.",
    "claim_check.sql.PostgresInbox.",
    "claim_check.sql.PostgresOutbox.",
    "claim_check_ops.events.selection.",
    "claim_check_ops.plan.",
    "claim_check_ops.selection.",
    "claim_check_ops.verify.",
)
"""Exported by accident. Records up to 0.4 keep what they have of these; later ones add nothing."""

PASSES_ON = "**"
"""In place of an argument: a stand-in for a former name passes on the keywords that it does not list."""

_FROM_IMPORT = re.compile(r"^ *from (claim_check(?:_cdk|_ops)?(?:\.\w+)*) import (\([^)]*\)|.*)", re.MULTILINE)
_DOTTED_PATH = re.compile(r"(?<!api: )(?<!from )\bclaim_check(?:_cdk|_ops)?(?:\.[A-Za-z_]\w*)+")
_VARIABLE_ROW = re.compile(r"^\| `(CLAIM_CHECK_[A-Z_]*[A-Z])`", re.MULTILINE)
_TARGET = re.compile(r"^([a-z-]+):.*## ", re.MULTILINE)


def record(root: Path) -> dict:
    """Everything that a program can rely on in the checkout that this process imports."""
    names = {}
    for path in sorted(_exported(root) | _documented(root)):
        described = None if path.startswith(INTERNAL) else describe(path)
        if described is None:
            continue
        if f"{path}.".startswith(INTERNAL):
            described.pop("members", None)
        names[path] = described
    return {
        "names": names,
        "commands": commands(),
        "variables": sorted(set(_VARIABLE_ROW.findall(_read(root / "docs" / "reference" / "settings.md")))),
        "metrics": sorted(metrics(root)),
        "targets": sorted(targets(root)),
    }


def _read(path: Path) -> str:
    return path.read_text(encoding="utf-8")


def _modules(root: Path, containing: str):
    """The modules of the three packages with a line that begins with this text."""
    for source_root in SOURCE_ROOTS:
        for file in sorted((root / source_root).rglob("*.py")):
            parts = file.relative_to(root / source_root).with_suffix("").parts
            is_public = parts[0] in PACKAGES and not {"_compat", "project"} & set(parts)
            if is_public and f"\n{containing}" in _read(file):
                yield importlib.import_module(".".join(parts).removesuffix(".__init__"))


def _exported(root: Path) -> set[str]:
    return {f"{module.__name__}.{name}" for module in _modules(root, "__all__") for name in module.__all__}


def _documented(root: Path) -> set[str]:
    """The import paths in the pages and their examples; the upgrade guide names former ones."""
    docs = root / "docs"
    paths = set()
    for file in [root / "README.md", *docs.rglob("*.md"), *(docs / "examples").rglob("*.py")]:
        if not file.name.startswith("upgrade"):
            text = _read(file)
            paths.update(_DOTTED_PATH.findall(text))
            for module, imported in _FROM_IMPORT.findall(text):
                names = re.findall(r"(\w+)(?: as \w+)?", imported.partition("#")[0])
                paths.update(f"{module}.{name}" for name in names)
    return paths


# --- Names ----------------------------------------------------------------------------------------------------------


def describe(path: str) -> dict | None:
    """What is at an import path; None if nothing is."""
    try:
        value = pkgutil.resolve_name(path)
    except (ImportError, AttributeError):
        return None
    except ValueError:  # an entry point of Lambda, which is wired from the environment when it is imported
        return {}
    if inspect.isfunction(value):
        return {"arguments": arguments(value)}
    if not inspect.isclass(value):
        return {}
    described = {"members": {name: _member(value, name) for name in sorted(_member_names(value))}}
    if inspect.isfunction(value.__init__) and not issubclass(value, enum.Enum):
        described["arguments"] = arguments(value.__init__)
    if issubclass(value, BaseException):
        described["bases"] = [base.__name__ for base in value.__mro__[1:]]
    return described


def _member(cls: type, name: str) -> dict | None:
    value = inspect.getattr_static(cls, name, None)
    function = getattr(value, "__func__", value)
    return arguments(function) if inspect.isfunction(function) else None


def _member_names(cls: type) -> set[str]:
    """Methods, fields, and the attributes that methods assign, of a class and of our bases of it."""
    names = set()
    for base in cls.__mro__:
        if base.__module__.partition(".")[0] in PACKAGES:
            names |= {*vars(base), *inspect.get_annotations(base), *_assigned_attributes(base)}
    return {name for name in names if not name.startswith("_")}


@functools.cache
def _assigned_attributes(cls: type) -> set[str]:
    try:
        tree = ast.parse(textwrap.dedent(inspect.getsource(cls)))
    except OSError:  # a class that a table describes
        return set()
    attributes = (node for node in ast.walk(tree) if isinstance(node, ast.Attribute))
    assigned = (node for node in attributes if isinstance(node.ctx, ast.Store))
    return {node.attr for node in assigned if getattr(node.value, "id", None) == "self"}


def arguments(function) -> dict[str, dict]:
    """Of each argument, what applies: its position, that it is required, its plain default, and its choices."""
    function = inspect.unwrap(function)
    parameters = [
        parameter
        for parameter in inspect.signature(function).parameters.values()
        if parameter.name not in {"self", "cls"}
    ]
    described = {}
    for position, parameter in enumerate(parameters):
        if parameter.kind is parameter.VAR_KEYWORD and "._compat." in function.__module__:
            described[PASSES_ON] = {}
        if parameter.kind in {parameter.VAR_KEYWORD, parameter.VAR_POSITIONAL}:
            continue
        facts = {}
        if parameter.kind is not parameter.KEYWORD_ONLY:
            facts["position"] = position
        if parameter.default is parameter.empty:
            facts["required"] = True
        elif type(parameter.default) in {bool, int, float, str}:
            facts["default"] = parameter.default
        if choices := _choices(_evaluated(parameter.annotation, function)):
            facts["choices"] = choices
        described[parameter.name] = facts
    return described


def _evaluated(annotation, function):
    if not isinstance(annotation, str):
        return annotation
    try:
        return eval(annotation, vars(sys.modules[function.__module__]))  # noqa: S307 - an annotation of our own
    except (NameError, KeyError):  # imported for type checkers only
        return None


def _choices(annotation) -> list[str]:
    members = typing.get_args(annotation)
    if typing.get_origin(annotation) is typing.Literal:
        return sorted(members)
    return sorted(choice for member in members for choice in _choices(member))


# --- Commands, metrics and targets ----------------------------------------------------------------------------------


def commands() -> dict[str, list[str]]:
    """The options of each command, hidden ones too."""
    options = {}
    waiting = {"claim-check": typer.main.get_command(pkgutil.resolve_name("claim_check_ops.cli:app"))}
    while waiting:
        name, command = waiting.popitem()
        spellings = (spelling for option in command.params for spelling in (*option.opts, *option.secondary_opts))
        options[name] = sorted(spelling for spelling in spellings if spelling.startswith("-"))
        waiting |= {f"{name} {word}": child for word, child in getattr(command, "commands", {}).items()}
    return dict(sorted(options.items()))


def metrics(root: Path) -> set[str]:
    """The names of the metrics that the library emits."""
    (module,) = _modules(root, "class Metric:")
    return {value for name, value in vars(module.Metric).items() if name.isupper()}


def targets(root: Path) -> set[str]:
    return set(_TARGET.findall(_read(root / "Makefile")))
