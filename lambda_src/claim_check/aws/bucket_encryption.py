"""Adds encryption headers for buckets whose policy denies writes without them.

The headers only repeat the bucket's default encryption, so they never change how an object is encrypted.

A construct can't know how an imported bucket is encrypted, and a wrong guess would override a customer managed key. The
library reads the bucket's configuration only after a write is denied, so other buckets don't pay for an extra request.
Presigned uploads always include the headers, because only the client would see the denial.
"""

import time
from collections.abc import Callable, Mapping
from typing import Any, Final

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.aws.failures import code_of, credentials_outage, kind_of
lazy from claim_check.stub_types import S3Client

_CACHE_SECONDS: Final = 300
_HEADERS: Final = {
    "ServerSideEncryption": "x-amz-server-side-encryption",
    "SSEKMSKeyId": "x-amz-server-side-encryption-aws-kms-key-id",
}


class BucketEncryption:
    """Caches each bucket's default encryption, and remembers which buckets have denied a write. It's thread-safe."""

    def __init__(self, client: S3Client, *, now: Callable[[], float] = time.monotonic) -> None:
        self._client = client
        self._now = now
        self._defaults: dict[str, tuple[float, Mapping[str, str]]] = {}
        self._denying: set[str] = set()

    def write[Answer](self, operation: Callable[..., Answer], **request: Any) -> Answer:
        """Run an S3 write operation, adding encryption headers if the bucket has denied a write without them."""
        bucket = request["Bucket"]
        if bucket in self._denying:
            return operation(**request, **self.default_of(bucket))
        try:
            return operation(**request)
        except ClientError as error:
            if code_of(error) != "AccessDenied":
                raise
            encryption = self.default_of(bucket)
            if not encryption:
                raise
        self._denying.add(bucket)
        if hasattr(request.get("Body"), "seek"):
            request["Body"].seek(0)
        return operation(**request, **encryption)

    def default_of(self, bucket: str) -> Mapping[str, str]:
        """Return the request parameters for a bucket's default encryption. They're empty if S3 denies the lookup.

        Raises:
            ClientError, BotoCoreError: S3 throttled the request, failed, or didn't respond.
        """
        now = self._now()
        expires_at, encryption = self._defaults.get(bucket, (now, {}))
        if now >= expires_at:
            encryption = self._read(bucket)
            self._defaults[bucket] = (now + _CACHE_SECONDS, encryption)
        return encryption

    def _read(self, bucket: str) -> Mapping[str, str]:
        try:
            answer = self._client.get_bucket_encryption(Bucket=bucket)
        except (ClientError, BotoCoreError) as error:
            if kind_of(error) == "transient" and code_of(error) != "NotImplemented":  # S3-compatible stores may lack it
                raise
            if credentials_outage(error):
                raise
            return {}
        encryption: dict[str, str] = {}
        for rule in answer.get("ServerSideEncryptionConfiguration", {}).get("Rules", []):
            if default := rule.get("ApplyServerSideEncryptionByDefault"):
                encryption["ServerSideEncryption"] = default["SSEAlgorithm"]
                if key_id := default.get("KMSMasterKeyID"):
                    encryption["SSEKMSKeyId"] = key_id
        return encryption


def encryption_headers(encryption: Mapping[str, str]) -> dict[str, str]:
    return {_HEADERS[name]: value for name, value in encryption.items()}
