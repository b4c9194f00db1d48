"""To be deleted once its importers have moved."""

from claim_check.telemetry import span, trace_context, trace_error  # noqa: F401 - forwarded
