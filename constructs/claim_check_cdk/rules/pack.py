"""Runs every rule on the records that it's for, and reports the findings."""

import importlib
import pkgutil
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import batched
from pathlib import Path
from typing import Any, Final, cast

from aws_cdk import DefaultTokenResolver, StringConcat, Tokenization
from constructs import IConstruct

from claim_check_cdk.base.findings import Severity, annotate, report, unless_acknowledged
from claim_check_cdk.base.records import Record, packs
from claim_check_cdk.base.shared import stage_of
from claim_check_cdk.base.templates import Templates
from claim_check_cdk.base.tokens import at_synth
from claim_check_cdk.rules.findings import ConstructFinding, Finding, warns_if_unknown
from claim_check_cdk.rules.parts import parts_of

_RECORDS_PER_CALLBACK: Final = 5

_rules: Final[list[tuple[type[Record], Callable[..., Iterable[Any]]]]] = []


def rule[Check: Callable[..., Iterable[Finding | ConstructFinding]]](kind: type[Record]) -> Callable[[Check], Check]:
    """Decorate a function so that synthesis calls it with a stage's final templates, and each record of this kind."""

    def add(check: Check) -> Check:
        _rules.append((kind, warns_if_unknown(cast("Any", check))))
        return check

    return add


def turn_on() -> None:
    """Load the rules from every module in this folder, and have them check each stage that has a record."""
    for module in pkgutil.iter_modules([str(Path(__file__).parent)]):
        importlib.import_module(f"{__package__}.{module.name}")
    packs.append(_check_stage)


def _check_stage(templates: Templates, records: Sequence[Record]) -> Iterator[str]:
    findings: list[Finding | ConstructFinding] = []

    def check_all(some: Sequence[Record]) -> None:
        for one in some:
            findings.extend(found for kind, check in _rules if isinstance(one, kind) for found in check(templates, one))

    for some in batched([*parts_of(templates.stage), *records], _RECORDS_PER_CALLBACK):
        _in_own_callback(templates.stage, partial(check_all, some))
    for finding in _distinct(one for one in findings if isinstance(one, Finding)):
        yield from _errors_of(finding.resource.construct, finding.rule, str(finding), finding.severity)
    for other in (one for one in findings if isinstance(one, ConstructFinding)):
        # The CDK validates a stage before the constructs in it, so those can still fail under their own paths.
        if other.construct is not templates.stage and stage_of(other.construct) is templates.stage:
            report(other.construct, other.rule, other.text, severity=other.severity)
        else:
            yield from _errors_of(other.construct, other.rule, other.text, other.severity)


def _in_own_callback(scope: IConstruct, action: Callable[[], None]) -> None:
    """Have jsii call ``action``. Its stack grows with each request in one callback, and overflows in a large app."""
    Tokenization.resolve(at_synth(action), scope=scope, resolver=DefaultTokenResolver(StringConcat()))


def _distinct(findings: Iterable[Finding]) -> Iterable[Finding]:
    """Drop repeated findings. Of several minimums for one value, keep the highest."""
    distinct: dict[object, Finding] = {}
    for finding in sorted(findings, key=lambda finding: -(finding.least or 0)):
        limit = None if finding.least else finding.limit
        distinct.setdefault(finding.cause or (finding.rule, finding.resource, finding.value, limit), finding)
    return distinct.values()


def _errors_of(construct: IConstruct, finding_id: str, text: str, severity: Severity | None) -> list[str]:
    """Annotate a construct with a finding, and return the error with which its stage fails, if any."""
    is_error = annotate(construct, finding_id, text, severity) is Severity.ERROR
    return unless_acknowledged(construct, finding_id, text) if is_error else []
