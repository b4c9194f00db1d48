"""Stubs out the resources that shift an alias's traffic or scale it, so that apps with them deploy."""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

from typing import Any, Final

_KINDS: Final = (
    "AWS::CodeDeploy::Application",
    "AWS::CodeDeploy::DeploymentConfig",
    "AWS::CodeDeploy::DeploymentGroup",
    "AWS::ApplicationAutoScaling::ScalableTarget",
    "AWS::ApplicationAutoScaling::ScalingPolicy",
)


def install(provisioners: Any) -> None:
    """Patch MiniStack's CloudFormation provisioners."""
    for kind in _KINDS:
        stub = {"create": lambda name, *_: (name, {}), "delete": lambda *_: None}
        provisioners._RESOURCE_HANDLERS.setdefault(kind, stub)
