"""See `claim_check.foreign.reading`."""

from claim_check.foreign.reading import as_spelled

__all__ = ["as_spelled"]
