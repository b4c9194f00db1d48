"""Deploys a synthesized cloud assembly to the emulator, with timeouts that allow for a busy machine.

Many tests deploy an app as it was synthesized for AWS. Its assets then get this machine's compiled packages.
"""

import shutil
import sysconfig
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from claim_check_ops.local import cloudformation
from claim_check_ops.local.cloudformation import DeployedStack, DeploymentError, describe, destroy_stack

__all__ = ["DeployedStack", "DeploymentError", "deploy_assembly", "describe", "destroy_stack"]

_COMPILED = ("anycrc", "isal")  # chardet works without its compiled modules


def deploy_assembly(aws, assembly, *, stacks=None, timeout=300.0):
    with patch.object(cloudformation, "_zipped", partial(_zipped_for_this_machine, cloudformation._zipped)):
        return cloudformation.deploy_assembly(aws, assembly, stacks=stacks, timeout=timeout)


def _zipped_for_this_machine(zipped, source):
    root = source / "python" if (source / "python").is_dir() else source  # a layer, or a function
    if not any(root.glob("isal/*.so")) or any(root.glob(f"isal/*{sysconfig.get_config_var('EXT_SUFFIX')}")):
        return zipped(source)
    with TemporaryDirectory() as scratch:
        copy = Path(shutil.copytree(source, Path(scratch, "asset"), copy_function=_link))
        for name in _COMPILED:
            package = copy / root.relative_to(source) / name
            shutil.rmtree(package)
            shutil.copytree(Path(find_spec(name).origin).parent, package, copy_function=_link)
        return zipped(copy)


def _link(source, target):
    Path(target).symlink_to(Path(source).absolute())
