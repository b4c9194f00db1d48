"""Writes payloads to S3 once, and verifies them as they're read. Start at `writer` and `download`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claim_check.messages.payload_kinds import Claim

if TYPE_CHECKING:
    from claim_check.payloads.store import PayloadStore

__all__ = ["Claim", "PayloadStore"]


def __getattr__(name: str) -> Any:
    """Import `PayloadStore` on first use, so that it doesn't slow down Lambda cold starts."""
    if name != "PayloadStore":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from claim_check.payloads.store import PayloadStore

    return PayloadStore
