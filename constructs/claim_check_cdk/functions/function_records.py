"""What the constructs record about a Lambda function, whoever created it."""

from dataclasses import dataclass
from pathlib import Path

from aws_cdk import aws_lambda as lambda_
from constructs import Construct, IConstruct

from claim_check.spec.environment import Settings
from claim_check_cdk.base.records import Record, RunsLibrary, record
from claim_check_cdk.functions.handler_code import HandlerCode
from claim_check_cdk.packaging.bundling import Bundle
from claim_check_cdk.stores.networks import FunctionNetwork


@dataclass(frozen=True)
class ConfiguredFunction(Record):
    """A function that loads the library's settings from its environment variables.

    Attributes:
        settings: The class that its entry point loads, or None for a user's own entry point.
        is_configured: Whether a construct has set the variables, so that none may be missing.
    """

    function: lambda_.IFunction
    settings: type[Settings] | None
    is_configured: bool


@dataclass(frozen=True)
class FunctionLogs(Record):
    """The log group of a function that a construct has created."""

    log_group: IConstruct


@dataclass(frozen=True)
class FunctionMemory(Record):
    """A function's memory, and the advice for lowering it, which depends on who created the function."""

    function: Construct
    memory_mib: int
    how_to_lower: str


@dataclass(frozen=True)
class Asset(Record):
    """The code that a construct has built for a function.

    Attributes:
        s3_key: The asset's key. If the final template has another key, the app has replaced the function's code.
        for_emulator: Whether the asset was built for the emulator, which runs any size, on this machine's platform.
    """

    owner: Construct
    function: lambda_.Function
    code: HandlerCode
    bundle: Bundle
    s3_key: str
    for_emulator: bool


@dataclass(frozen=True)
class Layer(Record):
    """The library as a function's layer. ``packages`` is the folder that they were installed in."""

    function: lambda_.Function
    layer: lambda_.LayerVersion
    packages: Path


def record_function(function: lambda_.IFunction, settings: type[Settings] | None, *, is_configured: bool) -> None:
    record(function, ConfiguredFunction(function, settings, is_configured))
    record(function, RunsLibrary())
    record(function, FunctionNetwork(function, None))
