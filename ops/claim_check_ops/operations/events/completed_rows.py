"""See `lookup`."""

from __future__ import annotations

from claim_check_ops.operations.events.lookup import some_completed_rows

__all__ = ["some_completed_rows"]
