"""Publishes a new version of a function when CloudFormation replaces a resource that the function may refer to.

A version keeps the environment that it was published with. The CDK publishes another only when the function's template
changes, but a replaced queue has the same ``Ref`` there, so an alias would keep using the old queue's URL.
"""

import hashlib
import json
from typing import Final

from aws_cdk import CfnResource, Stack, Token
from aws_cdk import aws_lambda as lambda_

from claim_check_cdk.base.tokens import at_synth

_VARIABLE: Final = "RESOURCE_NAMES_DIGEST"
_REPLACING: Final = {
    "AWS::DynamoDB::GlobalTable": ("table_name",),
    "AWS::DynamoDB::Table": ("table_name",),
    "AWS::Events::EventBus": ("name",),
    "AWS::RDS::DBCluster": ("db_cluster_identifier", "snapshot_identifier"),
    "AWS::RDS::DBInstance": ("db_instance_identifier", "db_snapshot_identifier"),
    "AWS::RDS::DBProxy": ("db_proxy_name",),
    "AWS::S3::Bucket": ("bucket_name",),
    "AWS::SNS::Topic": ("topic_name", "fifo_topic"),
    "AWS::SQS::Queue": ("queue_name", "fifo_queue"),
}
"""The properties that give a resource another name or address."""


def renew_version_on_replacement(function: lambda_.Function) -> None:
    """If the app uses the function's ``current_version``, set a variable that changes with its stack's resource names.

    ``invalidate_version_based_on`` isn't enough, because Lambda publishes no version of an unchanged function.
    """
    function.add_environment(_VARIABLE, Token.as_string(at_synth(lambda: _digest(function))))


def _digest(function: lambda_.Function) -> str | None:
    if function.node.try_find_child("CurrentVersion") is None:
        return None
    stack = Stack.of(function)
    names = {
        f"{resource.node.addr}.{name}": stack.resolve(getattr(resource, name, None))
        for resource in stack.node.find_all()
        if isinstance(resource, CfnResource)
        for name in _REPLACING.get(resource.cfn_resource_type, ())
    }
    text = json.dumps({key: value for key, value in names.items() if value}, sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:16]
