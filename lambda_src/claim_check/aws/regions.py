"""Extracts the Region from a queue URL or an ARN. SQS ignores a queue URL's host, so the client's Region must match."""

import re
from functools import lru_cache
from typing import Final

from claim_check.spec.domains import AWS_DOMAIN

_REGION: Final = r"([a-z]+(?:-[a-z]+)+-\d+)"
_DOMAIN: Final = rf"(?:{AWS_DOMAIN}|api\.aws|api\.amazonwebservices\.(?:com\.cn|eu))"  # with the dual-stack ones
_HOST_END: Final = r"(?::\d+)?(?:/|$)"
_WITH_REGION: Final = (
    rf"https?://(?:[\w.-]+\.)?sqs(?:-fips)?\.{_REGION}\.(?:vpce\.)?{_DOMAIN}{_HOST_END}"
    rf"|https?://{_REGION}\.queue\.{_DOMAIN}{_HOST_END}"
    rf"|arn:[\w-]+:[\w-]+:([\w-]+):"
)
_OLDEST_HOST: Final = rf"https?://queue\.amazonaws\.com{_HOST_END}"


@lru_cache
def region_of(address: str) -> str | None:
    """Return the Region in an ARN, queue URL, or SQS endpoint. Return None for other hosts, such as the emulator."""
    address = address.strip().lower()
    if match := re.match(_WITH_REGION, address):
        return "".join(match.groups(default=""))
    if re.match(_OLDEST_HOST, address):
        return "us-east-1"
    return None
