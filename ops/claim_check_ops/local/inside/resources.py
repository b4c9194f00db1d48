"""Patches for the CloudFormation resources that MiniStack lacks, or deploys differently from AWS."""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

from collections.abc import Callable
from contextvars import copy_context
from http import HTTPStatus
from typing import Any, Final


def stub_traffic_shifting(provisioners: Any) -> None:
    """Stub out the resources that shift an alias's traffic or scale it, so that apps with them deploy.

    Unpatched, MiniStack has no custom deployment configurations, and rejects scaling for anything but ECS.
    """
    scaling = [f"AWS::ApplicationAutoScaling::{kind}" for kind in ("ScalableTarget", "ScalingPolicy")]
    for kind in ("AWS::CodeDeploy::DeploymentConfig", *scaling):
        provisioners._RESOURCE_HANDLERS[kind] = {"create": lambda name, *_: (name, {}), "delete": lambda *_: None}


type _Provision = Callable[..., tuple[str, dict[str, object]]]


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

    Unpatched, MiniStack deletes a bucket along with its objects. It also can't run the CDK's auto-delete function,
    because its Node.js has no S3 client, so the deployment would wait an hour for a response.
    """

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
    handlers["AWS::S3::Bucket"]["delete"] = delete
    handlers["Custom::S3AutoDeleteObjects"] = {
        "create": lambda _, properties, _stack: (properties["BucketName"], {}),
        "delete": empty,
    }


type _Resource = tuple[str, object]
"""A resource's physical ID and attributes."""


def update_mappings(provisioners: Any, service: Any) -> None:
    """Honor the removal of an event source mapping's ``Enabled`` property, and its move to or from an alias.

    Unpatched, MiniStack leaves the mapping disabled, and keeps invoking the version that it started with.
    """

    def update(uuid: str, old_properties: dict[str, Any], properties: dict[str, Any], stack: object) -> _Resource:
        if "Enabled" in old_properties:
            properties = {"Enabled": True} | properties
        updated: _Resource = provisioners._lambda_esm_update(uuid, old_properties, properties, stack)
        _, qualifier = service._resolve_name_and_qualifier(properties["FunctionName"])
        service._esms[updated[0]]["Qualifier"] = qualifier
        return updated

    provisioners._RESOURCE_HANDLERS["AWS::Lambda::EventSourceMapping"]["update"] = update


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


def keep_names_in_nested_stacks(provisioners: Any) -> None:
    """Keep the random seed of a bucket's name out of the names of a nested stack's later resources.

    Unpatched, their first update expects another name, and replaces them.
    """
    create = provisioners._provision_resource  # the code for top-level stacks has already imported the original

    def create_without_leaking_seed(*arguments: object) -> object:
        return copy_context().run(create, *arguments)

    provisioners._provision_resource = create_without_leaking_seed
