"""To be deleted once its importers have moved."""

from claim_check.handler.transaction import DuplicateEvents, StagedAgain, current_duplicates  # noqa: F401 - forwarded
