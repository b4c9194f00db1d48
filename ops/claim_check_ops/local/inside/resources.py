"""Patches for the CloudFormation resources that MiniStack lacks, or deploys differently from AWS."""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

from collections.abc import Callable
from contextvars import copy_context
from http import HTTPStatus
from typing import Any, Final, TypeAlias


def stub_traffic_shifting(provisioners: Any) -> None:
    """Stub out the resources that shift an alias's traffic or scale it, so that apps with them deploy."""
    shifting = [f"AWS::CodeDeploy::{kind}" for kind in ("Application", "DeploymentConfig", "DeploymentGroup")]
    scaling = [f"AWS::ApplicationAutoScaling::{kind}" for kind in ("ScalableTarget", "ScalingPolicy")]
    for kind in (*shifting, *scaling):
        stub = {"create": lambda name, *_: (name, {}), "delete": lambda *_: None}
        provisioners._RESOURCE_HANDLERS.setdefault(kind, stub)


_Provision: TypeAlias = Callable[..., tuple[str, dict[str, object]]]


def stub_networks(provisioners: Any, ec2: Any) -> None:
    """Stub out the network resources that local functions don't need, so that apps with a VPC deploy.

    It also adds the VPC's missing ``CidrBlock`` attribute, which the security group of each interface endpoint refers
    to.
    """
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


def delete_only_empty_buckets(provisioners: Any, s3: Any) -> None:
    """Delete buckets as AWS does: only when empty, with ``auto_delete_objects`` emptying tagged ones first.

    Unpatched, MiniStack ignores a bucket's tags, and deletes it along with its objects. It also can't run the CDK's
    auto-delete function, because its Node.js has no S3 client, so the deployment would wait an hour for a response.
    """

    def tag(bucket: str, properties: dict[str, Any]) -> None:
        s3._bucket_tags[bucket] = {tag["Key"]: tag["Value"] for tag in properties.get("Tags", [])}

    def create(logical_id: str, properties: dict[str, Any], stack: object) -> tuple[str, object]:
        bucket, attributes = provisioners._s3_create(logical_id, properties, stack)
        tag(bucket, properties)
        return bucket, attributes

    def update(bucket: str, old_properties: object, properties: dict[str, Any], stack: object) -> tuple[str, object]:
        bucket, attributes = provisioners._s3_update(bucket, old_properties, properties, stack)
        tag(bucket, properties)
        return bucket, attributes

    def delete(bucket: str, _: object) -> None:
        status, *_ = s3._delete_bucket(bucket)
        if status not in {HTTPStatus.NO_CONTENT, HTTPStatus.NOT_FOUND}:
            raise ValueError(f"The bucket {bucket} is not empty, or has access points.")

    def empty(bucket: str, _: object) -> None:
        if s3._bucket_tags.get(bucket, {}).get("aws-cdk:auto-delete-objects") != "true":
            return
        s3._buckets[bucket]["objects"].clear()
        for owner, key in list(s3._object_versions):
            if owner == bucket:
                del s3._object_versions[owner, key]

    handlers = provisioners._RESOURCE_HANDLERS
    handlers["AWS::S3::Bucket"].update(create=create, update=update, delete=delete)
    handlers["Custom::S3AutoDeleteObjects"] = {
        "create": lambda _, properties, _stack: (properties["BucketName"], {}),
        "delete": empty,
    }


_Resource: TypeAlias = tuple[str, object]
"""A resource's physical ID and attributes."""


def update_mappings(provisioners: Any, service: Any) -> None:
    """Honor an event source mapping's ``Enabled`` property, and its move to or from an alias.

    Unpatched, MiniStack reports disabled mappings as enabled, and keeps invoking the version that a mapping started
    with.
    """

    def set_polling(mapping: _Resource, properties: dict[str, Any]) -> _Resource:
        enabled = properties.get("Enabled", True) not in (False, "false")
        service._esms[mapping[0]].update(Enabled=enabled, State="Enabled" if enabled else "Disabled")
        return mapping

    def create(logical_id: str, properties: dict[str, Any], stack: object) -> _Resource:
        return set_polling(provisioners._lambda_esm_create(logical_id, properties, stack), properties)

    def update(uuid: str, old_properties: dict[str, Any], properties: dict[str, Any], stack: object) -> _Resource:
        updated: _Resource = provisioners._lambda_esm_update(uuid, old_properties, properties, stack)
        _, qualifier = service._resolve_name_and_qualifier(properties["FunctionName"])
        service._esms[updated[0]]["Qualifier"] = qualifier
        return set_polling(updated, properties) if "Enabled" in {**old_properties, **properties} else updated

    provisioners._RESOURCE_HANDLERS["AWS::Lambda::EventSourceMapping"].update(create=create, update=update)


def keep_fifo_topics(provisioners: Any, sns: Any, sqs: Any) -> None:
    """Deploy a FIFO topic as one, and deliver its messages as AWS does: with a group only to FIFO queues.

    Unpatched, MiniStack deploys a standard topic, which drops the groups of a batch. It also numbers no message that
    comes from a topic.
    """
    create, deliver = provisioners._sns_create, sns._deliver_to_sqs

    def create_topic(logical_id: str, properties: dict[str, Any], stack: object) -> _Resource:
        topic: _Resource = create(logical_id, properties, stack)
        if properties.get("FifoTopic"):
            by_content = str(properties.get("ContentBasedDeduplication", False)).lower()
            sns._topics[topic[0]]["attributes"].update(FifoTopic="true", ContentBasedDeduplication=by_content)
        return topic

    def deliver_in_order(endpoint: str, *arguments: object, **options: Any) -> None:
        if options["topic_arn"].endswith(".fifo") and not endpoint.endswith(".fifo"):
            options |= {"message_group_id": "", "message_dedup_id": ""}
        deliver(endpoint, *arguments, **options)
        if endpoint.endswith(".fifo") and (queue := sqs._queue_by_arn(endpoint)):
            for message in [message for message in queue["messages"] if not message.get("seq")]:
                queue["fifo_seq"] = queue.get("fifo_seq", 0) + 1
                message["seq"] = str(queue["fifo_seq"]).zfill(20)

    provisioners._sns_create = provisioners._RESOURCE_HANDLERS["AWS::SNS::Topic"]["create"] = create_topic
    sns._deliver_to_sqs = deliver_in_order


_UNUSED_METRIC: Final = {"Metrics": None, "Namespace": "Emulator", "MetricName": "MetricMath"}


def accept_math_alarms(provisioners: Any) -> None:
    """Let MiniStack's CloudFormation create metric math alarms, which MiniStack otherwise rejects.

    The alarms are never evaluated.
    """
    record = provisioners._cw_metric_alarm_record

    def record_without_math(name: str, properties: dict[str, Any]) -> Any:
        if properties.get("Metrics"):
            properties = properties | _UNUSED_METRIC
        return record(name, properties)

    provisioners._cw_metric_alarm_record = record_without_math


def update_nested_stacks(cloudformation: Any) -> None:
    """Make MiniStack update a nested stack in place.

    Unpatched, it forgets the attributes of unchanged resources, so references to them fail. The random seed of a
    bucket's name also leaks into the names of later resources. Their first update expects another name, and replaces
    them.
    """
    provisioners = cloudformation.provisioners  # the code for top-level stacks has already imported the originals
    create = provisioners._provision_resource
    update = provisioners._update_resource

    def create_without_leaking_seed(*arguments: object) -> object:
        return copy_context().run(create, *arguments)

    def update_with_attributes(*arguments: object) -> object:
        *_, stack, logical_id = arguments
        resource = cloudformation._stacks[stack]["_resources"][logical_id]
        return update(*arguments, old_attrs=resource["Attributes"])

    provisioners._provision_resource = create_without_leaking_seed
    provisioners._update_resource = update_with_attributes
