"""The default retention. The constructs never read this constant, so it can't agree with a mistake in their formula."""

from claim_check.spec.limits import DEFAULT_PAYLOAD_DAYS

RETENTION_DAYS = DEFAULT_PAYLOAD_DAYS
"""How long a default pipeline keeps payloads and inbox rows."""
