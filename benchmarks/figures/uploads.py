"""Compares the CPU time to grant and confirm a direct upload with plain boto3, on the emulator.

The other side presigns a PUT, and later checks the object's size and SHA-256 with `head_object`, removes its tag, and
sends a pointer. This library also looks for earlier uploads of the event, and validates both requests. The client's own
upload isn't timed. Each result is the median of alternating rounds.
"""

from __future__ import annotations

import base64
import hashlib
import json
import time
import uuid
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import boto3
import urllib3

from benchmarks import child, pairs
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.pipeline import Pipeline
from claim_check.aws import wiring
from claim_check.aws.session import shared
from claim_check.settings import UploadSettings
from claim_check.spec.limits import DAY_SECONDS
from claim_check.uploads.api import CONFIRM_ROUTE, GRANT_ROUTE

if TYPE_CHECKING:
    from benchmarks.stand import Stand

ROUNDS: Final = 9
SIZES: Final = {"1 kB": 1000, "5 MB": 5_000_000}


def measure(stand: Stand) -> Iterator[Figure]:
    """Upload a small and a large file through this library's API, and through plain boto3."""
    yield from pairs.features(child.run(f"{__name__}:cpu_seconds", environment=stand.environment()))


def cpu_seconds() -> dict[str, list[float]]:
    """Return both sides' CPU seconds for each size."""
    pipeline = Pipeline.make(shared(), "uploads")
    settings = UploadSettings(bucket=pipeline.bucket, queue_url=pipeline.queue_url, before_send_seconds=DAY_SECONDS)
    api = wiring.upload_api(settings)
    s3, sqs = boto3.client("s3"), boto3.client("sqs")

    def call(route: str, declared: dict[str, Any]) -> Any:
        response = api.handle({"routeKey": route, "body": json.dumps(declared)})
        if "code" in (body := json.loads(response["body"])):
            raise BenchmarkError(response["body"])
        return body.get("upload")

    def grant(declared: dict[str, Any]) -> Any:
        checksum = base64.b64encode(bytes.fromhex(declared["sha256"])).decode()
        put = {"Bucket": pipeline.bucket, "Key": declared["messageId"], "ChecksumSHA256": checksum}
        return {"url": s3.generate_presigned_url("put_object", put), "headers": {"x-amz-checksum-sha256": checksum}}

    def confirm(declared: dict[str, Any]) -> None:
        stored = s3.head_object(Bucket=pipeline.bucket, Key=declared["messageId"], ChecksumMode="ENABLED")
        if base64.b64decode(stored["ChecksumSHA256"]).hex() != declared["sha256"]:
            raise BenchmarkError("the upload is damaged")
        s3.delete_object_tagging(Bucket=pipeline.bucket, Key=declared["messageId"])
        sqs.send_message(QueueUrl=pipeline.queue_url, MessageBody=json.dumps(declared))

    sides = ((partial(call, GRANT_ROUTE), partial(call, CONFIRM_ROUTE)), (grant, confirm))
    return {
        f"A direct upload of {label}": pairs.medians(
            *(partial(_upload, bytes(size), *side) for side in sides), rounds=ROUNDS
        )
        for label, size in SIZES.items()
    }


def _upload(content: bytes, grant: Callable[[Any], Any], confirm: Callable[[Any], object]) -> float:
    declared = {
        "tenantId": "bench",
        "eventType": "Measured",
        "messageId": str(uuid.uuid4()),
        "contentType": "application/pdf",
        "contentLength": len(content),
        "sha256": hashlib.sha256(content).hexdigest(),
    }
    began = time.process_time()
    put = grant(declared)
    granting = time.process_time() - began
    urllib3.request("PUT", put["url"], body=content, headers=put["headers"])
    return granting + pairs.timed(partial(confirm, declared))()
