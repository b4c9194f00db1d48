"""See `claim_check.foreign.reading`."""

from claim_check.foreign.reading import record_of, recorded_translator, without_record

__all__ = ["record_of", "recorded_translator", "without_record"]
