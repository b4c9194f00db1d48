"""Refuses cdk-nag 2, which pip can't rule out, because cdk-nag is optional."""

import sys
from collections.abc import Iterator
from importlib import metadata
from typing import Final

from aws_cdk import Aspects

from claim_check_cdk.base.records import UsedStack
from claim_check_cdk.base.shared import stage_of
from claim_check_cdk.base.templates import Templates
from claim_check_cdk.rules.findings import ConstructFinding
from claim_check_cdk.rules.pack import rule

_PROBLEM: Final = (
    "cdk-nag 2 can't read the constructs' acknowledgments, so it would report their resources. Fix: install "
    "'cdk-nag>=3.0.2', and add each pack with cdk.Validations.of(app).add_plugins(AwsSolutionsChecks(app)) instead of "
    "as an aspect. Replace your NagSuppressions with "
    "cdk.Validations.of(construct).acknowledge(cdk.Acknowledgment(id=…, reason=…))."
)


@rule(UsedStack)
def check_nag_version(templates: Templates, used: UsedStack) -> Iterator[ConstructFinding]:
    """Report a pack of cdk-nag 2 that checks this stack. One that is only installed does no harm."""
    nag = sys.modules.get("cdk_nag")
    if nag is None or not metadata.version("cdk-nag").startswith("2."):
        return
    scopes = [scope for scope in used.first.node.scopes if stage_of(scope) is templates.stage]
    if any(isinstance(aspect, nag.NagPack) for scope in scopes for aspect in Aspects.of(scope).all):
        yield ConstructFinding("cdk-nag-version", templates.stage, _PROBLEM)
