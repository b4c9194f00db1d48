"""Direct uploads through the deployed HTTP API; the emulator verifies presigned signatures and checksums."""

import json
import os
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from claim_check.aws.s3 import S3ObjectStore
from claim_check.settings import ConsumerSettings
from claim_check.spec import object_keys
from claim_check.spec.limits import GIB
from claim_check.spec.tables import PARTITION_KEY, inbox_key
from claim_check_examples.evidence import EVIDENCE_FILED
from claim_check_ops.local import EmbeddedAws
from tests.support.demo_code import OUTPUT, DirectUploads, declaration, variables_of
from tests.support.programs import needs
from tests.support.settling import settle
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration

EXAMPLES = Path(__file__).parents[2] / "docs" / "examples" / "uploads"
TENANT = "tenant-9"


@dataclass
class Client:
    """A client with one file.

    Attributes:
        aws: Where it uploads to.
        consumer: Settings of a pipeline that receives its events.
        uploads: Its upload API.
        content: The file.
        declared: What it declares.
    """

    aws: EmbeddedAws
    consumer: ConsumerSettings
    uploads: DirectUploads
    content: bytes = field(default_factory=lambda: uuid.uuid4().bytes * 100)
    declared: dict[str, Any] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.declared = declaration(
            self.content,
            tenant_id=TENANT,
            event_type=EVIDENCE_FILED,
            message_id=f"upload-{uuid.uuid4()}",
            content_type="application/octet-stream",
        )

    @property
    def identity(self) -> str:
        return f"upload:{self.declared['messageId']}"

    @property
    def key(self) -> str:
        return object_keys.object_key(
            tenant_id=TENANT,
            event_type=EVIDENCE_FILED,
            idempotency_key=self.identity,
            sha256=self.declared["sha256"],
        )

    @property
    def place(self) -> dict[str, str]:
        return {"Bucket": self.consumer.bucket, "Key": self.key}

    def grant(self) -> dict[str, Any]:
        status, answer = self.uploads.call("/uploads", self.declared)
        assert status == 201, answer
        upload: dict[str, Any] = answer["upload"]
        return upload

    def put(self, content: bytes | None = None, **changed: str | None) -> int:
        return self.uploads.put(self.grant(), self.content if content is None else content, **changed)

    def confirm(self, **changed: object) -> tuple[int, Any]:
        return self.uploads.call("/events", {**self.declared, **changed})

    def tags(self) -> list[Any]:
        return list(self.aws.s3.get_object_tagging(**self.place)["TagSet"])  # type: ignore[arg-type]  # a dict

    def row(self) -> dict[str, Any] | None:
        key = inbox_key(consumer=self.consumer.consumer, tenant_id=TENANT, idempotency_key=self.identity)
        answer = self.aws.dynamodb.get_item(
            TableName=self.consumer.inbox_table, Key={PARTITION_KEY: {"S": key}}, ConsistentRead=True
        )
        return answer.get("Item")

    def await_processed(self) -> None:
        def done() -> bool:
            row = self.row()
            return row is not None and row["state"]["S"] == "COMPLETED"

        wait_until(done, what="the upload to be processed")

    def never_published(self) -> bool:
        """Whether the upload has no inbox row once the consumer has handled all messages."""
        settle(self.aws, self.consumer.queue_url)
        return self.row() is None


@pytest.fixture
def client(embedded_aws: EmbeddedAws, evidence: Mapping[str, str]) -> Client:
    consumer = ConsumerSettings.from_environment(variables_of(embedded_aws, evidence["RegisterFunctionName"]))
    return Client(embedded_aws, consumer, DirectUploads(embedded_aws, evidence[OUTPUT]))


def test_confirmed_upload_is_processed(client: Client) -> None:
    assert client.put() == 200
    assert client.tags() == [{"Key": "state", "Value": "unconfirmed"}]
    head = client.aws.s3.head_object(**client.place)  # type: ignore[arg-type]  # a dict
    assert head["Metadata"]["tenant-id"] == TENANT
    status, answer = client.confirm()
    assert (status, answer["sha256"]) == (200, client.declared["sha256"])
    client.await_processed()
    assert client.tags() == []


def test_a_retried_upload_and_a_repeated_confirm_succeed(client: Client) -> None:
    assert client.put() == 200
    assert client.put() == 412
    first = client.confirm()
    assert first[0] == 200
    assert client.put() == 412
    assert client.confirm() == first
    client.await_processed()
    row = client.row()
    assert row is not None
    assert row["attempts"]["N"] == "1"


@pytest.mark.parametrize(
    "change, status",
    [
        ({"content": "other bytes"}, 400),
        ({"content": "longer"}, 403),
        ({"x_amz_checksum_sha256": "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU="}, 403),
        ({"content_type": "text/html"}, 403),
        ({"if_none_match": None}, 403),
        ({"x_amz_tagging": "state=confirmed"}, 403),
        ({"x_amz_tagging": None}, 403),
        ({"x_amz_meta_tenant_id": "tenant-8"}, 403),
        ({"x_amz_meta_upload": None}, 403),
    ],
)
def test_upload_that_differs_from_its_declaration_is_rejected(
    client: Client, change: dict[str, str | None], status: int
) -> None:
    contents: dict[str | None, bytes] = {"other bytes": client.content[::-1], "longer": client.content + b"x"}
    content = contents.get(change.pop("content", None), client.content)
    if len(content) != len(client.content):
        change = {"content_length": str(len(content))}
    assert client.put(content, **change) == status
    assert client.confirm()[0] == 404
    assert client.never_published()


def test_expired_upload_url_is_rejected(client: Client) -> None:
    granted = S3ObjectStore(client.aws.s3).sign_put(
        bucket=client.place["Bucket"],
        key=client.key,
        content_length=len(client.content),
        content_type=client.declared["contentType"],
        sha256=client.declared["sha256"],
        metadata={},
        tags={},
        expires_seconds=1,
    )
    upload = {"url": granted.url, "headers": granted.headers}
    time.sleep(2)
    assert client.uploads.put(upload, client.content) == 403
    assert client.confirm()[0] == 404
    assert client.never_published()


def test_upload_url_is_rejected_for_another_object_key(client: Client) -> None:
    upload = client.grant()
    upload["url"] = upload["url"].replace(f"/tenants/{TENANT}/", "/tenants/tenant-8/")
    assert client.uploads.put(upload, client.content) == 403


def _overwrite(client: Client) -> None:
    client.aws.s3.put_object(
        **client.place,  # type: ignore[arg-type]  # a dict
        Body=client.content[::-1],
        ChecksumAlgorithm="SHA256",
        ContentType=client.declared["contentType"],
        Metadata={"tenant-id": TENANT},
    )


def _tag(client: Client) -> None:
    client.aws.s3.put_object_tagging(
        **client.place,  # type: ignore[arg-type]  # a dict
        Tagging={"TagSet": [{"Key": "state", "Value": "confirmed"}]},
    )


def _one_after_the_other(*steps: Callable[[Client], object]) -> Callable[[Client], object]:
    return lambda client: [step(client) for step in steps]


@pytest.mark.parametrize(
    "arrange, changed, status, code",
    [
        (lambda client: client.grant(), {}, 404, "UploadRefused"),
        (lambda client: client.put(), {"tenantId": "tenant-8"}, 404, "UploadRefused"),
        (lambda client: client.put(), {"sha256": "0" * 64}, 404, "UploadRefused"),
        (lambda client: client.put(), {"contentLength": 1}, 409, "UploadRefused"),
        (lambda client: client.put(), {"contentType": "text/html"}, 409, "UploadRefused"),
        (_overwrite, {}, 409, "UploadRefused"),
        (_one_after_the_other(Client.put, _overwrite), {}, 409, "UploadRefused"),
        (_one_after_the_other(Client.put, _tag), {}, 409, "UploadRefused"),
        (lambda client: client.put(), {"contentLength": 5 * GIB + 1}, 413, "EventTooLarge"),
        (lambda client: client.put(), {"key": "payloads/x"}, 400, "InvalidEvent"),
    ],
)
def test_invalid_confirm_returns_a_problem_document_and_publishes_nothing(
    client: Client, arrange: Callable[[Client], object], changed: dict[str, object], status: int, code: str
) -> None:
    arrange(client)
    found, problem = client.confirm(**changed)
    assert (found, problem["code"]) == (status, code), problem
    assert {"type", "title", "detail", "field", "limit", "fix"} <= problem.keys()
    assert client.never_published()


def test_malformed_request_body_returns_400(client: Client) -> None:
    for body in ("", "{", "[]"):
        status, problem = client.uploads.call("/uploads", body)
        assert (status, problem["status"]) == (400, 400)


def test_logs_contain_no_object_keys_hashes_or_signatures(client: Client, evidence: Mapping[str, str]) -> None:
    upload = client.grant()
    client.uploads.put(upload, client.content)
    client.confirm()
    client.confirm(contentLength=1)
    client.await_processed()
    function = evidence["UploadFunctionName"]

    def logged() -> list[str]:
        lines = client.aws.lambda_logs(function)
        text = "\n".join(lines)
        return lines if all(part in text for part in (client.declared["messageId"], "UploadsRefused")) else []

    lines = "\n".join(wait_until(logged, what="the log lines"))
    signature = upload["url"].partition("X-Amz-Signature=")[2]
    for secret in (client.key, client.declared["sha256"], signature, "X-Amz-"):
        assert secret not in lines


# --- The clients of the docs ----------------------------------------------------------------------------------------


def _run(client: Client, tmp_path: Path, *command: str) -> dict[str, Any]:
    file = tmp_path / "report [final] {1}\\.pdf"
    file.write_bytes(client.content)
    arguments = {"FILE": str(file), "API": client.uploads.url, "ID": client.declared["messageId"]}
    done = subprocess.run(
        [arguments.get(word, word) for word in command],
        env=client.aws.process_environment(os.environ),
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    answer: dict[str, Any] = json.loads(done.stdout)
    return answer


@pytest.mark.parametrize(
    "command",
    [
        [sys.executable, str(EXAMPLES / "upload_file.py"), "API", "FILE", TENANT, "ID"],
        pytest.param(
            ["bash", str(EXAMPLES / "upload_file.sh"), "API", "FILE", "application/pdf", TENANT, "ID"],
            marks=needs("curl", "jq"),
        ),
    ],
    ids=["python", "curl"],
)
def test_documented_clients_upload_a_file_and_are_safe_to_rerun(
    client: Client, tmp_path: Path, command: list[str]
) -> None:
    first = _run(client, tmp_path, *command)
    assert (first["messageId"], first["sha256"]) == (client.declared["messageId"], client.declared["sha256"])
    assert _run(client, tmp_path, *command) == first
    client.await_processed()


@needs("curl", "jq")
def test_the_curl_client_says_why_a_request_was_rejected(client: Client) -> None:
    command = ["bash", str(EXAMPLES / "upload_file.sh"), client.uploads.url, __file__, "text/plain", "no tenant", "id"]
    environment = client.aws.process_environment(os.environ)
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode != 0, done.stdout) == (True, "")
    assert "tenantId" in done.stderr
