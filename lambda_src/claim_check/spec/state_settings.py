"""The settings that the CDK constructs and `EventStates` share.

They give the inbox's location, and list the attributes that `EventStates` reads from an inbox row.
"""

from dataclasses import dataclass
from typing import ClassVar, Final

from claim_check.spec.environment import SETTING_PREFIX, Settings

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
"""The only inbox attributes that `EventStates` reads. They exclude the message, error text, and payload location.

Deployed IAM policies list these attributes, and deny a request for any other.
"""


@dataclass(frozen=True, kw_only=True)
class StateSettings(Settings):
    """The settings for `EventStates`.

    Their environment variables have a separate prefix, so that the ``claim-check`` CLI doesn't mistake a function that
    only reads states for a consumer.

    Attributes:
        consumer: The name of the consumer whose events you're asking about.
        table: Where its inbox is: a DynamoDB table name or a PostgreSQL database URL.
    """

    prefix: ClassVar[str] = f"{SETTING_PREFIX}STATE_"
    _fix_if_unset = "set the variables of pipeline.state_environment(), or use EventStates.from_stack in a script"

    consumer: str
    table: str
