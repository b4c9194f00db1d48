"""The Lambda runtime that the library needs."""

from typing import Final

from aws_cdk import aws_lambda as lambda_

from claim_check_cdk.packaging.lambda_runtime import OLDEST_MINOR, minor_of

PYTHON_RUNTIME: Final[lambda_.Runtime] = getattr(lambda_.Runtime, "PYTHON_3_15", None) or lambda_.Runtime(
    "python3.15", lambda_.RuntimeFamily.PYTHON, supports_inline_code=True, supports_snap_start=True
)
"""Lambda's Python 3.15, on which the constructs' functions run by default. Use it for your own functions and layers.

It's the CDK's own constant if the CDK has one. The CDK treats a ``Runtime("python3.15")`` with other options as a
different runtime, and refuses to combine their functions and layers.
"""

ACKNOWLEDGE_DEFAULT_RUNTIME: Final = hasattr(lambda_.Runtime, "PYTHON_3_16") and not hasattr(
    lambda_.Runtime, "PYTHON_3_18"
)
"""Whether to acknowledge cdk-nag's finding that the CDK knows a newer Python than the default runtime.

Otherwise, an upgrade of the CDK would fail an unchanged app. The finding returns with Python 3.18, which is due in late
2029, before Python 3.15 reaches its end of life.
"""

NEEDS_PYTHON: Final = f"must be Python 3.{OLDEST_MINOR} or newer, which the library needs"
USE_PYTHON_RUNTIME: Final = "change the function's runtime to claim_check_cdk.PYTHON_RUNTIME"


def is_supported_python(runtime_name: str) -> bool:
    return (minor_of(runtime_name) or 0) >= OLDEST_MINOR


def is_old_python(runtime_name: str) -> bool:
    return minor_of(runtime_name) is not None and not is_supported_python(runtime_name)
