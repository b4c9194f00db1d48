"""Packages the library as a Lambda layer, for functions that users package themselves."""

from aws_cdk import aws_lambda as lambda_
from constructs import Construct

from claim_check_cdk.base.arguments import checks_arguments
from claim_check_cdk.base.records import record
from claim_check_cdk.base.validation import Mistakes, describe
from claim_check_cdk.functions.function_asset import build_asset, is_for_emulator
from claim_check_cdk.functions.function_records import Layer
from claim_check_cdk.functions.python_runtime import (
    NEEDS_PYTHON,
    USE_PYTHON_RUNTIME,
    is_old_python,
    is_supported_python,
)


@checks_arguments()
class LibraryLayer(Construct):
    """Adds the library and Powertools to a function of your own, as a Lambda layer. It needs no pipeline.

    ::

        LibraryLayer(stack, "Library", function=function)
    """

    def __init__(self, scope: Construct, construct_id: str, *, function: lambda_.Function) -> None:
        """Build the layer for the function's runtime and architecture, and add it to the function.

        Args:
            scope: The parent construct, usually the function's stack.
            construct_id: An ID that is unique within ``scope``.
            function: A zip function that this app creates, with Python 3.15 (``claim_check_cdk.PYTHON_RUNTIME``) or
                newer.

        Raises:
            InvalidSettingsError: The function can't use the layer.
        """
        super().__init__(scope, construct_id)
        mistakes = Mistakes(describe(self))
        check_takes_layer(mistakes, function, argument="function")
        mistakes.raise_all()
        add_library_layer(self, function, postgres=False)


def check_takes_layer(mistakes: Mistakes, function: lambda_.IFunction, *, argument: str = "library_layer") -> None:
    """Record a mistake if the layer can't be added to a function."""
    if not isinstance(function, lambda_.Function):
        limit = "requires a function that this app creates, but this one is imported"
    elif is_old_python(function.runtime.name):
        mistakes.add("runtime", function.runtime.name, NEEDS_PYTHON, USE_PYTHON_RUNTIME)
        return
    elif not is_supported_python(function.runtime.name):
        limit = f"requires a zip function with a Python runtime, but this one has the runtime {function.runtime.name}"
    else:
        return
    value = True if argument == "library_layer" else function.node.path
    mistakes.add(argument, value, limit, "leave it out, and package claim-check-sqs[runtime] with the function")


def add_library_layer(scope: Construct, function: lambda_.Function, *, postgres: bool) -> None:
    """Build the library layer for a function's runtime and architecture, and add it to the function."""
    asset = build_asset(scope, function.runtime, function.architecture, postgres=postgres, layer=True)
    layer = lambda_.LayerVersion(
        scope,
        "LibraryLayer",
        code=lambda_.Code.from_asset(str(asset.path), asset_hash=asset.digest),
        description="The library claim_check and its dependencies",
        compatible_runtimes=[function.runtime],
        compatible_architectures=[function.architecture],
    )
    function.add_layers(layer)
    function.invalidate_version_based_on(asset.digest)  # without a feature flag, the CDK ignores a layer's content
    if not is_for_emulator(scope):
        record(function, Layer(function, layer, asset.path / "python"))
