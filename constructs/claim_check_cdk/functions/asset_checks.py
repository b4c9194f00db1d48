"""Checks that Lambda can deploy and run a function's built asset, and that the asset seems to hold no secrets."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from aws_cdk import aws_lambda as lambda_
from constructs import Construct

from claim_check.spec.limits import MIB
from claim_check_cdk.base.findings import report
from claim_check_cdk.base.templates import Resource, Templates
from claim_check_cdk.base.validation import InvalidSettingsError, Mistake, describe
from claim_check_cdk.functions.handler_code import HandlerCode
from claim_check_cdk.packaging import likely_secrets, wheels
from claim_check_cdk.packaging.bundling import Bundle
from claim_check_cdk.rules.asset_platform import check_platform
from claim_check_cdk.rules.findings import Finding, check_final_template
from claim_check_cdk.rules.imports import check_imports

_AFTER_NAMING_AN_INDEX: Final = (
    "If you have a lock file, it may still pin the public package, so then lock again with --upgrade-package and each "
    "private package's name. If the index only mirrors PyPI, or this function needs nothing from it, acknowledge this "
    "finding instead."
)


@dataclass(frozen=True, slots=True, kw_only=True)
class AssetChecks:
    """The checks of one function's asset.

    Attributes:
        s3_key: The asset's key. If the final template has another key, the app has replaced the function's code.
        for_emulator: Whether the asset was built for the emulator, which runs any size, on this machine's platform.
    """

    owner: Construct
    function: lambda_.Function
    code: HandlerCode
    bundle: Bundle
    s3_key: str
    max_bytes: int
    for_emulator: bool

    def run(self) -> None:
        """Check the asset's files now, and register the checks that need the final template."""
        if not self.for_emulator:
            check_final_template(self.function, self._check_platform)
        if self.code.has_only_library:
            return
        self._check_size()
        self._warn_of_old_boto3()
        self._check_indexes()
        self._warn_of_dependencies()
        self._warn_of_secrets()
        check_final_template(self.function, self._check_imports)

    # --- The asset's files --------------------------------------------------------------------------------------------

    def _check_size(self) -> None:
        size = self.bundle.size()
        if size <= self.max_bytes:
            return
        mistake = Mistake(
            "handler_package" if self.code.requirements is None else "requirements_lock",
            f"{size // MIB} MiB with the library",
            f"must be at most {self.max_bytes // MIB} MiB, or Lambda rejects the function",
            "remove packages or files (for Parquet, use pyarrow without pandas), or pass a function with a container "
            "image to add_consumer()",
        )
        if not self.for_emulator:
            raise InvalidSettingsError(describe(self.owner), [mistake])
        report(self.owner, "asset-size", str(mistake))

    def _warn_of_old_boto3(self) -> None:
        versions = wheels.versions_in(self.bundle.path)
        problems = [wheels.unsupported(name, versions[name]) for name in ("boto3", "botocore") if name in versions]
        problem = next(filter(None, problems), None)
        if problem is not None:
            report(self.owner, "boto3-version", problem)

    def _check_indexes(self) -> None:
        if problems := self.bundle.ignored_indexes:
            report(self.owner, "package-index", " ".join([*problems, _AFTER_NAMING_AN_INDEX]))

    def _warn_of_dependencies(self) -> None:
        for problem in self.bundle.warnings:
            report(self.owner, "dependencies", problem)
        if self.code.has_own_modules and self.bundle.runtime_warning:
            report(self.owner, "dependencies", self.bundle.runtime_warning)

    def _warn_of_secrets(self) -> None:
        in_code = likely_secrets.warning_about(self.bundle.own_files)
        in_members = likely_secrets.warning_about(self.bundle.member_files, source="their workspace member's sources")
        for warning in filter(None, (in_code, in_members)):
            report(self.owner, "likely-secret", warning)

    # --- The final template -------------------------------------------------------------------------------------------

    def _check_platform(self, templates: Templates) -> Iterator[Finding]:
        resource = templates.resource_of(self.function)
        if resource is None or self._has_other_code(templates, resource):
            return
        own = wheels.vendored_without_fallback(self.code.root) if self.code.root and self.code.has_own_modules else ()
        yield from check_platform(resource, self.function, self.bundle.path, set_in="function_options", vendored=own)

    def _check_imports(self, templates: Templates) -> Iterator[Finding]:
        resource = templates.resource_of(self.function)
        if resource is None:
            return
        has_other_code = self._has_other_code(templates, resource)
        yield from check_imports(
            resource, self.code.handler, self.bundle, self.code.requirements, has_other_code=has_other_code
        )

    def _has_other_code(self, templates: Templates, resource: Resource) -> bool:
        code = resource.properties.get("Code")
        return not isinstance(code, dict) or code.get("S3Key") != templates.value_of(self.owner, self.s3_key)
