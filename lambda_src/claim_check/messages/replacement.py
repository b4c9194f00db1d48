"""See `dropped_files`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claim_check.messages.dropped_files import dropped_file, is_compared_file
from claim_check.spec.wire_format import ORIGINAL, REPLACEMENT

if TYPE_CHECKING:
    from claim_check.messages.delivery import Delivery

__all__ = ["ORIGINAL", "REPLACEMENT", "dropped_file", "is_compared_file", "replacement_note"]


def replacement_note(delivery: Delivery) -> Any:
    """See `Delivery.replacement_note`."""
    return delivery.replacement_note
