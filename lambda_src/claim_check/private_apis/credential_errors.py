"""Recognizes a failure to renew AWS credentials, for which botocore has no common exception class.

It raises a plain `RuntimeError` for expired credentials, and passes on any error from their source, such as a missing
token file or a denied ``AssumeRole``.

The AWS adapters must not convert these errors. An outbox relay shares the adapters, and would then count the failure
against each of its rows instead of stopping.
"""

import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from claim_check.errors import ClaimCheckError

CHECK_SOURCE: Final = (
    "check the source of the AWS credentials, such as your sign-in, or the profile's role or credential_process"
)

LAPSED: Final = "CredentialsLapsed"
"""The ``_aws_code`` of a send whose credentials have expired or couldn't be renewed, whichever code reported that."""


def is_expiry(error: BaseException) -> bool:
    """Return whether botocore raised an error because its source has only expired credentials."""
    return isinstance(error, RuntimeError) and "credentials are still expired" in str(error)


def is_from_renewal(error: BaseException) -> bool:
    modules = (frame.f_globals.get("__name__") for frame, _ in traceback.walk_tb(error.__traceback__))
    return "botocore.credentials" in modules


@contextmanager
def credential_errors_as(error_class: type[ClaimCheckError]) -> Iterator[None]:
    """Convert a failure to renew credentials. The original message is left out, because it could quote a secret."""
    try:
        yield
    except Exception as error:
        if is_expiry(error):
            raise error_class(
                "the AWS credentials have expired. Fix: sign in again. If you exported them, restart the process with "
                "new ones, or unset AWS_ACCESS_KEY_ID and use a profile, whose credentials are renewed"
            ) from error
        if is_from_renewal(error):
            raise error_class(
                f"the AWS credentials could not be renewed ({type(error).__name__}). Fix: {CHECK_SOURCE}"
            ) from error
        raise
