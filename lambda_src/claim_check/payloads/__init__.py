"""Stores payloads in S3 with conditional, checksummed writes and verified reads.

`PayloadStore` offers this storage on its own, without a queue or a table.
"""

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
