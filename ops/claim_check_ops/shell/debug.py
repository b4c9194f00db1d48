"""``--debug``, which prints one line for each AWS request. Unlike botocore's log, it has no headers or bodies."""

import sys
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import botocore.session

from claim_check_ops.shell.aws import without_credentials
from claim_check_ops.shell.progress_line import progress_hidden
from claim_check_ops.shell.text import printable


def print_requests(session: botocore.session.Session) -> None:
    """Print the outcome of every attempt by a session's clients, including those that fetch its credentials."""
    hook: Any = _print_request
    session.register("response-received", hook)


def _print_request(
    *,
    event_name: str,
    context: Mapping[str, Any],
    parsed_response: Mapping[str, Any] | None,
    exception: Exception | None,
    **_: object,
) -> None:
    operation = event_name.partition(".")[2]
    outcome = type(exception).__name__ if parsed_response is None else _outcome(parsed_response)
    line = printable(f"debug: {operation} {context.get('client_region')} {outcome}")
    with suppress(OSError), progress_hidden():  # a closed pipe must not fail a request that AWS has carried out
        sys.stderr.write(f"{line}\n")


def _outcome(response: Mapping[str, Any]) -> str:
    metadata = response.get("ResponseMetadata", {})
    status = f"{metadata.get('HTTPStatusCode')} {metadata.get('RequestId') or '-'}"
    error = response.get("Error", {})
    code = str(error.get("Code") or "")
    if not code or code.isdecimal():  # without a code from AWS, botocore's message is the response's body
        return status
    return without_credentials(f"{status} {code}: {error.get('Message') or '-'}")
