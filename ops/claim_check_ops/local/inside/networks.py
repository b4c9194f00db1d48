"""Stubs out the network resources that local functions don't need, so that apps with a VPC deploy.

It also adds the VPC's missing ``CidrBlock`` attribute, which the security group of each interface endpoint refers to.
"""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

from collections.abc import Callable
from typing import Any, TypeAlias

_Provision: TypeAlias = Callable[..., tuple[str, dict[str, object]]]


def install(provisioners: Any, ec2: Any) -> None:
    """Patch MiniStack's CloudFormation provisioners."""
    handlers = provisioners._RESOURCE_HANDLERS
    accept = {"create": lambda name, *_: (name, {"AllocationId": name}), "delete": lambda *_: None}
    for kind in ("EIP", "NatGateway", "SecurityGroupEgress", "SecurityGroupIngress"):
        handlers.setdefault(f"AWS::EC2::{kind}", accept)
    handlers["Custom::VpcRestrictDefaultSG"] = accept

    def with_cidr_block(provision: _Provision) -> _Provision:
        def provision_vpc(*arguments: object, **options: object) -> tuple[str, dict[str, object]]:
            vpc, attributes = provision(*arguments, **options)
            return vpc, {**attributes, "CidrBlock": ec2._vpcs[vpc]["CidrBlock"]}

        return provision_vpc

    vpcs = handlers["AWS::EC2::VPC"]
    vpcs.update(create=with_cidr_block(vpcs["create"]), update=with_cidr_block(vpcs["update"]))
