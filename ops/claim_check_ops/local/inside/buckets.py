"""Deletes buckets as AWS does: only when empty, with ``auto_delete_objects`` emptying tagged ones first.

Unpatched, MiniStack ignores a bucket's tags, and deletes it along with its objects. It also can't run the CDK's
auto-delete function, because its Node.js has no S3 client, so the deployment would wait an hour for a response.
"""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

from http import HTTPStatus
from typing import Any


def install(provisioners: Any, s3: Any) -> None:
    """Patch MiniStack's CloudFormation provisioners."""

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
