"""``claim-check verify`` passes for the deployed application, and detects two ways of breaking it."""

import json
import re
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest

from claim_check_ops.local import EmbeddedAws
from claim_check_ops.operations.verify.consumers import TENANT
from tests.integration.conftest import OutputsOf
from tests.support.demo_code import Deployment, Verification, peek, variables_of
from tests.support.deployed import run_command
from tests.support.templates import PROJECT

pytestmark = pytest.mark.integration

DOCUMENTS, INGEST = "claim-check-documents-development", "claim-check-ingest-development"


def verify(aws: EmbeddedAws, stack: str, *options: str) -> tuple[int, dict[str, Any]]:
    """Exit code and JSON of the command."""
    done = run_command(aws, "verify", stack, "--json", *options)
    return done.returncode, json.loads(done.stdout)


def found(document: Mapping[str, Any]) -> dict[str, str]:
    return {one["sent"]: one["found"] for one in document["checks"]}


def count(aws: EmbeddedAws, table: str) -> int:
    return sum(page["Count"] for page in aws.dynamodb.get_paginator("scan").paginate(TableName=table, Select="COUNT"))


def test_verify_passes_and_cleans_up_for_a_working_pipeline(documents: Deployment) -> None:
    rows = count(documents.aws, documents.table)
    code, document = verify(documents.aws, DOCUMENTS)
    assert found(document) == {
        "small payload": "completed",
        "payload in S3": "completed",
        "same event again": "duplicate",
        "missing payload": "dead-lettered: MissingPayload",
        "payload of another tenant": "dead-lettered: UntrustedReference",
    }
    assert (code, document["succeeded"]) == (0, True)
    assert "000000000000" not in json.dumps(document)
    assert count(documents.aws, documents.table) == rows, "the handler must not run"
    assert [one for one in peek(documents.aws, documents.consumer.dlq_url or "") if TENANT in one.body] == []
    left = documents.aws.s3.list_objects_v2(Bucket=documents.consumer.bucket, Prefix=f"payloads/tenants/{TENANT}/")
    assert "Contents" not in left


@contextmanager
def denying() -> Iterator[str]:
    """The address of an S3 that denies everything."""

    class Denial(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(HTTPStatus.FORBIDDEN)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            """Quiet."""

    with HTTPServer(("127.0.0.1", 0), Denial) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_verify_fails_if_s3_denies_the_consumer(documents: Deployment) -> None:
    """As AWS answers for a missing object where the role has no s3:ListBucket."""
    aws, function = documents.aws, documents.consumer_function
    before = variables_of(aws, function)
    with denying() as address:
        changed: Any = {"Variables": before | {"AWS_ENDPOINT_URL_S3": address}}
        aws.lambda_.update_function_configuration(FunctionName=function, Environment=changed)
        try:
            code, document = verify(aws, DOCUMENTS)
        finally:
            aws.lambda_.update_function_configuration(FunctionName=function, Environment={"Variables": before})
    assert found(document) == {
        "small payload": "completed",
        "payload in S3": "dead-lettered: AccessDenied",
        "same event again": "duplicate",
        "missing payload": "dead-lettered: AccessDenied",
        "payload of another tenant": "dead-lettered: UntrustedReference",
    }
    assert (code, document["succeeded"]) == (1, False)


def test_verify_fails_and_keeps_payloads_if_nothing_polls_the_queue(documents: Deployment) -> None:
    """No check holds, and what is still in the queue keeps its payload."""
    functions = documents.aws.lambda_
    (mapping,) = functions.list_event_source_mappings(FunctionName=documents.consumer_function)["EventSourceMappings"]
    functions.update_event_source_mapping(UUID=mapping["UUID"], Enabled=False)
    try:
        code, document = verify(documents.aws, DOCUMENTS, "--timeout", "1s")
    finally:
        functions.update_event_source_mapping(UUID=mapping["UUID"], Enabled=True)
    assert (code, set(found(document).values())) == (1, {"not received"})
    assert document["left"] == ["documents: an event that can still be processed, with its payload"] * 5


def test_verify_passes_for_correctly_deployed_s3_ingest_constructs(
    embedded_aws: EmbeddedAws, outputs_of: OutputsOf
) -> None:
    """One that S3 notifies, and one behind EventBridge; as `make run` shows it."""
    outputs_of("ingest")
    scenario = Verification(embedded_aws, [INGEST])
    scenario.execute()
    assert scenario.problems == []
    assert [row.values[2] for row in scenario.rows] == ["applied", "applied"]


def test_commands_on_the_deploy_page_work(documents: Deployment, outputs_of, monkeypatch: pytest.MonkeyPatch) -> None:
    """They must also work beside the Documents stack, whose consumer has the same name."""
    outputs_of("plain")
    monkeypatch.chdir(PROJECT)
    page = Path("docs/deploy/deploy.md").read_text(encoding="utf-8")
    assert "`claim-check-plain-development`" in page
    page = page.replace("claim-check-plain-disposable", "claim-check-plain-development")
    verify, send = re.findall(r"^claim-check (.*plain.*)$", page, re.MULTILINE)
    verified = run_command(documents.aws, *verify.split())
    assert verified.returncode == 0, verified.stdout + verified.stderr
    sent = run_command(documents.aws, *send.split())
    assert (sent.returncode, "completed" in sent.stdout) == (0, True), sent.stdout + sent.stderr
    assert "'cdk ls' prints in parentheses" in " ".join(run_command(documents.aws, "verify", "Plain").stderr.split())
