"""Deploys a synthesized cloud assembly to the emulator, with timeouts that allow for a busy machine.

Many tests deploy an app as it was synthesized for AWS. Its assets then get this machine's compiled packages.
"""

import shutil
import sysconfig
from functools import lru_cache
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from claim_check_ops.local import cloudformation
from claim_check_ops.local.cloudformation import DeployedStack, DeploymentError, describe

__all__ = ["DeployedStack", "DeploymentError", "deploy_assembly", "describe", "destroy_stack"]

_COMPILED = ("anycrc", "isal")  # chardet works without its compiled modules
_zipped = cloudformation._zipped


def deploy_assembly(aws, assembly, *, stacks=None, timeout=300.0):
    with patch.object(cloudformation, "_zipped", _zipped_for_this_machine):
        return cloudformation.deploy_assembly(aws, assembly, stacks=stacks, timeout=timeout)


def destroy_stack(aws, name):
    """Delete a stack, wait for the deletion to finish, and return the final status."""
    aws.cloudformation.delete_stack(StackName=name)
    return cloudformation._final_status(aws, name, timeout=300.0)


def _zipped_for_this_machine(source):
    for root in (".", "python"):  # a function, or a layer
        if all((source / root / name).is_dir() for name in _COMPILED):
            return _zipped_asset(source, root)
    return _zipped(source)


@lru_cache(maxsize=8)  # an asset's folder is named after its content
def _zipped_asset(source, root):
    with TemporaryDirectory() as scratch:
        copy = Path(shutil.copytree(source, Path(scratch, "asset"), copy_function=_link))
        if not any(copy.glob(f"{root}/isal/*{sysconfig.get_config_var('EXT_SUFFIX')}")):
            for name in _COMPILED:
                shutil.rmtree(copy / root / name)
                shutil.copytree(Path(find_spec(name).origin).parent, copy / root / name, copy_function=_link)
        return _zipped(copy)


def _link(source, target):
    Path(target).symlink_to(Path(source).absolute())
