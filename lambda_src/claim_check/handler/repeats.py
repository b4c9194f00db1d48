"""To be deleted once its importers have moved."""

from claim_check.handler.call_loop import CallLoop as Repeats  # noqa: F401 - forwarded
