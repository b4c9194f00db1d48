"""The VPC that a function runs in, and that VPC's endpoints."""

from dataclasses import dataclass

from aws_cdk import Stack
from aws_cdk import aws_ec2 as ec2
from constructs import IConstruct

from claim_check_cdk.base.records import Record


@dataclass(frozen=True)
class FunctionNetwork(Record):
    """A function that may run in a VPC. ``vpc`` is None unless a database has shown which one."""

    function: IConstruct
    vpc: ec2.IVpc | None


def endpoints_of(vpc: ec2.IVpc) -> list[ec2.CfnVPCEndpoint]:
    """Return the endpoints that this app has added to a VPC so far."""
    constructs = vpc.node.root.node.find_all()
    endpoints = (construct for construct in constructs if isinstance(construct, ec2.CfnVPCEndpoint))
    return [endpoint for endpoint in endpoints if _is_in(endpoint, vpc)]


def _is_in(endpoint: ec2.CfnVPCEndpoint, vpc: ec2.IVpc) -> bool:
    if vpc.node.default_child is not None:  # Compare tokens: VPCs in two stacks can resolve to the same logical ID.
        return endpoint.vpc_id == vpc.vpc_id
    stack = Stack.of(endpoint)
    return bool(stack.resolve(endpoint.vpc_id) == stack.resolve(vpc.vpc_id))
