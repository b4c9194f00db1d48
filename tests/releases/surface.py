"""What a checkout's user docs show, as JSON: names, members, arguments, commands, options, variables, and metrics.

The docs decide which of these count. Their details, such as an argument's position, come from the running code.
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

_NOT_FOR_USERS = re.compile(r"internals|advisories|upgrade")
_EXPORTING = re.compile(r"claim_check(?!\.consume)(\..*)?|claim_check_cdk|claim_check_ops\.local")
"""The packages whose ``__all__`` users can import from."""

_ONLY_NAMED = {"S3ObjectStore", "Webhooks"}
"""The docs show none of the members of these classes, though they use the same words nearby."""

_API_SECTION = re.compile(r"<!-- api: (\S+) -->(.*?)<!-- /api -->", re.DOTALL)
_FROM_IMPORT = re.compile(r"from (claim_check(?:_cdk|_ops)?(?:\.\w+)*) import (\([^)]*\)|[\w, ]+)")
_DOTTED_PATH = re.compile(r"(?<!from )\bclaim_check(?:_cdk|_ops)?(?:\.[A-Za-z_]\w*)+")
_FIRST_CELL = re.compile(r"^\| `([^`]+)`", re.MULTILINE)


def record(root: Path) -> dict:
    """Everything that a program can rely on. ``root`` must be the checkout that this process imports."""
    settings = sorted(set(_FIRST_CELL.findall(_read(root / "docs" / "reference" / "settings.md"))))
    return {
        "names": _documented_names(root),
        "commands": commands(),
        "variables": [name for name in settings if re.fullmatch(r"CLAIM_CHECK_\w*[A-Z]", name)],
        "context": [name for name in settings if name.startswith("claim-check:")],
        "metrics": sorted(metrics() & shown_words(root)),
        "targets": sorted(targets(root) & set(re.findall(r"\bmake ([a-z-]+)", "\n".join(_shown_code(root))))),
    }


def _read(path: Path) -> str:
    return path.read_text(encoding="utf-8")


# --- What the docs show ---------------------------------------------------------------------------------------------


def _pages(root: Path) -> list[str]:
    pages = (page for page in (root / "docs").rglob("*.md") if not _NOT_FOR_USERS.search(str(page.relative_to(root))))
    return [_read(page) for page in (root / "README.md", *pages)]


def code_in(markdown: str) -> str:
    """The code blocks and code spans of a page."""
    visible = re.sub(r"<!--.*?-->", "", markdown, flags=re.DOTALL)
    return "\n".join(re.findall(r"```.*?```|`[^`\n]+`", visible, re.DOTALL))


@functools.cache
def _shown_code(root: Path) -> list[str]:
    """The code of each section of each page, and each example."""
    sections = (section for page in _pages(root) for section in re.split(r"^#{2,3} ", page, flags=re.MULTILINE))
    return [*map(code_in, sections), *map(_read, (root / "docs" / "examples").rglob("*.py"))]


def _words(text: str) -> set[str]:
    return set(re.findall(r"\w+", text))


def shown_words(root: Path) -> set[str]:
    """Every word that the docs show as code."""
    return _words("\n".join(_shown_code(root)))


def _import_paths(root: Path) -> set[str]:
    """The paths that the docs spell out, and those of the exported names that they show."""
    code = "\n".join(_shown_code(root))
    paths = set(_DOTTED_PATH.findall(code))
    for module, imported in _FROM_IMPORT.findall(code):
        paths.update(f"{module}.{name}" for name in re.findall(r"(\w+)(?: as \w+)?", imported))
    paths.update(f"claim_check.aws.{factory}" for factory in re.findall(r"\bwiring\.\w+", code))
    words = _words(code)
    for source_root in SOURCE_ROOTS:
        for file in (root / source_root).rglob("__init__.py"):
            package = ".".join(file.parent.relative_to(root / source_root).parts)
            if _EXPORTING.fullmatch(package) and "\n__all__" in _read(file):
                paths.update(f"{package}.{name}" for name in importlib.import_module(package).__all__ if name in words)
    return {path for path in paths if not path.startswith("claim_check.consume")}


def _documented_names(root: Path) -> dict[str, dict]:
    """Describe each name with what its section of the reference shows, or else the sections that mention it."""
    sections = {
        id(pkgutil.resolve_name(path)): code_in(text)
        for page in _pages(root)
        for path, text in _API_SECTION.findall(page)
    }
    names = {}
    for path in sorted(_import_paths(root)):
        described = describe(path)
        if described:
            name = path.rpartition(".")[2]
            mentions = (code for code in _shown_code(root) if re.search(rf"\b{name}\b", code))
            described = _shown_part(
                name, described, sections.get(id(pkgutil.resolve_name(path))) or "\n".join(mentions)
            )
        if described is not None:
            names[path] = described
    return names


def _shown_part(name: str, described: dict, code: str) -> dict:
    words = _words(code)

    def of_call(called: str, arguments: dict | None) -> dict | None:
        if arguments is None or not re.search(rf"\b{called}\(", code):
            return None
        return {argument: facts for argument, facts in arguments.items() if argument in words or "required" in facts}

    shown = {**described, "arguments": of_call(name, described.get("arguments"))}
    if name in _ONLY_NAMED:
        shown["members"] = {}
    elif "members" in described:
        listed = set(re.findall(r"(?<=\.)\w+|(?<=`)\w+(?=[`(:])", code))
        shown["members"] = {one: of_call(one, call) for one, call in described["members"].items() if one in listed}
    if "bases" in described:
        shown["bases"] = [base for base in described["bases"] if not base.startswith("_")]
    return {part: value for part, value in shown.items() if value is not None}


# --- What the code has ----------------------------------------------------------------------------------------------


def describe(path: str) -> dict | None:
    """Describe what's at an import path, or return None if nothing is."""
    try:
        value = pkgutil.resolve_name(path)
    except ImportError, AttributeError:
        return None
    except ValueError:  # a Lambda entry point, which reads its settings when it's imported
        return {}
    if inspect.isfunction(value) and "<locals>" not in value.__qualname__:  # only Lambda calls an entry point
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
    """The methods and fields of a class and its bases in this project, and the attributes that their methods assign."""
    names = set()
    for base in cls.__mro__:
        if base.__module__.partition(".")[0] in PACKAGES:
            names |= {*vars(base), *inspect.get_annotations(base), *_assigned_attributes(base)}
    return {name for name in names if not name.startswith("_")}


@functools.cache
def _assigned_attributes(cls: type) -> set[str]:
    tree = ast.parse(textwrap.dedent(inspect.getsource(cls)))
    attributes = (node for node in ast.walk(tree) if isinstance(node, ast.Attribute))
    assigned = (node for node in attributes if isinstance(node.ctx, ast.Store))
    return {node.attr for node in assigned if getattr(node.value, "id", None) == "self"}


def arguments(function) -> dict[str, dict]:
    """For each argument, whichever of these it has: a position, being required, a plain default, and choices."""
    parameters = [one for one in inspect.signature(function).parameters.values() if one.name not in {"self", "cls"}]
    function = inspect.unwrap(function)  # only now, because a construct's wrapper has the options' defaults
    described = {}
    for position, parameter in enumerate(parameters):
        annotation = _evaluated(parameter.annotation, function)
        if typing.get_origin(annotation) is typing.Unpack:
            described |= {name: {} for name in typing.get_args(annotation)[0].__annotations__}
        if parameter.kind in {parameter.VAR_KEYWORD, parameter.VAR_POSITIONAL}:
            continue
        facts = {}
        if parameter.kind is not parameter.KEYWORD_ONLY:
            facts["position"] = position
        if parameter.default is parameter.empty:
            facts["required"] = True
        elif type(parameter.default) in {bool, int, float, str}:
            facts["default"] = parameter.default
        if choices := _choices(annotation):
            facts["choices"] = choices
        described[parameter.name] = facts
    return described


def _evaluated(annotation, function):
    if not isinstance(annotation, str):
        return annotation
    try:
        return eval(annotation, vars(sys.modules[function.__module__]))  # noqa: S307 - an annotation of our own
    except NameError, KeyError:  # imported for type checkers only
        return None


def _choices(annotation) -> list[str]:
    members = typing.get_args(annotation)
    if typing.get_origin(annotation) is typing.Literal:
        return sorted(members)
    return sorted(choice for member in members for choice in _choices(member))


def commands() -> dict[str, list[str]]:
    """The commands that ``--help`` lists, with their options."""
    options = {}
    waiting = {"claim-check": typer.main.get_command(pkgutil.resolve_name("claim_check_ops.cli:app"))}
    while waiting:
        name, command = waiting.popitem()
        listed = (one for one in command.params if one.param_type_name == "option" and not one.hidden)
        options[name] = sorted(spelling for option in listed for spelling in (*option.opts, *option.secondary_opts))
        children = getattr(command, "commands", {}).items()
        waiting |= {f"{name} {word}": child for word, child in children if not child.hidden}
    return dict(sorted(options.items()))


def metrics() -> set[str]:
    """The names of the metrics that the library emits."""
    return {value for name, value in vars(pkgutil.resolve_name("claim_check.metrics:Metric")).items() if name.isupper()}


def targets(root: Path) -> set[str]:
    return set(re.findall(r"^([a-z-]+):.*## ", _read(root / "Makefile"), re.MULTILINE))
