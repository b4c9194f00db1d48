"""The report that lists what ``claim-check erase`` deleted and what it left."""

from __future__ import annotations

import time
from collections import Counter
from dataclasses import dataclass, field
from importlib.metadata import version
from typing import Final

from claim_check_ops.shell import terminal

_NOT_REACHED: Final = (
    "messages in flight or in queues",
    "events in the undelivered queue of a subscription, rule, or producer function, which keeps them for 14 days",
    "logs and traces",
    "backups",
    "your own tables and buckets",
)


@dataclass(kw_only=True)
class ErasureReport:
    """The result of an erasure. Its only personal data is the tenant ID, ``unmatched_ids``, and ``senders_objects``.

    Attributes:
        deleted: The number of items deleted from each store, or that a dry run would delete.
        not_deleted: Data that should have been deleted but wasn't, and needs the operator's attention.
        not_reached: Data that is outside the command's scope.
        unmatched_ids: The values of ``--id`` that matched nothing. It's empty if the run was interrupted.
        senders_objects: The bucket and key of each payload that remains in another producer's bucket.
    """

    command: str = f"claim-check erase {version('claim-check-sqs')}"
    tenant_id: str
    event_hashes: list[str] = field(default_factory=list)
    dry_run: bool
    started_at: str = field(default_factory=lambda: terminal.iso(time.time()))
    ended_at: str | None = None
    deleted: Counter[str] = field(default_factory=Counter)
    not_deleted: list[str] = field(default_factory=list)
    not_reached: list[str] = field(default_factory=lambda: list(_NOT_REACHED))
    unmatched_ids: list[str] = field(default_factory=list)
    senders_objects: set[tuple[str, str]] = field(default_factory=set)
