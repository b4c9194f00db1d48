"""To be deleted once its importers have moved."""

from claim_check.consume.policy import ScheduledFailure, ScheduledPause, ScheduledRetry  # noqa: F401 - forwarded
