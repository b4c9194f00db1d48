"""Synthesizes a CDK project for the emulator in this process, which saves the seconds that the CDK takes to start."""

import json
import runpy
import sys
from collections.abc import Mapping
from functools import partial
from pathlib import Path

import aws_cdk as cdk
import pytest

from claim_check_ops.local.cdk_cli import LOCAL_CONTEXT

SHARED_BUILDS = {"claim-check:build-dir": str(Path(__file__).parents[2] / ".build" / "lambda")}
"""Context for a project inside the checkout, which needs no assets of its own."""


def synthesize_project(project: Path, output: Path, context: Mapping[str, object] | None = None) -> Path:
    """Run ``app.py`` in its folder, with the context of its ``cdk.json``; returns the folder of the assembly."""
    flags = json.loads((project / "cdk.json").read_bytes()).get("context", {})
    app = partial(cdk.App, outdir=str(output), post_cli_context={**flags, **LOCAL_CONTEXT, **(context or {})})
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cdk, "App", app)
        patch.setattr(sys, "dont_write_bytecode", True)
        patch.syspath_prepend(project)
        patch.chdir(project)
        try:
            runpy.run_path(str(project / "app.py"), run_name="__main__")
        finally:
            for name, module in list(sys.modules.items()):  # those of other projects have the same names
                if Path(getattr(module, "__file__", None) or "").is_relative_to(project):
                    del sys.modules[name]
    return output
