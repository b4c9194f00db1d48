"""What the constructs and `EventStates` agree on: where an inbox is, and which part of its rows is read."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar, Final

from claim_check.environment import SETTING_PREFIX, Settings

STATE_ATTRIBUTES: Final = (
    "pk",
    "state",
    "consumer",
    "sqsMessageId",
    "fingerprint",
    "leaseUntil",
    "attempts",
    "attemptsSpent",
    "lastCode",
    "updatedAt",
)
"""All that is read of an inbox row: neither its kept message, nor the text of an error, nor where its payload is.

Deployed policies list these, and deny a request for any other.
"""


@dataclass(frozen=True, kw_only=True)
class StateSettings(Settings):
    """Settings of `EventStates`.

    They have their own prefix, so that ``claim-check`` does not mistake a function that reads states for a consumer.

    Attributes:
        consumer: The name of the consumer whose events you're asking about.
        table: Where its inbox is: a DynamoDB table name or a PostgreSQL database URL.
    """

    prefix: ClassVar[str] = f"{SETTING_PREFIX}STATE_"

    consumer: str
    table: str
