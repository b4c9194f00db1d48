"""Writes to a bucket whose policy requires encryption headers. The emulator evaluates no bucket policies."""

import hashlib
import io
from functools import cache
from typing import Any

import boto3
import pytest
import urllib3
from botocore.awsrequest import AWSResponse
from botocore.config import Config

from claim_check.aws.bucket_encryption import BucketEncryption
from claim_check.aws.s3 import S3ObjectStore, signed_headers
from claim_check.aws.session import config_for
from claim_check.dead_letters.archive import ArchivedMessage
from claim_check.dead_letters.bucket import S3DeadLetterArchive
from claim_check.errors import PublishError, Unavailable
from claim_check.messages.delivery import Delivery

KEY = "arn:aws:kms:eu-west-1:111122223333:key/1"
ALGORITHM, KEY_ID = "x-amz-server-side-encryption", "x-amz-server-side-encryption-aws-kms-key-id"
SSE_S3 = {ALGORITHM: "AES256"}
SSE_KMS = {ALGORITHM: "aws:kms", KEY_ID: KEY}
CONTENT = b"a file"
OBJECT = {"bucket": "bucket", "key": "key", "content_type": "text/plain", "metadata": {}}
DIGEST = {"content_length": len(CONTENT), "sha256": hashlib.sha256(CONTENT).hexdigest()}


@cache
def session() -> boto3.Session:
    return boto3.Session(aws_access_key_id="test", aws_secret_access_key="test", region_name="eu-west-1")


class Bucket:
    """Responds to a real client, and denies any write that lacks the required encryption headers."""

    def __init__(self, default: dict[str, str], *, required: bool = True) -> None:
        self.default = default
        self.required = default if required else {}
        self.lookup_error: tuple[int, str] | None = None
        self.requests: list[str] = []
        self.stored: list[bytes] = []
        config = config_for("s3").merge(Config(retries={"total_max_attempts": 1}))
        self.client: Any = session().client("s3", config=config)
        self.client.meta.events.register("before-send.s3", self._answer)
        self.store = S3ObjectStore(self.client)

    def _answer(self, request: Any, **_: object) -> AWSResponse:
        status, body = self._configuration() if request.url.endswith("?encryption") else self._write(request)
        return AWSResponse(
            request.url, status, {}, urllib3.HTTPResponse(io.BytesIO(body.encode()), preload_content=False)
        )

    def _configuration(self) -> tuple[int, str]:
        self.requests.append("lookup")
        if self.lookup_error:
            return self.lookup_error[0], f"<Error><Code>{self.lookup_error[1]}</Code></Error>"
        key = f"<KMSMasterKeyID>{self.default[KEY_ID]}</KMSMasterKeyID>" if KEY_ID in self.default else ""
        default = f"<SSEAlgorithm>{self.default[ALGORITHM]}</SSEAlgorithm>{key}"
        rule = f"<Rule><ApplyServerSideEncryptionByDefault>{default}</ApplyServerSideEncryptionByDefault></Rule>"
        return 200, f"<ServerSideEncryptionConfiguration>{rule}</ServerSideEncryptionConfiguration>"

    def _write(self, request: Any) -> tuple[int, str]:
        content = request.body.read() if request.body else b""
        if {name: request.headers[name].decode() for name in SSE_KMS if name in request.headers} != self.required:
            self.requests.append("denied")
            return 403, "<Error><Code>AccessDenied</Code></Error>"
        self.requests.append("written")
        self.stored.append(content)
        return 200, "<Result><UploadId>1</UploadId></Result>"


def put(bucket: Bucket) -> None:
    bucket.store.put_if_absent(**OBJECT, **DIGEST, body=io.BytesIO(CONTENT))


def start_upload(bucket: Bucket) -> None:
    bucket.store.start_upload(**OBJECT)


def sign(bucket: Bucket) -> Any:
    return bucket.store.sign_put(**OBJECT, **DIGEST, tags={"state": "unconfirmed"}, expires_seconds=60)


@pytest.mark.parametrize("headers", [SSE_S3, SSE_KMS, {ALGORITHM: "aws:kms"}], ids=["s3", "kms", "aws managed"])
@pytest.mark.parametrize("write", [put, start_upload])
def test_encryption_headers_are_added_to_the_retry_and_to_later_writes_after_a_denied_write(write, headers):
    bucket = Bucket(headers)
    write(bucket)
    write(bucket)
    assert bucket.requests == ["denied", "lookup", "written", "written"]
    assert bucket.stored == [CONTENT if write is put else b""] * 2


def test_the_archive_can_write_to_a_bucket_that_requires_encryption_headers():
    bucket = Bucket(SSE_KMS)
    delivery = Delivery(sqs_message_id="1", receipt_handle="1", body="{}", queue="orders-dlq")
    assert S3DeadLetterArchive(bucket.client, "bucket").put(ArchivedMessage(delivery=delivery, archived_at=0.0))
    assert bucket.requests == ["denied", "lookup", "written"]


def test_encryption_is_not_looked_up_if_the_write_succeeds():
    bucket = Bucket(SSE_KMS, required=False)
    put(bucket)
    assert bucket.requests == ["written"]


def test_a_write_still_denied_after_one_retry_with_encryption_headers_raises():
    bucket = Bucket(SSE_S3)
    bucket.required = SSE_KMS
    for _ in range(2):
        with pytest.raises(PublishError, match=r"AccessDenied.*default encryption"):
            put(bucket)
    assert bucket.requests == ["denied", "lookup", "denied", "denied"]


@pytest.mark.parametrize("error", [(403, "AccessDenied"), (501, "NotImplemented")])
def test_publishing_fails_when_the_default_encryption_of_the_bucket_cannot_be_read(error):
    bucket = Bucket(SSE_KMS)
    bucket.lookup_error = error
    with pytest.raises(PublishError, match="s3:GetEncryptionConfiguration"):
        put(bucket)
    assert ALGORITHM not in sign(bucket).headers
    assert bucket.requests == ["denied", "lookup"]


@pytest.mark.parametrize("write", [put, sign])
def test_a_failed_encryption_lookup_is_not_cached(write):
    bucket = Bucket(SSE_KMS)
    bucket.lookup_error = 503, "SlowDown"
    with pytest.raises(Unavailable):
        write(bucket)
    bucket.lookup_error = None
    assert sign(bucket).headers[KEY_ID] == KEY


@pytest.mark.parametrize("headers", [SSE_S3, SSE_KMS])
def test_a_presigned_upload_includes_and_signs_the_encryption_headers(headers):
    grant = sign(Bucket(headers))
    assert {name: value for name, value in grant.headers.items() if name in SSE_KMS} == headers
    assert headers.keys() <= signed_headers(grant.url)


def test_the_cached_default_encryption_expires_after_five_minutes():
    bucket, clock = Bucket(SSE_S3), iter([0, 299, 300])
    encryption = BucketEncryption(bucket.client, now=lambda: next(clock))
    before = encryption.default_of("bucket")
    bucket.default = SSE_KMS
    assert encryption.default_of("bucket") == before
    assert encryption.default_of("bucket") == {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": KEY}
