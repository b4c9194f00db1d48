"""What a command was told to work on."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass
from typing import TYPE_CHECKING

from claim_check.errors import InvalidSetting

if TYPE_CHECKING:
    from claim_check_ops.dlq.messages import DeadLetteredMessage


@dataclass(frozen=True, slots=True)
class Selection:
    """Criteria for messages; empty ones match all. Ages are in seconds since the message was dead-lettered.

    ``errors`` are parts of the error's text that do not end within a number: line 4 is not line 42.
    """

    reasons: Collection[str] | None = None
    errors: Collection[str] | None = None
    tenants: Collection[str] | None = None
    types: Collection[str] | None = None
    ids: Collection[str] | None = None
    older_than: float | None = None
    newer_than: float | None = None

    def matches(self, message: DeadLetteredMessage, *, now: float) -> bool:
        """Whether a message meets all criteria."""
        age = now - message.dead_lettered_at
        return (
            (not self.reasons or message.reason in self.reasons)
            and (
                not self.errors
                or any(re.search(rf"{re.escape(part)}(?!(?<=\d)\d)", message.error) for part in self.errors)
            )
            and (not self.tenants or message.tenant_id in self.tenants)
            and (not self.types or message.event_type in self.types)
            and (not self.ids or not message.ids.isdisjoint(self.ids))
            and (self.older_than is None or age > self.older_than)
            and (self.newer_than is None or age <= self.newer_than)
        )

    def without_match(self, others: Counter[tuple[str, str, str]]) -> InvalidSetting:
        """The error if it matches no message, with the kinds that there are."""
        kinds = "; ".join(", ".join(kind) for kind, _ in others.most_common(10))
        return InvalidSetting(f"None of {others.total()} messages is selected. Reasons, tenants and types are: {kinds}")
