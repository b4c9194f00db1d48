"""See `advice`."""

from __future__ import annotations

from claim_check_ops.operations.events.advice import *  # noqa: F403 - a stopgap
