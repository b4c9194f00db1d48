"""To be deleted once its importers have moved."""

from claim_check.runtime import blocking_call  # noqa: F401 - forwarded
