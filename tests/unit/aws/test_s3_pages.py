"""A listing ends when S3 says so. A page can be empty, for example if S3 has found only delete markers for it."""

from datetime import UTC, datetime

import boto3
import pytest
from botocore.stub import Stubber

from claim_check.aws.s3 import S3ObjectStore
from claim_check.dead_letters.bucket import S3DeadLetterArchive
from claim_check.errors import Unavailable

MODIFIED = datetime(2026, 7, 6, tzinfo=UTC)


@pytest.fixture
def stub():
    session = boto3.Session(aws_access_key_id="test", aws_secret_access_key="test", region_name="eu-west-1")
    with Stubber(session.client("s3")) as stubber:
        yield stubber


def page(*keys, token=None):
    contents = [{"Key": key, "Size": 1, "ETag": '"e"', "LastModified": MODIFIED} for key in keys]
    answer = {"IsTruncated": token is not None}
    if contents:
        answer["Contents"] = contents
    if token is not None:
        answer["NextContinuationToken"] = token
    return answer


def test_a_listing_continues_after_empty_pages(stub):
    request = {"Bucket": "bucket", "Prefix": "in/"}
    stub.add_response("list_objects_v2", page(token="1"), request | {"StartAfter": "in/a"})
    stub.add_response("list_objects_v2", page("in/b", token="2"), request | {"ContinuationToken": "1"})
    stub.add_response("list_objects_v2", page(token="3"), request | {"ContinuationToken": "2"})
    stub.add_response("list_objects_v2", page("in/c", token="4"), request | {"ContinuationToken": "3"})
    stub.add_response("list_objects_v2", page(), request | {"ContinuationToken": "4"})
    pages = S3ObjectStore(stub.client).pages(bucket="bucket", prefix="in/", start_after="in/a")
    assert [[listed.key for listed in objects] for objects in pages] == [["in/b"], ["in/c"]]
    stub.assert_no_pending_responses()


def test_the_archive_counts_messages_after_an_empty_page(stub):
    for answer in (page("a", token="1"), page(token="2"), page("b", "c"), page()):  # the last: the prefix of 0.1
        stub.add_response("list_objects_v2", answer)
    assert S3DeadLetterArchive(stub.client, "bucket").count("queue") == 3


@pytest.mark.parametrize("answer", [{}, {"IsTruncated": True}], ids=["no end", "no token"])
def test_an_incomplete_page_raises_instead_of_ending_the_listing(stub, answer):
    stub.add_response("list_objects_v2", answer)
    with pytest.raises(Unavailable, match="incomplete"):
        list(S3ObjectStore(stub.client).pages(bucket="bucket"))
