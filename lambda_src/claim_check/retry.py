"""To be deleted once its importers have moved."""

from claim_check.runtime import DEDUPLICATION_SECONDS, LONGEST_CALL_SECONDS, Retry  # noqa: F401 - forwarded
