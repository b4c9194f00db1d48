"""See `claim_check.inbox.message_attributes`."""

from claim_check.inbox.message_attributes import attributes_of, kept_fields

__all__ = ["attributes_of", "kept_fields"]
