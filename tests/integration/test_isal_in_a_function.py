"""A new project's function reads with isal once its owner adds the package, as the publishing guide describes."""

import hashlib
import re
import subprocess
import sys
from pathlib import Path

from claim_check import Event, Producer
from demo.waiting import wait_until
from tests.support.compressed_pipeline import CONTENT
from tests.support.deployed import deploy, run_command
from tests.support.pages import DOCS
from tests.support.projects import SHARED_BUILDS, synthesize_project
from tests.support.unlocked_packages import EXCLUDE_NEWER

HANDLER = """
import hashlib, os, sys

from claim_check import Table


def handle(message, tx):
    sha256 = hashlib.sha256(message.read()).hexdigest()
    isal = getattr(sys.modules.get("isal"), "__file__", "")
    row = {"pk": sha256, "isal": isal, "handler": __file__}
    tx.put(Table(os.environ["INVOICES_TABLE"], partition_key="pk"), row)
"""


def add_isal(project):
    guide = (DOCS / "guides" / "publishing.md").read_text(encoding="utf-8")
    (project / "requirements.in").write_text(re.search(r"`(isal>=[\d.]+)`", guide)[1])
    lock = ["pip", "compile", "--universal", "--generate-hashes", "requirements.in", "-o", "requirements.lock"]
    subprocess.run([sys.executable, "-m", "uv", "--quiet", *lock, *EXCLUDE_NEWER], cwd=project, check=True)
    stack = project / "invoices_stack.py"
    stack.write_text(stack.read_text().replace("compression=", 'requirements_lock="requirements.lock", compression='))


def test_a_function_reads_with_the_isal_in_its_own_requirements(embedded_aws, tmp_path, monkeypatch):
    aws = embedded_aws
    project = tmp_path / "project"
    run_command(aws, "init", str(project)).check_returncode()
    (project / "invoices" / "handler.py").write_text(HANDLER)
    add_isal(project)
    deploy(aws, synthesize_project(project, tmp_path / "assembly", SHARED_BUILDS))

    for name, value in aws.environment().items():
        monkeypatch.setenv(name, value)
    published = Producer.from_stack("Invoices").publish(Event("File", tenant_id="acme", payload=CONTENT))
    assert published.payload.compression == "gzip"
    (table,) = (name for name in aws.dynamodb.list_tables()["TableNames"] if "Inbox" not in name)
    (row,) = wait_until(lambda: aws.dynamodb.scan(TableName=table)["Items"], what="the file's row")

    assert row["pk"]["S"] == hashlib.sha256(CONTENT).hexdigest()
    asset = Path(row["handler"]["S"]).parents[1]
    assert Path(row["isal"]["S"]) == asset / "isal" / "__init__.py"
