"""The outbox, which commits messages together with your own writes, and the relay that publishes them."""

from claim_check.outbox.adding import Staged
from claim_check.outbox.staging import Outbox

__all__ = ["Outbox", "Staged"]
