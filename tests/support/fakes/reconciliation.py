"""The checkpoint of a reconciliation, in memory."""

from dataclasses import dataclass, field

from claim_check.testing.faults import Faults


@dataclass
class FakeCheckpoint:
    """A `Checkpoint` with a lease. Calls: ``take`` and ``save``."""

    faults: Faults = field(default_factory=Faults)
    state: str = ""
    owner: str = ""
    until: float = 0.0

    def take(self, *, owner: str, now: float, until: float) -> str | None:
        with self.faults.around("take"):
            if self.until > now and self.owner != owner:
                return None
            self.owner, self.until = owner, until
            return self.state

    def save(self, state: str, *, owner: str, until: float) -> bool:
        """Write if the lease is ours."""
        with self.faults.around("save"):
            if self.owner != owner:
                return False
            self.state, self.until = state, until
            return True
