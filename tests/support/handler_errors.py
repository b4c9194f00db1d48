"""Errors that test handlers raise."""

from __future__ import annotations

from claim_check.errors import PermanentError


class Unreadable(PermanentError):
    """A permanent failure with an application-defined error code."""

    code = "Unreadable"
