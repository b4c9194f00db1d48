"""A new project's function can use the library's compiled dependencies on the emulator, with no lock of its own."""

import hashlib
from pathlib import Path

from claim_check import Event, Producer
from demo.waiting import wait_until
from tests.support.compressed_pipeline import CONTENT
from tests.support.deployed import deploy, run_command
from tests.support.projects import SHARED_BUILDS, synthesize_project

HANDLER = """
import hashlib, os

import anycrc.crc, isal.isal_zlib
from claim_check import Table


def handle(message, tx):
    sha256 = hashlib.sha256(message.read()).hexdigest()
    files = [module.__file__ for module in (anycrc.crc, isal.isal_zlib)]
    row = {"pk": sha256, "files": files, "handler": __file__}
    tx.put(Table(os.environ["INVOICES_TABLE"], partition_key="pk"), row)
"""


def test_a_function_imports_the_compiled_packages_from_its_asset(embedded_aws, tmp_path, monkeypatch):
    aws = embedded_aws
    project = tmp_path / "project"
    run_command(aws, "init", str(project)).check_returncode()
    (project / "invoices" / "handler.py").write_text(HANDLER)
    deploy(aws, synthesize_project(project, tmp_path / "assembly", SHARED_BUILDS))

    for name, value in aws.environment().items():
        monkeypatch.setenv(name, value)
    published = Producer.from_stack("Invoices").publish(Event("File", tenant_id="acme", payload=CONTENT))
    assert published.payload.compression == "gzip"
    (table,) = (name for name in aws.dynamodb.list_tables()["TableNames"] if "Inbox" not in name)
    (row,) = wait_until(lambda: aws.dynamodb.scan(TableName=table)["Items"], what="the file's row")

    assert row["pk"]["S"] == hashlib.sha256(CONTENT).hexdigest()
    asset = Path(row["handler"]["S"]).parents[1]
    assert [Path(file["S"]).is_relative_to(asset) for file in row["files"]["L"]] == [True] * 2
