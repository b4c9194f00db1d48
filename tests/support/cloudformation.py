"""Deploys a synthesized cloud assembly to the emulator, with timeouts that allow for a busy machine."""

from functools import partial

from claim_check_ops.local import cloudformation
from claim_check_ops.local.cloudformation import DeployedStack, DeploymentError, describe, destroy_stack

__all__ = ["DeployedStack", "DeploymentError", "deploy_assembly", "describe", "destroy_stack"]

deploy_assembly = partial(cloudformation.deploy_assembly, timeout=300.0)
