"""Webhook endpoints, with their circuit breaker state and their response history."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol

from claim_check.errors import InvalidSetting
from claim_check.spec.object_keys import is_name

FAILURES: Final = 5
"""The number of consecutive failures that opens an endpoint's circuit breaker."""

OPEN_SECONDS: Final = 30.0
"""How long a circuit breaker stays open before one delivery tries the endpoint again."""

_URL: Final = re.compile(r"https://[\w.-]+(?::(\d{1,5}))?([/?][!-~]*)?")
_WITH_LOGIN: Final = re.compile(r"https://([^/?#]*|[^/?#:]*:(?!\d+[/?#]).*)@")
"""A URL with a user name or password. The second alternative matches a password with ``/``, ``?``, or ``#``."""


def _check_url(url: str) -> None:
    """Validate an endpoint's URL. Errors never quote it, because it can contain a password or a token."""
    match = _URL.fullmatch(url)
    if match and 0 < int(match[1] or 443) < 2**16:
        return
    if match:
        problem = "has a port outside the range 1 to 65535"
    elif not url.startswith("https://"):
        problem = "does not begin with https://"
    elif _WITH_LOGIN.match(url):
        problem = "has a user name or a password, which is not supported: endpoints verify the signature of a request"
    else:
        problem = "is malformed: it needs a host name, and its path must be ASCII without spaces"
    raise InvalidSetting(f"the URL of the endpoint {problem}. Fix: use one such as https://example.com/hooks")


@dataclass(frozen=True, slots=True, kw_only=True)
class Endpoint:
    """A tenant's HTTPS endpoint.

    Attributes:
        key: The tenant's ID.
        event_types: The event types that the endpoint receives. If empty, it receives all events.
        tenant_in_id: Whether the ``webhook-id`` header depends on the tenant. The table sets this when the endpoint is
            added. It's false for endpoints that were added before version 0.7.
        failures: The number of consecutive failures.
        open_until: The earliest time for the next request, in epoch seconds. This applies only while the circuit
            breaker allows one request at a time, for example after repeated failures or a timeout.
        next_rank: The priority of the waiting delivery that the circuit breaker will let through next. A lower value
            takes precedence.
    """

    key: str
    endpoint_id: str
    url: str
    event_types: Sequence[str] = ()
    failures: int = 0
    open_until: float = 0.0
    next_rank: str | None = None
    last_answer: str | None = None
    answered_at: float = 0.0
    tenant_in_id: bool = field(default=False, compare=False)

    def __post_init__(self) -> None:
        _check_url(self.url)
        if not all(map(is_name, (self.key, self.endpoint_id, *self.event_types))):
            raise InvalidSetting("an endpoint's tenant, ID, and event types must be 1 to 128 letters, digits and . _ -")

    def wants(self, event_type: str) -> bool:
        return not self.event_types or event_type in self.event_types


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryEntry:
    """One attempt's result, as in `Answer`. Attempts count from 1, and again after a redrive."""

    attempt: int
    at: float
    answer: str
    status: int | None = None


class EndpointTable(Protocol):
    """The shared table of endpoints.

    A write never recreates an endpoint that was removed. A write that fails raises `Unavailable`.
    """

    def of(self, tenant_id: str) -> Sequence[Endpoint]:
        """Return all of a tenant's endpoints."""

    def find(self, tenant_id: str, endpoint_id: str) -> Endpoint | None:
        """Return an endpoint, or None if it has been removed."""

    def take_turn(self, endpoint: Endpoint, *, until: float) -> bool:
        """Take the next request's turn by setting ``open_until`` and clearing ``next_rank``.

        Return False if ``open_until`` has changed since ``endpoint`` was read.
        """

    def reserve_turn(self, endpoint: Endpoint, rank: str) -> None:
        """Reserve a failing endpoint's next turn, unless ``next_rank`` is lower than ``rank`` or it has no failures."""

    def mark_slow(self, endpoint: Endpoint) -> None:
        """Record a timeout as the endpoint's last response."""

    def record_failure(self, endpoint: Endpoint, answer: str, *, now: float, open_until: float | None) -> None:
        """Count a failure, and keep the breaker open until ``open_until``, if given. A newer pause isn't shortened."""

    def record_success(self, endpoint: Endpoint, answer: str, *, now: float) -> None:
        """Close the breaker by resetting the failure count, and clear ``next_rank``."""

    def add_history(self, endpoint: Endpoint, delivery_id: str, entry: HistoryEntry, *, expires_at: int) -> None:
        """Add an entry to a delivery's history, which may be deleted at ``expires_at`` (epoch seconds)."""
