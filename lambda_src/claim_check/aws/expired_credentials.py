"""Turns the bare `RuntimeError` that botocore raises for expired credentials into an ordinary botocore error.

botocore raises it if the source has no newer credentials, as when ``AWS_CREDENTIAL_EXPIRATION`` has passed.
"""

from __future__ import annotations

from typing import Any

from botocore.exceptions import BotoCoreError


class ExpiredToken(BotoCoreError, RuntimeError):
    """Has the name of AWS's error code for expired credentials, so that both are classified and explained alike."""

    fmt = "The AWS credentials have expired"


def raise_expired_token(credentials: Any) -> None:
    """Make refreshable credentials raise `ExpiredToken` once they've expired. Repeating this call has no effect."""
    refresh = getattr(type(credentials), "_refresh", None)  # private, and Lambda can update botocore at any time
    if refresh is None:
        return

    def checked_refresh(*arguments: object, **options: object) -> object:
        try:
            return refresh(credentials, *arguments, **options)
        except RuntimeError as error:
            if type(error) is RuntimeError and credentials.refresh_needed(refresh_in=0):
                raise ExpiredToken from error
            raise

    vars(credentials)["_refresh"] = checked_refresh
