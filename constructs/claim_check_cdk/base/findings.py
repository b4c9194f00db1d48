"""Reports what the constructs find wrong with an app, as errors, warnings, and info messages that each have an ID.

Users acknowledge a finding as ``claim-check:<ID>``, so an ID must never change. docs/reference/template-rules.md lists
them all.
"""

from enum import Enum, auto
from typing import Final
from uuid import uuid4

from aws_cdk import Annotations
from constructs import IConstruct

from claim_check_cdk.base.shared import app_of
from claim_check_cdk.base.validation import refuse_at_synth


class Severity(Enum):
    """How serious a finding is. An error fails synthesis, unless it's acknowledged."""

    ERROR = auto()  # The app itself shows that data would be lost, leaked, or applied wrongly, or the stack can't work.
    WARNING = auto()  # Synthesis can't see enough, or the cost is only time or money.
    INFO = auto()  # Nothing needs to change.


_WARNINGS: Final = {
    "access-logs", "archive-lifecycle", "asset-size", "consumer-environment", "cors", "database-network",
    "dependencies", "handler-table", "idle-alias", "imported-bucket", "imported-queue", "imported-table", "key-policy",
    "new-account-memory", "producer-environment", "producer-runtime", "proxy-connections", "queue-policy",
    "replaced-filter", "resource-policy", "retry-for", "secret-name", "turn-connections", "unverified",
    "visibility-timeout", "vpc-endpoints", "worker-storage",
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


_errors: Final[set[tuple[IConstruct, str, str, str]]] = set()
"""The errors reported so far, so that each is printed once. An imported construct is known only by its path."""


def report(construct: IConstruct, finding_id: str, text: str, *, severity: Severity | None = None) -> None:
    """Report a finding on a construct. ``severity`` is for a case that is less serious than its ID's usual."""
    if annotate(construct, finding_id, text, severity) is Severity.ERROR:
        key = (app_of(construct), construct.node.path, finding_id, text)
        if key not in _errors:
            _errors.add(key)
            refuse_at_synth(construct, lambda: unless_acknowledged(construct, finding_id, text))


def annotate(construct: IConstruct, finding_id: str, text: str, severity: Severity | None) -> Severity:
    """Add a finding to a construct's messages, and return its severity.

    The CDK can't acknowledge an error, so it's added as a warning. Fail synthesis with `unless_acknowledged`.
    """
    severity = severity or severity_of(finding_id)
    # The CDK applies an earlier acknowledgment on the app only to the app itself, where no message is shown.
    app = app_of(construct)
    count = len(app.node.metadata)
    Annotations.of(app).add_info_v2(f"claim-check:{finding_id}", uuid4().hex)
    if len(app.node.metadata) > count:
        annotations = Annotations.of(construct)
        add = annotations.add_info_v2 if severity is Severity.INFO else annotations.add_warning_v2
        add(f"claim-check:{finding_id}", text)
    return severity


def unless_acknowledged(construct: IConstruct, finding_id: str, text: str) -> list[str]:
    """Return the message for an annotated error, or none if it has been acknowledged, before or afterward.

    The CDK can't say whether an ID is acknowledged, but it leaves an acknowledged warning out of the metadata.
    """
    message = f"{text} [ack: claim-check:{finding_id}]"
    return [message] if any(entry.data == message for entry in construct.node.metadata) else []
