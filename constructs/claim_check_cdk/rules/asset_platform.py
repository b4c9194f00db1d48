"""Checks that a function runs on the platform that its packages were installed for."""

import re
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Final

from aws_cdk import aws_lambda as lambda_
from packaging.tags import Tag, parse_tag
from packaging.utils import canonicalize_name

from claim_check_cdk.base.templates import Resource, UnknownValueError
from claim_check_cdk.functions.python_runtime import is_old_python
from claim_check_cdk.packaging.lambda_runtime import minor_of
from claim_check_cdk.rules.findings import Finding
from claim_check_cdk.rules.runtimes import unsupported_runtime


def check_platform(
    final: Resource, declared: lambda_.Function, packages: Path, *, set_in: str, vendored: Collection[str] = ()
) -> Iterator[Finding]:
    """Check a function's final runtime and architecture.

    The folder ``packages`` was installed for ``declared``. ``set_in`` names the place where the user chooses both.
    ``vendored`` names the packages in that folder that the user installed, perhaps for another platform.
    """
    if is_old_python(runtime := str(final.properties.get("Runtime"))):
        yield unsupported_runtime(final, runtime)
        return
    for option, installed_for, unfit_for, read in (
        ("runtime", declared.runtime.name, unfit_for_runtime, _runtime_of),
        ("architecture", declared.architecture.name, unfit_for_architecture, _architecture_of),
    ):
        try:
            value = read(final)
            unfit = unfit_for(packages, value)
        except UnknownValueError:  # Any value but one would fail at run time.
            value = "a deploy-time value"
            unfit = _without_tag(packages, lambda tag: tag.platform == "any")
        if value == installed_for:
            unfit = [name for name in unfit if canonicalize_name(name) in vendored]
            cause = "into handler_package for another platform"
            fix = (
                "delete them and their .dist-info folders, and install them again for Linux with glibc, "
                f"{declared.runtime.name}, and {declared.architecture.name}. If your function doesn't need their "
                "compiled modules, acknowledge this finding instead"
            )
        else:
            cause = f"for {installed_for}, before an aspect or override changed the {option}"
            fix = f"set the same {option} in {set_in}"
        if unfit:
            limit = f"its compiled packages ({', '.join(unfit)}) were installed {cause}, so importing them can fail"
            yield Finding("asset-platform", final, f"{option} = {value}", limit, fix)


def _runtime_of(function: Resource) -> str:
    return function.get("Runtime", "")


def _architecture_of(function: Resource) -> str:
    listed: list[object] = function.get("Architectures", [])
    return function.expect(listed[0], str, "Architectures") if listed else "x86_64"


# --- Wheel tags ------------------------------------------------------------------------------------------------------


_TAG: Final = re.compile(r"^Tag: *([\w.]+-[\w.]+-[\w.]+)", re.MULTILINE)


def unfit_for_runtime(folder: Path, runtime: str) -> list[str]:
    """Return the packages in a folder that weren't compiled for a Python runtime, such as ``python3.15``."""
    minor = minor_of(runtime)
    if minor is None:
        return []
    return _without_tag(folder, lambda tag: _fits_python(tag, minor) and _fits_glibc(tag))


def unfit_for_architecture(folder: Path, architecture: str) -> list[str]:
    """Return the packages in a folder that weren't compiled for Linux on ``arm64`` or ``x86_64``."""
    machine = "aarch64" if architecture == "arm64" else architecture
    return _without_tag(
        folder, lambda tag: tag.platform == "any" or ("linux" in tag.platform and machine in tag.platform)
    )


def _without_tag(folder: Path, fits: Callable[[Tag], bool]) -> list[str]:
    packages = []
    fitting = set()  # An upgrade with pip leaves the old version's metadata behind.
    for file in sorted(folder.glob("*.dist-info/WHEEL")):
        tags = [tag for line in _TAG.findall(file.read_text("utf-8", "replace")) for tag in parse_tag(line)]
        name = file.parent.name.partition("-")[0]
        if any(map(fits, tags)):
            fitting.add(name.lower())
        elif tags:
            packages.append(name)
    return [name for name in packages if name.lower() not in fitting]


def _fits_python(tag: Tag, minor: int) -> bool:
    if tag.abi == "abi3":  # the stable ABI also works in every later version
        return any(int(oldest) <= minor for oldest in re.findall(r"cp3(\d+)", tag.interpreter))
    return tag.abi in {"none", f"cp3{minor}"}


def _fits_glibc(tag: Tag) -> bool:
    return tag.abi == "none" or "musllinux" not in tag.platform
