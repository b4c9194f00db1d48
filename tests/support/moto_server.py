"""moto, a second implementation of S3, SQS and DynamoDB beside the emulator.

It runs in a process of its own: wherever it is imported, it hooks into every new botocore session.
"""

import json
import os
import re
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import boto3

from tests.support.waiting import wait_until

REGION = "eu-west-1"
ACCOUNT = "123456789012"
_KEYS = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}


class Moto:
    """A running server that records its requests."""

    def __init__(self, url: str) -> None:
        self._url = url
        self.variables = _KEYS | {"AWS_ENDPOINT_URL": url, "AWS_REGION": REGION}
        session = boto3.Session(*_KEYS.values(), region_name=REGION)
        self.s3 = session.client("s3", endpoint_url=url)
        self.sqs = session.client("sqs", endpoint_url=url)
        self.dynamodb = session.client("dynamodb", endpoint_url=url)

    @contextmanager
    def recording(self) -> Iterator[list[dict[str, str]]]:
        """Yield a list that's filled with the headers of the block's requests when the block ends."""
        headers: list[dict[str, str]] = []
        self._recorder("reset-recording", "POST")
        self._recorder("start-recording", "POST")
        yield headers
        self._recorder("stop-recording", "POST")
        recorded = self._recorder("download-recording", "GET")
        decoder = json.JSONDecoder()
        while recorded := recorded.lstrip():  # concurrent requests can share a line
            request, end = decoder.raw_decode(recorded)
            headers.append(request["headers"])
            recorded = recorded[end:]

    def _recorder(self, action: str, method: str) -> str:
        request = urllib.request.Request(f"{self._url}/moto-api/recorder/{action}", method=method)  # noqa: S310 - loopback
        with urllib.request.urlopen(request, timeout=60) as response:  # noqa: S310 - loopback
            return response.read().decode()


class MotoStack:
    """The buckets, queues and tables of a template, created in moto."""

    def __init__(self, moto: Moto, template: dict[str, Any]) -> None:
        self._moto = moto
        self._resources = template["Resources"]
        self._created: dict[str, str] = {}

    def resolve(self, value: Any) -> Any:
        """Resolve the references in part of the template. A resource is created when it's first referenced."""
        match value:
            case {"Ref": name}:
                return self._reference(name)
            case {"Fn::GetAtt": [queue, "Arn"]}:
                return f"arn:aws:sqs:{REGION}:{ACCOUNT}:{self._reference(queue).rpartition('/')[2]}"
            case {"Fn::Join": [separator, parts]}:
                return separator.join(map(self.resolve, parts))
            case dict():
                return {name: self.resolve(member) for name, member in value.items()}
        return value

    def _reference(self, name: str) -> str:
        if name not in self._created:
            create = {
                "AWS::S3::Bucket": self._bucket,
                "AWS::SQS::Queue": self._queue,
                "AWS::DynamoDB::Table": self._table,
            }
            resource = self._resources[name]
            self._created[name] = create[resource["Type"]](name.lower(), resource["Properties"])
        return self._created[name]

    def _bucket(self, name: str, _: dict[str, Any]) -> str:
        self._moto.s3.create_bucket(Bucket=name, CreateBucketConfiguration={"LocationConstraint": REGION})
        return name

    def _queue(self, name: str, properties: dict[str, Any]) -> str:
        attributes = {"VisibilityTimeout": str(properties.get("VisibilityTimeout", 30))}
        if "RedrivePolicy" in properties:
            attributes["RedrivePolicy"] = json.dumps(self.resolve(properties["RedrivePolicy"]))
        return self._moto.sqs.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]

    def _table(self, name: str, properties: dict[str, Any]) -> str:
        wanted = ("AttributeDefinitions", "BillingMode", "GlobalSecondaryIndexes", "KeySchema")
        self._moto.dynamodb.create_table(
            TableName=name, **{key: properties[key] for key in wanted if key in properties}
        )
        return name


@contextmanager
def moto_server(folder: Path) -> Iterator[Moto]:
    """Start moto on a free loopback port. It writes its log and its recording to the folder."""
    log = folder / "moto.log"
    command = [sys.executable, "-m", "moto.server", "--host", "127.0.0.1", "--port", "0"]
    environment = os.environ | {"MOTO_RECORDER_FILEPATH": str(folder / "recording")}
    with (
        log.open("w") as output,
        subprocess.Popen(command, env=environment, stdout=output, stderr=output) as server,
    ):

        def address() -> re.Match[str] | None:
            assert server.poll() is None, log.read_text()
            return re.search(r"Running on (http://127\.0\.0\.1:\d+)\s", log.read_text())

        try:
            yield Moto(wait_until(address, what="moto", timeout=120)[1])
        finally:
            server.kill()
