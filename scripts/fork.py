"""Copies the bucket and queue constructs, with the files that they import, into a new package. Run by `make fork`.

Every file is copied whole, and only the package's name changes. The few that aren't copied are in `_stand_ins`.
"""

import keyword
import re
import runpy
import shutil
import sys
import tomllib
from pathlib import Path
from typing import Final

_PROJECT: Final = Path(__file__).resolve().parents[1]
_METADATA: Final = tomllib.loads((_PROJECT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
_CONSTRUCTS: Final = _PROJECT / "constructs" / "claim_check_cdk"
_LIBRARY: Final = _PROJECT / "lambda_src" / "claim_check"
_IMPORT: Final = re.compile(r"^(?P<start>(?:lazy )?from) claim_check(?:_cdk)?\.(?P<module>[\w.]+) import", re.MULTILINE)

_EXPORTS: Final = {
    "FifoOptions": "queues.message_queue",
    "MessageQueue": "queues.message_queue",
    "PYTHON_RUNTIME": "functions.python_runtime",
    "PayloadBucket": "buckets.payload_bucket",
    "RetentionTerms": "queues.retained_for_queues",
}
_RULES: Final = ("rules.queue_timing", "rules.retention")
"""The rules that the copy keeps: those of the retention, the DLQ, and the visibility timeout."""

_NUMBERS: Final = ("spec.limits", "spec.stored_formats")
"""The library's modules from which the copy needs only a few constants."""

_NO_TYPE_CHECKS: Final = '''"""The package checks the types of a construct's arguments here. This copy doesn't."""

from collections.abc import Callable


def checks_arguments[Class: type](**_: object) -> Callable[[Class], Class]:
    return lambda cls: cls
'''


def _main(folder: str) -> None:
    target = Path(folder).expanduser()
    package = target.name
    taken = {"claim_check", "claim_check_cdk", "aws_cdk", "constructs", *sys.stdlib_module_names, *keyword.kwlist}
    if not package.isidentifier() or package in taken:
        sys.exit(f"TO = {folder!r}: must end with an unused Python package name. Fix: make fork TO=../my-app/claims")
    if target.exists():
        sys.exit(f"TO = {folder!r}: already exists. Fix: name a folder that doesn't exist yet")
    for module, source in _sources().items():
        file = _file_of(module, target)
        file.parent.mkdir(parents=True, exist_ok=True)
        (file.parent / "__init__.py").touch()
        file.write_text(_IMPORT.sub(rf"\g<start> {package}.\g<module> import", source), encoding="utf-8")
    shutil.copy(_PROJECT / "LICENSE", target)
    sys.stdout.write(f"Copied the constructs to {target}. Use: from {package} import {', '.join(_EXPORTS)}\n")
    sys.stdout.write(f"{_requirements()}\n")


def _sources() -> dict[str, str]:
    """Return the source of each module of the copy, by following the imports of the constructs and the rules."""
    stand_ins = _stand_ins()
    sources: dict[str, str] = {}
    waiting = ["__init__", *_RULES]
    while waiting:
        module = waiting.pop()
        if module not in sources and module not in _NUMBERS:
            root = _LIBRARY if module.startswith("spec.") else _CONSTRUCTS
            sources[module] = stand_ins.get(module) or _file_of(module, root).read_text(encoding="utf-8")
            waiting += (line["module"] for line in _IMPORT.finditer(sources[module]))
    used = set(re.findall(r"\b[A-Z][A-Z_]+\b", "".join(sources.values())))
    return sources | {module: _constants(module, used) for module in _NUMBERS}


def _stand_ins() -> dict[str, str]:
    """Return the modules whose originals would bring the rest of the package with them."""
    exports = "".join(f"from claim_check_cdk.{module} import {name}\n" for name, module in _EXPORTS.items())
    init = (
        f'"""Constructs copied from claim-check-sqs {_METADATA["version"]}.\n\n{_requirements()}\n"""\n\n'
        f"{exports}from claim_check_cdk.rules.pack import turn_on\n\nturn_on()\n\n__all__ = {list(_EXPORTS)}\n"
    )
    blocks = (_CONSTRUCTS / "building_blocks.py").read_text(encoding="utf-8").partition("\n__all__")[0]
    without_inbox = re.sub(r"^(lazy )?from \S+\.(stores\.\w+|tables) import .*\n", "", blocks, flags=re.MULTILINE)
    return {
        "__init__": init,
        "base.arguments": _NO_TYPE_CHECKS,
        "building_blocks": f"# ruff: noqa: F401 - the constructs import these names from here\n{without_inbox}",
    }


def _constants(module: str, used: set[str]) -> str:
    values = runpy.run_path(str(_file_of(module, _LIBRARY)))
    lines = "".join(f"{name} = {value!r}\n" for name, value in values.items() if name in used)
    return f'"""The values that this copy uses from `claim_check.{module}`."""\n\n{lines}'


def _file_of(module: str, root: Path) -> Path:
    return root.joinpath(*module.split(".")).with_suffix(".py")


def _requirements() -> str:
    needed = [line for line in _METADATA["optional-dependencies"]["cdk"] if not line.startswith(("packaging", "uv"))]
    return f"The copy needs {' and '.join(needed)}."


if __name__ == "__main__":
    _main(sys.argv[1])
