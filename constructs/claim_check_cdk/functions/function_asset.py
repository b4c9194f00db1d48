"""Builds the asset of a function or a layer, for Lambda or for the emulator, as the app's context says."""

from pathlib import Path
from typing import Any, Final

import aws_cdk as cdk
from aws_cdk import aws_lambda as lambda_
from constructs import Construct

from claim_check.spec.limits import LAMBDA_MAX_CODE_BYTES, MIB
from claim_check_cdk.base.findings import report
from claim_check_cdk.base.validation import InvalidSettingsError, Mistake, describe
from claim_check_cdk.functions.handler_code import HandlerCode
from claim_check_cdk.packaging.bundling import Bundle, bundle, placeholder

BUILD_DIR_CONTEXT: Final = "claim-check:build-dir"
"""The context key for the folder that keeps built assets. It defaults to ``.build/lambda`` in the current directory."""

LOCAL_CONTEXT: Final = "claim-check:local"
"""The context key that, if true, installs compiled wheels for this machine instead of for Lambda."""


def build_asset(
    scope: Construct, runtime: lambda_.Runtime, architecture: lambda_.Architecture, **contents: Any
) -> Bundle:
    context = scope.node.try_get_context(BUILD_DIR_CONTEXT)
    build_dir = Path(context) if context else None
    if not cdk.Stack.of(scope).bundling_required:
        return placeholder(build_dir=build_dir)
    app = scope.node.root
    python_version = runtime.name.removeprefix("python")
    asset = bundle(
        excluded=[Path(app.outdir)] if isinstance(app, cdk.Stage) else [],
        python_version=python_version,
        machine="arm64" if architecture.name == "arm64" else "x86_64",
        local=is_for_emulator(scope),
        build_dir=build_dir,
        **contents,
    )
    if not asset.has_byte_code and not is_for_emulator(scope):
        # Annotate the stack, so that the CDK prints this message once instead of once per function.
        report(
            cdk.Stack.of(scope),
            "no-bytecode",
            f"The Lambda asset has no .pyc files, because this app doesn't run on {runtime.name}, so each cold start "
            f"compiles the sources. Fix: synthesize with CPython {python_version}.",
        )
    return asset


def is_for_emulator(scope: Construct) -> bool:
    """Return whether assets are built for the emulator, which runs them on this machine's Python."""
    return str(scope.node.try_get_context(LOCAL_CONTEXT)).lower() == "true"


def check_asset_size(function: Construct, code: HandlerCode, asset: Bundle) -> None:
    """Refuse an asset that Lambda would reject. The emulator runs it, so there it's only reported."""
    size = 0 if code.has_only_library else asset.size()
    if size <= LAMBDA_MAX_CODE_BYTES:
        return
    mistake = Mistake(
        "handler_package" if code.requirements is None else "requirements_lock",
        f"{size // MIB} MiB with the library",
        f"must be at most {LAMBDA_MAX_CODE_BYTES // MIB} MiB, or Lambda rejects the function",
        "remove packages or files (for Parquet, use pyarrow without pandas), or pass a function with a container "
        "image to add_consumer()",
    )
    if not is_for_emulator(function):
        raise InvalidSettingsError(describe(function), [mistake])
    report(function, "asset-size", str(mistake))
