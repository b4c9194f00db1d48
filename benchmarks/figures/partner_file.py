"""Compares the CPU time to consume a partner's file of 10 MB, which has only S3's CRC-64, with plain boto3.

This library gets S3's notification, and its handler reads the file. The other side calls `get_object`, checks the same
CRC with `anycrc`, and makes two writes to DynamoDB, as the inbox does. `S3Ingest` verifies objects with the same code.
Both sides connect over TLS, and the result is the median of alternating rounds.
"""

from __future__ import annotations

import base64
import json
import os
import uuid
from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import anycrc
import boto3

from benchmarks import child, pairs
from benchmarks.certificates import make_certificate
from benchmarks.far_services import far_services
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.figures.peak_memory import FILES, FILES_HOW
from benchmarks.figures.peers import lambda_environment
from benchmarks.pipeline import handle, record
from benchmarks.sales import sales_file
from claim_check.aws import wiring
from claim_check.settings import ConsumerSettings, DropLocation

if TYPE_CHECKING:
    from benchmarks.stand import Stand
    from claim_check import Message

SIZE: Final = 10_000_000
ROUNDS: Final = 15


def measure(stand: Stand) -> Iterator[Figure]:
    """Consume the file with this library and with boto3."""
    tls = (stand.folder / "partner-certificate.pem", stand.folder / "partner-key.pem")
    make_certificate(*tls)
    path = sales_file(stand.folder, SIZE)
    with far_services(path, crc64=_crc64(path.read_bytes()), s3_seconds=0, other_seconds=0, tls=tls) as endpoint:
        environment = lambda_environment(stand) | {"AWS_ENDPOINT_URL": endpoint, "AWS_CA_BUNDLE": str(tls[0])}
        seconds = child.run(f"{__name__}:cpu_seconds", environment=environment)
    yield pairs.figure("Reading a partner's file of 10 MB", seconds, FILES, how=FILES_HOW, limit=1.5)


def cpu_seconds() -> list[float]:
    """Return the CPU seconds for one file, with this library and with boto3."""
    location = DropLocation("partner", "acme", once_per="upload")
    settings = replace(ConsumerSettings.from_environment(os.environ), load_from=(location,))
    s3, dynamodb = boto3.client("s3"), boto3.client("dynamodb")
    sizes = []

    def read(message: Message, _: object) -> None:
        sizes.append(len(message.read()))

    def plain() -> None:
        dynamodb.put_item(TableName="inbox", Item={"pk": {"S": "sales.csv"}, "state": {"S": "STARTED"}})
        response = s3.get_object(Bucket="partner", Key="sales.csv", ChecksumMode="ENABLED")
        if _crc64(response["Body"].read()) != response["ChecksumCRC64NVME"]:
            raise BenchmarkError("the file is damaged")
        dynamodb.put_item(TableName="inbox", Item={"pk": {"S": "sales.csv"}, "state": {"S": "DONE"}})

    consumer = wiring.consumer(settings, handler=read)
    seconds = pairs.cpu_seconds(lambda: handle(consumer, [record(_notification(), "0")]), plain, rounds=ROUNDS)
    if sizes != [SIZE] * (ROUNDS + 1):
        raise BenchmarkError(f"the handler read files of these sizes: {sizes}")
    return seconds


def _notification() -> str:
    file = {"key": f"{uuid.uuid4()}.csv", "size": SIZE, "eTag": "unchanging", "sequencer": "0055AED6DCD90281E5"}
    event = {"eventVersion": "2.1", "eventSource": "aws:s3", "eventName": "ObjectCreated:Put"}
    return json.dumps({"Records": [event | {"s3": {"bucket": {"name": "partner"}, "object": file}}]})


def _crc64(content: bytes) -> str:
    return base64.b64encode(anycrc.Model("CRC64-NVME").calc(content).to_bytes(8, "big")).decode()
