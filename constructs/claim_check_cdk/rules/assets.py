"""Checks that Lambda can deploy and run a function's built asset, and that the asset seems to hold no secrets."""

from collections.abc import Iterator
from typing import Final

from claim_check_cdk.base.templates import Resource, Templates
from claim_check_cdk.functions.function_records import Asset, Layer
from claim_check_cdk.packaging import likely_secrets, wheels
from claim_check_cdk.rules.asset_platform import check_platform
from claim_check_cdk.rules.findings import ConstructFinding, Finding
from claim_check_cdk.rules.imports import check_imports
from claim_check_cdk.rules.pack import rule

_AFTER_NAMING_AN_INDEX: Final = (
    "If you have a lock file, it may still pin the public package, so then lock again with --upgrade-package and each "
    "private package's name. If the index only mirrors PyPI, or this function needs nothing from it, acknowledge this "
    'finding instead, with cdk.Annotations.of(stack).acknowledge_warning("claim-check:package-index").'
)


@rule(Asset)
def check_contents(_: Templates, asset: Asset) -> Iterator[ConstructFinding]:
    if asset.code.has_only_library:
        return
    bundle = asset.bundle
    versions = wheels.versions_in(bundle.path)
    too_old = [wheels.unsupported(name, versions[name]) for name in ("boto3", "botocore") if name in versions]
    if problem := next(filter(None, too_old), None):
        yield ConstructFinding("boto3-version", asset.owner, problem)
    if bundle.ignored_indexes:
        yield ConstructFinding(
            "package-index", asset.owner, " ".join([*bundle.ignored_indexes, _AFTER_NAMING_AN_INDEX])
        )
    for problem in bundle.warnings:
        yield ConstructFinding("dependencies", asset.owner, problem)
    if asset.code.has_own_modules and bundle.runtime_warning:
        yield ConstructFinding("dependencies", asset.owner, bundle.runtime_warning)
    in_code = likely_secrets.warning_about(bundle.own_files)
    in_members = likely_secrets.warning_about(bundle.member_files, source="their workspace member's sources")
    for warning in filter(None, (in_code, in_members)):
        yield ConstructFinding("likely-secret", asset.owner, warning)


@rule(Asset)
def check_asset_platform(templates: Templates, asset: Asset) -> Iterator[Finding]:
    function = templates.resource_of(asset.function)
    if function is None or asset.for_emulator or _has_other_code(function, asset):
        return
    code = asset.code
    own = wheels.vendored_without_fallback(code.root) if code.root and code.has_own_modules else ()
    yield from check_platform(function, asset.function, asset.bundle.path, set_in="function_options", vendored=own)


@rule(Layer)
def check_layer_platform(templates: Templates, added: Layer) -> Iterator[Finding]:
    function = templates.resource_of(added.function)
    layer = templates.resource_of(added.layer)
    if function and layer and layer.reference() in (function.raw("Layers") or []):
        yield from check_platform(function, added.function, added.packages, set_in="the function's constructor")


@rule(Asset)
def check_asset_imports(templates: Templates, asset: Asset) -> Iterator[Finding]:
    code = asset.code
    if not code.has_only_library and (function := templates.resource_of(asset.function)):
        has_other_code = _has_other_code(function, asset)
        yield from check_imports(function, code.handler, asset.bundle, code.requirements, has_other_code=has_other_code)


def _has_other_code(function: Resource, asset: Asset) -> bool:
    code = function.properties.get("Code")
    return not isinstance(code, dict) or code.get("S3Key") != function.templates.value_of(asset.owner, asset.s3_key)
