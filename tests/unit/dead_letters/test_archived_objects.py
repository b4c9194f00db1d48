"""What HEAD responses and listings say about objects that need a restore."""

from datetime import UTC, datetime

import boto3
import pytest
from botocore.stub import Stubber

from claim_check.aws.s3 import S3ObjectStore

RESTORING = 'ongoing-request="true"'
RESTORED = 'ongoing-request="false", expiry-date="Fri, 10 Jul 2026 00:00:00 GMT"'


@pytest.fixture(scope="module")
def stub():
    session = boto3.Session(aws_access_key_id="test", aws_secret_access_key="test", region_name="eu-west-1")
    with Stubber(session.client("s3")) as stubber:
        yield stubber


@pytest.mark.parametrize(
    "headers, is_archived",
    [
        ({}, False),
        ({"StorageClass": "GLACIER_IR"}, False),
        ({"StorageClass": "GLACIER"}, True),
        ({"StorageClass": "DEEP_ARCHIVE"}, True),
        ({"StorageClass": "GLACIER", "Restore": RESTORING}, True),
        ({"StorageClass": "DEEP_ARCHIVE", "Restore": RESTORED}, False),
        ({"StorageClass": "INTELLIGENT_TIERING"}, False),
        ({"StorageClass": "INTELLIGENT_TIERING", "ArchiveStatus": "ARCHIVE_ACCESS"}, True),
        ({"StorageClass": "INTELLIGENT_TIERING", "ArchiveStatus": "DEEP_ARCHIVE_ACCESS", "Restore": RESTORING}, True),
    ],
    ids=str,
)
def test_an_object_is_archived_until_its_restore_has_finished(stub, headers, is_archived):
    stub.add_response("head_object", {"ContentLength": 1, **headers})
    assert S3ObjectStore(stub.client).head(bucket="bucket", key="key").is_archived is is_archived


def test_a_listing_marks_the_storage_classes_that_can_need_a_restore(stub):
    entry = {"Size": 1, "ETag": '"e"', "LastModified": datetime(2026, 7, 6, tzinfo=UTC)}
    classes = ["STANDARD", "STANDARD_IA", "GLACIER_IR", "GLACIER", "DEEP_ARCHIVE", "INTELLIGENT_TIERING"]
    contents = [{**entry, "Key": name, "StorageClass": name} for name in classes]
    stub.add_response("list_objects_v2", {"IsTruncated": False, "Contents": contents})
    (page,) = S3ObjectStore(stub.client).pages(bucket="bucket")
    assert [listed.key for listed in page if listed.may_be_archived] == classes[3:]
