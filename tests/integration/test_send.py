"""``claim-check send`` finds the deployed application, and publishes to it."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.demo_code import Deployment
from tests.support.deployed import run_command
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration

BIN = Path(sys.executable).parent
EXAMPLE = Path(__file__).parents[2] / "docs" / "examples" / "sending" / "send_folder.sh"
WHO = ["--tenant", "t-1", "--type", "DocumentUploaded"]


def run(documents: Deployment, *command: str, stdin: bytes = b"") -> subprocess.CompletedProcess[str]:
    """Run a command of ours as in the second shell of ``make local``."""
    environment = documents.aws.process_environment() | {"PATH": f"{BIN}:{os.environ['PATH']}"}
    done = subprocess.run(command, input=stdin, capture_output=True, env=environment, check=False)
    text = subprocess.CompletedProcess(command, done.returncode, done.stdout.decode(), done.stderr.decode())
    assert "Traceback" not in text.stderr, text.stderr
    return text


def row(documents: Deployment, message_id: str) -> dict[str, Any]:
    """What the handler wrote about a file, once it has."""
    key = {"pk": {"S": f"t-1#{message_id}"}}
    table = documents.aws.dynamodb
    return wait_until(lambda: table.get_item(TableName=documents.table, Key=key).get("Item"), what="the handler's row")


def unfinished(documents: Deployment) -> list[Any]:
    """Uploads in parts that are neither completed nor aborted."""
    return list(documents.aws.s3.list_multipart_uploads(Bucket=documents.producer.bucket).get("Uploads", []))


def test_large_file_is_sent_as_a_multipart_upload_and_processed(documents: Deployment, tmp_path: Path) -> None:
    """Found by the function's settings; above the threshold that the command's environment sets."""
    path = tmp_path / "large.bin"
    path.write_bytes(os.urandom(6 * 2**20))
    before = unfinished(documents)
    done = run_command(
        documents.aws, "send", str(path), *WHO, "--json",
        "--queue-url", documents.producer.queue_url, "--bucket", documents.producer.bucket,
        CLAIM_CHECK_MULTIPART_THRESHOLD_BYTES=str(5 * 2**20),
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    (sent,) = json.loads(done.stdout)["files"]
    assert row(documents, sent["messageId"])["sha256"]["S"] == sent["sha256"]
    stored = documents.aws.s3.list_objects_v2(Bucket=documents.producer.bucket)["Contents"]
    assert any(one["ETag"].endswith('-1"') for one in stored), "it did travel in parts"
    assert unfinished(documents) == before


@pytest.mark.parametrize("function", ["producer_function", "consumer_function"])
def test_pipeline_is_found_by_its_producer_or_consumer_function(
    documents: Deployment, tmp_path: Path, function: str
) -> None:
    path = tmp_path / "note.csv"
    path.write_bytes(b"a,b\n1,2\n")
    done = run_command(documents.aws, "send", str(path), *WHO, "--function", getattr(documents, function))
    assert done.returncode == 0, done.stderr
    message_id, delivery, *_ = done.stdout.split()
    assert delivery == "claim"
    assert row(documents, message_id)


def test_pipeline_must_be_named_if_there_are_several(documents: Deployment, tmp_path: Path) -> None:
    path = tmp_path / "note.txt"
    path.write_bytes(b"text")
    done = run_command(documents.aws, "send", str(path), *WHO)
    assert done.returncode == 2
    assert "--pipeline" in done.stderr
    assert "claim-check-documents-development/documents" in done.stderr
    done = run_command(documents.aws, "send", str(path), *WHO, "--queue-url", documents.producer.queue_url)
    assert done.returncode == 0, done.stderr


def test_send_reads_a_payload_from_stdin(documents: Deployment) -> None:
    done = run(
        documents, "claim-check", "send", "-", *WHO, "--content-type", "text/plain", "--json",
        "--function", documents.producer_function, stdin=b"piped " * 1000,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    (sent,) = json.loads(done.stdout)["files"]
    assert sent["contentLength"] == 6000
    assert row(documents, sent["messageId"])


def test_unknown_function_exits_with_2(documents: Deployment, tmp_path: Path) -> None:
    path = tmp_path / "note.txt"
    path.write_bytes(b"text")
    done = run_command(documents.aws, "send", str(path), *WHO, "--function", "no-such-function")
    assert done.returncode == 2
    assert "Function no-such-function" in done.stderr


def test_sending_a_folder_twice_produces_the_same_event_ids(documents: Deployment, tmp_path: Path) -> None:
    """The script of the page on sending files."""
    function = documents.producer_function
    command = ["bash", str(EXAMPLE), str(tmp_path), "t-1", "DocumentUploaded", "--function", function]
    (tmp_path / "1.bin").write_bytes(os.urandom(100))
    first = run(documents, *command)
    (tmp_path / "2.bin").write_bytes(os.urandom(100))
    second = run(documents, *command)
    assert (first.returncode, second.returncode) == (0, 0), first.stderr + second.stderr
    (sent,) = (line.split()[0] for line in first.stdout.splitlines())
    again, added = (line.split()[0] for line in second.stdout.splitlines())
    assert sent == again != added
    for message_id in (sent, added):
        assert row(documents, message_id)
    wrong = run(documents, *command[:4], "Bad/Type", *command[5:])
    assert wrong.returncode == 2
    assert wrong.stdout == ""
