"""See `claim_check.foreign.spellings`."""

from claim_check.foreign.spellings import BYTE_ORDER_MARK

__all__ = ["BYTE_ORDER_MARK"]
