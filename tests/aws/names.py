"""The names that the app, the checks, and the cleanup share."""

import re
import secrets

DESCRIPTION = "A temporary stack from make test-aws in claim-check-sqs"
DROPPED_PREFIX = "dropped/"
UPGRADED_PREFIX = "upgraded/"
OBSERVED_PREFIX = "observed/"
OBSERVED_SOURCE = "claim-check-test.observed"

AWKWARD = "+ %41ü"
"""Text that changes if it's URL-encoded or decoded by mistake."""

RUN_NAME = re.compile(r"cc-test-[0-9a-f]{10}")
"""A run's stack name. It's short, so that CloudFormation doesn't truncate it in the names that it generates."""


def new_run_name():
    return f"cc-test-{secrets.token_hex(5)}"


def asset_prefix(name):
    """Return the run's own folder in the bootstrap bucket."""
    return f"{name}/"
