"""``claim-check verify``, which sends test events through a deployed stack and checks their outcomes.

Consumers and ingests process a test event as usual, except that they don't call the handler. See `TEST_PREFIX` and
`VERIFICATION` for how they recognize a test event.
"""

from claim_check_ops.verify.command import verify
from claim_check_ops.verify.consumers import record_of
from claim_check_ops.verify.events import TENANT

__all__ = ["TENANT", "record_of", "verify"]
