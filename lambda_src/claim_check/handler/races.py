"""To be deleted once its importers have moved."""

from claim_check.handler.commit import MAX_CALLS  # noqa: F401 - forwarded
