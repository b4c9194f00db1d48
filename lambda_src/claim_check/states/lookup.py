"""See `query`."""

from claim_check.states.query import idempotency_keys

__all__ = ["idempotency_keys"]
