"""Errors that test handlers raise."""

from claim_check.errors import PermanentError


class Unreadable(PermanentError):
    """A permanent failure with an application-defined error code."""

    code = "Unreadable"
