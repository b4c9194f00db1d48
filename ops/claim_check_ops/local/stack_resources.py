"""Patches for MiniStack's CloudFormation service.

Each patch is Python source in a string, because it runs in MiniStack's process.
"""

from typing import Final

NETWORKS: Final = """
from ministack.services import ec2
from ministack.services.cloudformation.provisioners import _RESOURCE_HANDLERS
accept = {"create": lambda name, *_: (name, {"AllocationId": name}), "delete": lambda *_: None}
for kind in ("EIP", "NatGateway", "SecurityGroupEgress", "SecurityGroupIngress"):
    _RESOURCE_HANDLERS.setdefault(f"AWS::EC2::{kind}", accept)
_RESOURCE_HANDLERS["Custom::VpcRestrictDefaultSG"] = accept

def with_cidr_block(provision):
    def provision_vpc(*arguments, **options):
        vpc, attributes = provision(*arguments, **options)
        return vpc, {**attributes, "CidrBlock": ec2._vpcs[vpc]["CidrBlock"]}
    return provision_vpc

vpcs = _RESOURCE_HANDLERS["AWS::EC2::VPC"]
vpcs.update(create=with_cidr_block(vpcs["create"]), update=with_cidr_block(vpcs["update"]))
"""
"""A patch that stubs out the network resources that local functions don't need, so that apps with a VPC deploy.

It also adds the VPC's missing ``CidrBlock`` attribute, which the security group of each interface endpoint refers to.
"""

BUCKETS: Final = """
from ministack.services import s3
from ministack.services.cloudformation import provisioners

def tag_bucket(bucket, properties):
    s3._bucket_tags[bucket] = {tag["Key"]: tag["Value"] for tag in properties.get("Tags", [])}

def create_bucket(logical_id, properties, stack):
    bucket, attributes = provisioners._s3_create(logical_id, properties, stack)
    tag_bucket(bucket, properties)
    return bucket, attributes

def update_bucket(bucket, old_properties, properties, stack):
    bucket, attributes = provisioners._s3_update(bucket, old_properties, properties, stack)
    tag_bucket(bucket, properties)
    return bucket, attributes

def delete_bucket(bucket, _):
    status, *_ = s3._delete_bucket(bucket)
    if status not in (204, 404):
        raise ValueError(f"The bucket {bucket} is not empty, or has access points.")

def empty_bucket(bucket, _):
    if s3._bucket_tags.get(bucket, {}).get("aws-cdk:auto-delete-objects") != "true":
        return
    s3._buckets[bucket]["objects"].clear()
    for owner, key in list(s3._object_versions):
        if owner == bucket:
            del s3._object_versions[owner, key]

handlers = provisioners._RESOURCE_HANDLERS
handlers["AWS::S3::Bucket"].update(create=create_bucket, update=update_bucket, delete=delete_bucket)
handlers["Custom::S3AutoDeleteObjects"] = {
    "create": lambda _, properties, stack: (properties["BucketName"], {}),
    "delete": empty_bucket,
}
"""
"""A patch that deletes buckets as AWS does: only when empty, with ``auto_delete_objects`` emptying tagged ones first.

Unpatched, MiniStack ignores a bucket's tags, and deletes it along with its objects. It also can't run the CDK's
auto-delete function, because its Node.js has no S3 client, so the deployment would wait an hour for a response.
"""

MAPPINGS: Final = """
from ministack.services import lambda_svc
from ministack.services.cloudformation import provisioners

def set_polling(created, properties):
    enabled = properties.get("Enabled", True) not in (False, "false")
    lambda_svc._esms[created[0]].update(Enabled=enabled, State="Enabled" if enabled else "Disabled")
    return created

def create_mapping(logical_id, properties, stack):
    return set_polling(provisioners._lambda_esm_create(logical_id, properties, stack), properties)

def update_mapping(uuid, old_properties, properties, stack):
    updated = provisioners._lambda_esm_update(uuid, old_properties, properties, stack)
    _, qualifier = lambda_svc._resolve_name_and_qualifier(properties["FunctionName"])
    lambda_svc._esms[updated[0]]["Qualifier"] = qualifier
    return set_polling(updated, properties) if "Enabled" in {**old_properties, **properties} else updated

provisioners._RESOURCE_HANDLERS["AWS::Lambda::EventSourceMapping"].update(create=create_mapping, update=update_mapping)
"""
"""A patch that honors an event source mapping's ``Enabled`` property, and its move to or from an alias.

Unpatched, MiniStack reports disabled mappings as enabled, and keeps invoking the version that a mapping started with.
"""

ALIASES: Final = """
from ministack.services.cloudformation.provisioners import _RESOURCE_HANDLERS
for service, kinds in {
    "CodeDeploy": ("Application", "DeploymentConfig", "DeploymentGroup"),
    "ApplicationAutoScaling": ("ScalableTarget", "ScalingPolicy"),
}.items():
    for kind in kinds:
        stub = {"create": lambda name, *_: (name, {}), "delete": lambda *_: None}
        _RESOURCE_HANDLERS.setdefault(f"AWS::{service}::{kind}", stub)
"""
"""A patch that stubs out the resources that shift an alias's traffic or scale it, so that apps with them deploy."""
