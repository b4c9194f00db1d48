"""Checks that no aspect or override has moved a function off the platform that its packages were installed for."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from aws_cdk import aws_lambda as lambda_

from claim_check_cdk.packaging.wheel_tags import unfit_for_architecture, unfit_for_runtime
from claim_check_cdk.rules.findings import Finding, Severity
from claim_check_cdk.rules.template import Resource, UnknownValueError


def check_platform(final: Resource, declared: lambda_.Function, packages: Path, *, set_in: str) -> Iterator[Finding]:
    """Check a function's final runtime and architecture, unless they're known only at deployment.

    The folder ``packages`` was installed for ``declared``. ``set_in`` names the place where the user chooses both.
    """

    def warning(option: str, value: str, installed_for: str, unfit: list[str]) -> Finding:
        return Finding(
            "asset-platform",
            final,
            f"{option} = {value}",
            f"its compiled packages ({', '.join(unfit)}) were installed for {installed_for}, before an aspect or "
            f"override changed the {option}, so importing them can fail",
            f"set the same {option} in {set_in}",
            severity=Severity.WARNING,
        )

    with suppress(UnknownValueError):
        runtime = final.get("Runtime", "")
        if runtime != declared.runtime.name and (unfit := unfit_for_runtime(packages, runtime)):
            yield warning("runtime", runtime, declared.runtime.name, unfit)
    with suppress(UnknownValueError):
        architecture = _architecture_of(final)
        if architecture != declared.architecture.name and (unfit := unfit_for_architecture(packages, architecture)):
            yield warning("architecture", architecture, declared.architecture.name, unfit)


def _architecture_of(function: Resource) -> str:
    listed: list[object] = function.get("Architectures", [])
    return function.expect(listed[0], str, "Architectures") if listed else "x86_64"
