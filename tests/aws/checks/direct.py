"""Calls AWS through the library's direct client, without the fallback to boto3 that would hide a rejection."""

from urllib3.exceptions import HTTPError

from claim_check.aws.direct_client import DirectClient, _RejectedError
from claim_check.aws.session import shared
from tests.aws.runner import Mismatch, Undecided

_ATTEMPTS = 5


def direct_call(service, operation, **parameters):
    """Send a request, which must be safe to repeat. Retry it after a connection error or a server error."""
    direct = DirectClient(shared(), service)
    if not direct._may_bypass_client():
        raise Undecided("The direct client isn't used behind a proxy.")
    for _ in range(_ATTEMPTS):
        try:
            return direct._call_directly(operation, parameters)
        except _RejectedError as error:
            raise Mismatch(f"{operation}: {error}") from error
        except (HTTPError, OSError, ValueError) as error:
            failure = error
    raise Mismatch(f"{operation} failed {_ATTEMPTS} times, most recently with: {failure}") from failure
