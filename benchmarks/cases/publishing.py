"""Publishing with this library, and with boto3 or Amazon's Extended Client.

The boto3 side writes the same envelope and message attributes, and names each stored payload's SHA-256.
"""

import base64
import hashlib
import json
import tempfile
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import boto3
import urllib3
from isal import isal_zlib
from pydantic import BaseModel

from benchmarks.figure import BenchmarkError
from benchmarks.pairs import cpu_time, elapsed_time, timed
from benchmarks.pipeline import BUCKET, QUEUE_URL, Pipeline, event, small_event
from benchmarks.sales import sales_file
from claim_check import Claim, Event, Producer
from claim_check.aws.session import shared
from claim_check.payloads.decompression import GZIP_WINDOW_BITS
from claim_check.settings import UploadSettings
from claim_check.spec.limits import DAY_SECONDS, KIB, MIB, SQS_MAX_BATCH_ENTRIES
from claim_check.uploads import wiring
from claim_check.uploads.api import CONFIRM_ROUTE, GRANT_ROUTE

if TYPE_CHECKING:
    from benchmarks.sides import Round

EVENT_BYTES: Final = 200
FILE_BYTES: Final = 256 * KIB
THREADS: Final = 10
"""The number of threads that a producer uses by default."""

_ATTRIBUTES: Final[Any] = {
    "eventType": {"DataType": "String", "StringValue": "Measured"},
    "tenantId": {"DataType": "String", "StringValue": "bench"},
}


def _envelope(**payload: object) -> dict[str, Any]:
    """Return the body and the attributes of a message in this library's format, without using the library."""
    name = str(uuid.uuid4())
    now = datetime.now(UTC).isoformat()
    header = {"v": 1, "messageId": name, "eventType": "Measured", "eventVersion": 1, "publishedAt": now}
    body = json.dumps(header | {"tenantId": "bench", "idempotencyKey": name} | payload)
    return {"MessageBody": body, "MessageAttributes": _ATTRIBUTES}


def _claim(key: str, length: int, sha256: str) -> dict[str, Any]:
    reference = {"bucket": BUCKET, "key": key, "contentType": "text/plain", "contentLength": length, "sha256": sha256}
    return _envelope(payloadRef=reference)


def small_events(count: int) -> list[Round]:
    """Encode documents of 200 bytes, and send them in batches of ten, on ten threads."""
    producer = Producer.from_environment()
    sqs = boto3.client("sqs")

    def ours() -> None:
        producer.publish_batch([small_event(EVENT_BYTES, str(uuid.uuid4())) for _ in range(count)])

    def send_batch(first: int) -> None:
        entries: list[Any] = []
        for number in range(first, min(count, first + SQS_MAX_BATCH_ENTRIES)):
            inline = {"contentType": "application/json", "body": json.dumps({"text": "x" * EVENT_BYTES})}
            entries.append({"Id": str(number)} | _envelope(inline=inline))
        if sqs.send_message_batch(QueueUrl=QUEUE_URL, Entries=entries).get("Failed"):
            raise BenchmarkError("not every message was sent")

    def plain() -> None:
        with ThreadPoolExecutor(THREADS) as pool:
            list(pool.map(send_batch, range(0, count, SQS_MAX_BATCH_ENTRIES)))

    return cpu_time(ours, plain)


@dataclass
class _Line:
    sku: str
    name: str
    quantity: int
    price: Decimal


class _LineModel(BaseModel):
    sku: str
    name: str
    quantity: int
    price: Decimal


class _Order(BaseModel):
    lines: list[_LineModel]


def from_a_model(lines: int) -> list[Round]:
    """Publish an order that's a pydantic model. The other side calls `model_dump_json`."""
    return _document(_Order(lines=_lines(lines)), _Order.model_dump_json)


def from_dataclasses(lines: int) -> list[Round]:
    """Publish an order whose lines are dataclasses. The other side calls ``json.dumps(default=...)``."""
    return _document({"lines": [_Line(**line) for line in _lines(lines)]}, _dumps)


def from_a_dict(lines: int) -> list[Round]:
    """Publish an order whose lines are dicts with a `Decimal`. The other side calls ``json.dumps(default=...)``."""
    return _document({"lines": _lines(lines)}, _dumps)


def _lines(count: int) -> list[Any]:
    return [
        {"sku": f"SKU-{number:07}", "name": "Stainless kettle", "quantity": number % 9, "price": Decimal(number) / 100}
        for number in range(count)
    ]


def _dumps(document: object) -> str:
    return json.dumps(
        document, separators=(",", ":"), default=lambda it: str(it) if isinstance(it, Decimal) else vars(it)
    )


def _document(document: Any, encode: Callable[[Any], str]) -> list[Round]:
    producer = Producer.from_environment()
    s3, sqs = boto3.client("s3"), boto3.client("sqs")

    def plain() -> None:
        content = encode(document).encode()
        s3.put_object(Bucket=BUCKET, Key="order", Body=content)
        sqs.send_message(QueueUrl=QUEUE_URL, **_claim("order", len(content), hashlib.sha256(content).hexdigest()))

    return cpu_time(lambda: producer.publish(Event.json(document, tenant_id="bench", event_type="Measured")), plain)


def file_with_gzip(size: int) -> list[Round]:
    """Hash, compress, and upload a CSV file. The other side uses isal at the same level, and `upload_file`."""
    path = sales_file(Path(tempfile.gettempdir()), size)
    producer = Producer.from_environment()
    s3, sqs = boto3.client("s3"), boto3.client("sqs")

    def ours() -> None:
        claim = producer.publish(event(path, "sales")).payload
        if not isinstance(claim, Claim) or claim.compression is None:
            raise BenchmarkError("The file wasn't compressed. Fix: free some space in the temporary folder.")

    def plain() -> None:
        digest = hashlib.sha256()
        compressor = isal_zlib.compressobj(2, wbits=GZIP_WINDOW_BITS)
        with path.open("rb") as file, tempfile.NamedTemporaryFile() as target:
            while piece := file.read(MIB):
                digest.update(piece)
                target.write(compressor.compress(piece))
            target.write(compressor.flush())
            target.flush()
            s3.upload_file(target.name, BUCKET, "sales")
        sqs.send_message(QueueUrl=QUEUE_URL, **_claim("sales", size, digest.hexdigest()))

    return elapsed_time(ours, plain)


def files_in_a_batch(count: int) -> list[Round]:
    """Publish files of 256 KiB on ten threads. The Extended Client sends each file's ID and SHA-256 as attributes."""
    producer = Producer.from_environment()
    import sqs_extended_client  # noqa: F401 - patches boto3 for the whole process, so the producer must exist first

    extended: Any = boto3.client("sqs")
    extended.large_payload_support = BUCKET
    extended.always_through_s3 = True
    paths = [Path(tempfile.gettempdir(), str(number)) for number in range(count)]
    for path in paths:
        path.write_bytes(b"x" * FILE_BYTES)

    def send(path: Path) -> None:
        content = path.read_bytes()
        values = {"messageId": path.name, "sha256": hashlib.sha256(content).hexdigest()}
        attributes = {name: {"DataType": "String", "StringValue": value} for name, value in values.items()}
        extended.send_message(
            QueueUrl=QUEUE_URL, MessageBody=content.decode(), MessageAttributes=_ATTRIBUTES | attributes
        )

    def theirs() -> None:
        with ThreadPoolExecutor(THREADS) as pool:
            list(pool.map(send, paths))

    return elapsed_time(lambda: producer.publish_batch(event(path, path.name) for path in paths), theirs)


def direct_upload(size: int) -> list[Round]:
    """Grant and confirm an upload. The client's own upload isn't timed.

    The other side looks for an earlier upload, and presigns a tagged PUT. It later checks the object's size, SHA-256,
    and tag, removes the tag, and sends the claim.
    """
    pipeline = Pipeline.make(shared(), uuid.uuid4().hex)
    api = wiring.upload_api(
        UploadSettings(bucket=pipeline.bucket, queue_url=pipeline.queue_url, before_send_seconds=DAY_SECONDS)
    )
    s3, sqs = boto3.client("s3"), boto3.client("sqs")

    def call(route: str, request: str) -> Any:
        response = api.handle({"routeKey": route, "body": request})
        if "code" in (body := json.loads(response["body"])):
            raise BenchmarkError(response["body"])
        return body.get("upload")

    def grant(request: str) -> Any:
        declared = json.loads(request)
        if s3.list_objects_v2(Bucket=pipeline.bucket, Prefix=declared["messageId"], MaxKeys=1)["KeyCount"]:
            raise BenchmarkError("the event has an earlier upload")
        checksum = base64.b64encode(bytes.fromhex(declared["sha256"])).decode()
        put = {"Bucket": pipeline.bucket, "Key": declared["messageId"], "ChecksumSHA256": checksum, "Tagging": "new=1"}
        headers = {"x-amz-checksum-sha256": checksum, "x-amz-tagging": put["Tagging"]}
        return {"url": s3.generate_presigned_url("put_object", put), "headers": headers}

    def confirm(request: str) -> None:
        declared = json.loads(request)
        where = {"Bucket": pipeline.bucket, "Key": declared["messageId"]}
        stored = s3.head_object(**where, ChecksumMode="ENABLED")
        found = (stored["ContentLength"], base64.b64decode(stored["ChecksumSHA256"]).hex())
        if found != (declared["contentLength"], declared["sha256"]) or not s3.get_object_tagging(**where)["TagSet"]:
            raise BenchmarkError("the upload is damaged, or was already confirmed")
        s3.delete_object_tagging(**where)
        sqs.send_message(QueueUrl=pipeline.queue_url, **_claim(declared["messageId"], *found))

    sides = ((partial(call, GRANT_ROUTE), partial(call, CONFIRM_ROUTE)), (grant, confirm))
    return [partial(_upload, bytes(size), *side) for side in sides]


def _upload(content: bytes, grant: Callable[[str], Any], confirm: Callable[[str], object]) -> float:
    names = {"tenantId": "bench", "eventType": "Measured", "messageId": str(uuid.uuid4()), "contentType": "text/plain"}
    request = json.dumps(names | {"contentLength": len(content), "sha256": hashlib.sha256(content).hexdigest()})
    began = time.process_time()
    put = grant(request)
    granting = time.process_time() - began
    urllib3.request("PUT", put["url"], body=content, headers=put["headers"])
    return granting + timed(partial(confirm, request))()
