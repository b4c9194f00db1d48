"""Assets are built only for the stacks in ``aws:cdk:bundling-stacks``, which ``cdk ls`` and template tests set."""

import json
import re
import subprocess

import aws_cdk as cdk
from aws_cdk.assertions import Template

from claim_check_cdk import ClaimCheckFunction
from claim_check_cdk.packaging.bundling import bundle, placeholder

BUNDLING_STACKS = "aws:cdk:bundling-stacks"


def test_a_stack_without_bundling_starts_no_installer(tmp_path, monkeypatch):
    lock = tmp_path / "requirements.lock"
    lock.write_text("never-installed==1.0")
    stack = cdk.Stack(cdk.App(context={BUNDLING_STACKS: [], "claim-check:build-dir": str(tmp_path)}), "Stack")
    monkeypatch.delattr(subprocess, "run")
    ClaimCheckFunction(stack, "Function", requirements_lock=lock)
    Template.from_stack(stack).resource_count_is("AWS::Lambda::Function", 1)


def test_only_listed_stacks_are_bundled_and_templates_differ_only_in_the_asset_hash():
    app = cdk.App(context={BUNDLING_STACKS: ["Named"]})
    stacks = [cdk.Stack(app, "Named"), cdk.Stack(app, "Other")]
    assert [ClaimCheckFunction(stack, "Function").bundle for stack in stacks] == [bundle(), placeholder()]
    named, other = (json.dumps(Template.from_stack(stack).to_json()) for stack in stacks)
    asset = re.compile(r"[0-9a-f]{64}\.zip")
    assert named != other
    assert asset.sub("", named) == asset.sub("", other)
