"""Writes payloads to S3 once, and verifies them as they're read. Start at `writer` and `download`."""

from claim_check.messages.payload_kinds import Claim
lazy from claim_check.payloads.store import PayloadStore

__all__ = ["Claim", "PayloadStore"]
