"""The default retention, as a literal: a value taken from the product would agree with any mistake in it."""

RETENTION_DAYS = 39
"""How long a default pipeline keeps payloads and inbox rows."""
