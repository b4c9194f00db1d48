"""What the page about the evidence example says. `test_enforced_roles.py` runs the example."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest

from tests.support.templates import PROJECT

pytestmark = pytest.mark.integration


def resources(assembly: Path, kind: str, name: str) -> list[Any]:
    """Properties of the resources of a kind whose logical id begins with a name."""
    template = json.loads((assembly / "Evidence.template.json").read_text())
    found = template["Resources"].items()
    return [one["Properties"] for key, one in found if one["Type"] == kind and key.startswith(name)]


def test_indexer_can_read_only_extracted_text(assembly: Path) -> None:
    (policy,) = resources(assembly, "AWS::IAM::Policy", "indexPayloadRole")
    statements = policy["PolicyDocument"]["Statement"]
    (read,) = (one for one in statements if "s3:GetObject" in one["Action"])
    assert "/payloads/tenants/*/TextExtracted/*" in json.dumps(read["Resource"])
    assert "EvidenceFiled" not in json.dumps(statements)


@pytest.mark.parametrize("name", ["register", "scan", "index", "extracttext"])
def test_no_function_role_can_read_the_evidence_files(assembly: Path, name: str) -> None:
    (policy,) = resources(assembly, "AWS::IAM::Policy", f"{name}Consumer")
    readable = [one["Resource"] for one in policy["PolicyDocument"]["Statement"] if "s3:GetObject" in one["Action"]]
    assert set(re.findall(r'/payloads/[^"]*', json.dumps(readable))) <= {"/payloads/tenants/*/TextExtracted/*"}


@pytest.mark.parametrize("name", ["register", "scan", "index", "extracttext"])
def test_each_handler_has_the_default_memory_and_storage(assembly, name):
    (function,) = resources(assembly, "AWS::Lambda::Function", f"{name}Consumer")
    assert (function["MemorySize"], function.get("EphemeralStorage", {"Size": 512})) == (512, {"Size": 512})


def test_documented_retention_matches_the_lifecycle_rule(assembly: Path) -> None:
    (bucket,) = resources(assembly, "AWS::S3::Bucket", "Payloads")
    days = max(one.get("ExpirationInDays", 0) for one in bucket["LifecycleConfiguration"]["Rules"])
    source = (PROJECT / "stacks" / "examples" / "evidence_stack.py").read_text(encoding="utf-8")
    assert re.findall(r"that is (\d+) days", source) == [str(days)]
