"""To be deleted once its importers have moved."""

from claim_check.errors import retry_after_seconds  # noqa: F401 - forwarded
