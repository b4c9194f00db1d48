"""Reports what the constructs find wrong with an app, as errors, warnings, and info messages that each have an ID.

Users acknowledge a finding as ``claim-check:<ID>``, so an ID must never change. docs/reference/template-rules.md lists
them all.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from enum import Enum, auto
from typing import Final

from aws_cdk import Annotations
from constructs import IConstruct

from claim_check_cdk.base.validation import fail_synthesis, validate_at_synth


class Severity(Enum):
    """How serious a finding is. An error fails synthesis, unless it's acknowledged."""

    ERROR = auto()  # The app itself shows that data would be lost, leaked, or applied wrongly, or the stack can't work.
    WARNING = auto()  # Synthesis can't see enough, or the cost is only time or money.
    INFO = auto()  # Nothing needs to change.


_WARNINGS: Final = {
    "access-logs", "archive-lifecycle", "asset-size", "consumer-environment", "cors", "database-network",
    "dependencies", "handler-table", "idle-alias", "imported-bucket", "imported-queue", "imported-table", "key-policy",
    "new-account-memory", "producer-environment", "proxy-connections", "queue-policy", "replaced-filter",
    "resource-policy", "retry-for", "secret-name", "turn-connections", "unverified", "visibility-timeout",
    "vpc-endpoints", "worker-storage",
}  # fmt: skip
_INFOS: Final = {
    "fair-queues", "imported-alarm-topic", "no-bytecode", "recursive-loop", "route-order", "service-name",
    "unused-memory",
}  # fmt: skip


def severity_of(finding_id: str) -> Severity:
    """Return a finding's usual severity. An ID can end with a detail, as in ``key-policy:sns.amazonaws.com``."""
    name = finding_id.partition(":")[0]
    if name in _INFOS:
        return Severity.INFO
    return Severity.WARNING if name in _WARNINGS else Severity.ERROR


def report(construct: IConstruct, finding_id: str, text: str, *, severity: Severity | None = None) -> None:
    """Report a finding, even during synthesis. ``severity`` is for a case that is less serious than its ID's usual."""
    full_id = f"claim-check:{finding_id}"
    severity = severity or severity_of(finding_id)
    if severity is Severity.INFO:
        Annotations.of(construct).add_info_v2(full_id, text)
        return
    Annotations.of(construct).add_warning_v2(full_id, text)
    if severity is Severity.ERROR:
        message = f"{text} [ack: {full_id}]"
        fail_synthesis(construct, message, unless=lambda: _is_acknowledged(construct, full_id, text))


def _is_acknowledged(construct: IConstruct, full_id: str, text: str) -> bool:
    """Return whether a warning that was added to a construct has been acknowledged, before or afterward.

    The CDK can't acknowledge an error, or say whether an ID is acknowledged. But it leaves an acknowledged warning out
    of the metadata. An earlier acknowledgment on the app counts only for the app itself, so that is asked separately.
    """

    def is_left_out(scope: IConstruct) -> bool:
        return all(entry.data != f"{text} [ack: {full_id}]" for entry in scope.node.metadata)

    if is_left_out(construct):
        return True
    Annotations.of(construct.node.root).add_warning_v2(full_id, text)
    return is_left_out(construct.node.root)


def report_at_synth(
    construct: IConstruct, finding_id: str, problems: Callable[[], Iterable[str]], *, severity: Severity | None = None
) -> None:
    """Call ``problems`` at synthesis, once the whole app is defined, and report each text that it returns."""

    def report_all() -> list[str]:
        for text in problems():
            report(construct, finding_id, text, severity=severity)
        return []

    validate_at_synth(construct, report_all)
