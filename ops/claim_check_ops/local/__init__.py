"""Runs a CDK app on your machine, using an AWS emulator and the real CDK CLI.

The app doesn't depend on this package. To the constructs and the runtime library, the emulator is just an AWS endpoint.
"""

from claim_check_ops.local.cdk_cli import CdkCli, CdkCliError
from claim_check_ops.local.embedded_aws import EmbeddedAws
from claim_check_ops.local.installation import EmbeddedAwsError
from claim_check_ops.local.waiting import wait_until

__all__ = ["CdkCli", "CdkCliError", "EmbeddedAws", "EmbeddedAwsError", "wait_until"]
