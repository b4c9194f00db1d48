"""The example app is as the manual describes it. The template tests leave these facts open, for those who change it."""

import json
from pathlib import Path

from aws_cdk.assertions import Template

from claim_check_examples import documents
from docs import generate_costs
from stacks import plain_stack
from stacks.examples.documents_stack import DocumentsStack
from stacks.settings import Settings
from tests.releases.resources import stateful_resources
from tests.support.pages import DOCS
from tests.support.templates import call_app, new_app


def test_the_app_has_the_plain_stack_and_six_examples(development: Path) -> None:
    artifacts = json.loads((development / "manifest.json").read_text())["artifacts"]
    names = {stack: artifacts[stack]["properties"]["stackName"] for stack in generate_costs.stacks_of(development)}
    stacks = ("Documents", "Evidence", "Ingest", "Orders", "Plain", "Sales", "Wallet")
    assert names == {stack: f"claim-check-{stack.lower()}-development" for stack in stacks}


def test_the_page_counts_the_examples_that_the_app_has_by_default(tmp_path: Path) -> None:
    call_app(tmp_path)
    assert len(generate_costs.stacks_of(tmp_path).keys() - {"Plain"}) == 5
    assert "five example stacks" in (DOCS / "deploy" / "example-stacks.md").read_text(encoding="utf-8")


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


def test_the_plain_stack_runs_the_documents_handler() -> None:
    assert plain_stack.TABLE_VARIABLE == documents.DOCUMENTS_TABLE
    assert f"{documents.__name__}:{documents.handle.__name__}" == plain_stack.HANDLER


def test_replacing_documents_with_the_plain_stack_removes_only_the_extras():
    plain, documents = (
        Template.from_stack(kind(new_app(), "Documents", settings=Settings(environment="development"))).to_json()
        for kind in (plain_stack.PlainStack, DocumentsStack)
    )
    extras = ("OldClients", "Reconciler")
    kept = {name: one for name, one in stateful_resources(documents).items() if not name.startswith(extras)}
    assert stateful_resources(plain) == kept
    assert plain["Outputs"].keys() == {name for name in documents["Outputs"] if not name.startswith(extras)}
