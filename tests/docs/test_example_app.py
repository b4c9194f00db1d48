"""The example app is as the manual describes it. The template tests leave these facts open, for those who change it."""

import json
import re
import runpy
from functools import partial
from pathlib import Path
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk.assertions import Template

import app
from docs import generate_costs
from stacks import plain_stack
from stacks.examples import __main__ as examples
from stacks.examples.documents_stack import DocumentsStack
from stacks.settings import Settings
from tests.releases.resources import stateful_resources
from tests.support.pages import DOCS
from tests.support.templates import PROJECT, app_context, new_app


def test_the_repository_has_two_plain_stacks_and_six_examples(development: Path) -> None:
    artifacts = json.loads((development / "manifest.json").read_text())["artifacts"]
    names = {stack: artifacts[stack]["properties"]["stackName"] for stack in generate_costs.stacks_of(development)}
    stacks = ("Documents", "Evidence", "Fifo", "Ingest", "Orders", "Plain", "Sales", "Wallet")
    assert names == {stack: f"claim-check-{stack.lower()}-development" for stack in stacks}


@pytest.mark.parametrize(
    "page, stacks",
    [(None, {"Plain", "Fifo"}), ("example-stacks.md", {"Documents", "Evidence", "Ingest", "Orders", "Wallet"})],
    ids=["app", "examples"],
)
def test_each_app_has_only_its_own_stacks(tmp_path: Path, monkeypatch, page, stacks) -> None:
    """The stacks are left empty here, because ``development`` synthesizes all of them."""
    for kind in (*vars(app).values(), *vars(examples).values()):
        if isinstance(kind, type) and issubclass(kind, cdk.Stack):
            monkeypatch.setattr(
                kind, "__init__", lambda stack, scope, name, **_: cdk.Stack.__init__(stack, scope, name)
            )
    monkeypatch.setattr(cdk, "App", partial(cdk.App, context=app_context(), outdir=str(tmp_path)))
    command = json.loads((PROJECT / "cdk.json").read_bytes())["app"]
    if page:
        command = re.search(r'--app "(.*?)"', (DOCS / "deploy" / page).read_text(encoding="utf-8"))[1]
    script = {"app.py": app.__file__, "-m stacks.examples": examples.__file__}[command.partition(" ")[2]]
    runpy.run_path(script, run_name="__main__")
    assert {file.name.partition(".")[0] for file in tmp_path.glob("*.template.json")} == stacks


def test_only_the_listed_consumers_run_batches(development: Path) -> None:
    batched = [
        f"{file.name.partition('.')[0]}/{name.partition('EventSource')[0]}"
        for file in sorted(development.glob("*.template.json"))
        for name, resource in json.loads(file.read_text())["Resources"].items()
        if resource.get("Properties", {}).get("BatchSize") == 10
    ]
    assert batched == ["Evidence/WebhooksPipeline", "Ingest/Ingest", "Wallet/Pipeline"]


def test_the_table_of_idle_costs_is_current(development: Path) -> None:
    """Fix: python docs/generate_costs.py."""
    assert generate_costs.PAGE.read_text(encoding="utf-8") == generate_costs.page(development)


def test_replacing_documents_with_the_plain_stack_removes_only_the_extras():
    plain, documents = (
        Template.from_stack(kind(new_app(), "Documents", settings=Settings(environment="development"))).to_json()
        for kind in (plain_stack.PlainStack, DocumentsStack)
    )
    extras = ("OldClients", "Reconciler")
    kept = {name: one for name, one in stateful_resources(documents).items() if not name.startswith(extras)}
    assert stateful_resources(plain) == kept
    outputs = {name for name in documents["Outputs"] if not name.startswith((*extras, "Dashboard"))}
    assert plain["Outputs"].keys() == outputs


# --- Evidence ---------------------------------------------------------------------------------------------------------
# What the evidence example's docstring says. `tests/integration/test_enforced_roles.py` runs the example.


def of_evidence(development: Path, kind: str, name: str) -> list[Any]:
    """Properties of the resources of a kind whose logical id begins with a name."""
    template = json.loads((development / "Evidence.template.json").read_text())
    found = template["Resources"].items()
    return [one["Properties"] for key, one in found if one["Type"] == kind and key.startswith(name)]


def test_indexer_can_read_only_extracted_text(development: Path) -> None:
    (policy,) = of_evidence(development, "AWS::IAM::Policy", "indexPayloadRole")
    statements = policy["PolicyDocument"]["Statement"]
    (read,) = (one for one in statements if "s3:GetObject" in one["Action"])
    assert "/payloads/tenants/*/TextExtracted/*" in json.dumps(read["Resource"])
    assert "EvidenceFiled" not in json.dumps(statements)


@pytest.mark.parametrize("name", ["register", "scan", "index", "extracttext"])
def test_no_function_role_can_read_the_evidence_files(development: Path, name: str) -> None:
    (policy,) = of_evidence(development, "AWS::IAM::Policy", f"{name}Consumer")
    readable = [one["Resource"] for one in policy["PolicyDocument"]["Statement"] if "s3:GetObject" in one["Action"]]
    assert set(re.findall(r'/payloads/[^"]*', json.dumps(readable))) <= {"/payloads/tenants/*/TextExtracted/*"}


@pytest.mark.parametrize("name", ["register", "scan", "index", "extracttext"])
def test_each_handler_has_the_default_memory_and_storage(development, name):
    (function,) = of_evidence(development, "AWS::Lambda::Function", f"{name}Consumer")
    assert (function["MemorySize"], function.get("EphemeralStorage", {"Size": 512})) == (512, {"Size": 512})


def test_documented_retention_matches_the_lifecycle_rule(development: Path) -> None:
    (bucket,) = of_evidence(development, "AWS::S3::Bucket", "Payloads")
    days = max(one.get("ExpirationInDays", 0) for one in bucket["LifecycleConfiguration"]["Rules"])
    source = (PROJECT / "stacks" / "examples" / "evidence_stack.py").read_text(encoding="utf-8")
    assert re.findall(r"that is (\d+) days", source) == [str(days)]
