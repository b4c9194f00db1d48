"""An in-memory table of webhook endpoints."""

from collections.abc import Sequence
from dataclasses import replace

from claim_check.webhooks.endpoints import FAILURES, Endpoint, HistoryEntry
from claim_check.webhooks.https import TIMEOUT
from tests.support.harness import TENANT


class InMemoryEndpoints:
    """An `EndpointTable`, whose breakers can be switched off."""

    def __init__(self, *urls: str, breaks: bool = True) -> None:
        self.rows: dict[str, Endpoint] = {}
        self._histories: dict[tuple[str, str, str], list[HistoryEntry]] = {}
        self._breaks = breaks
        for number, url in enumerate(urls):
            self.add(Endpoint(key=TENANT, endpoint_id=f"e-{number}", url=url))

    def add(self, endpoint: Endpoint) -> None:
        self.rows[endpoint.endpoint_id] = endpoint

    def of(self, tenant_id: str) -> Sequence[Endpoint]:
        return [one for one in self.rows.values() if one.key == tenant_id]

    def find(self, _: str, endpoint_id: str) -> Endpoint | None:
        return self.rows.get(endpoint_id)

    def take_turn(self, endpoint: Endpoint, *, until: float) -> bool:
        if self.rows[endpoint.endpoint_id].open_until != endpoint.open_until:
            return False
        self._change(endpoint, open_until=until, next_rank=None)
        return True

    def reserve_turn(self, endpoint: Endpoint, rank: str) -> None:
        row = self.rows[endpoint.endpoint_id]
        if row.failures and (row.next_rank is None or row.next_rank > rank):
            self._change(endpoint, next_rank=rank)

    def mark_slow(self, endpoint: Endpoint) -> None:
        self._change(endpoint, last_answer=TIMEOUT)

    def record_failure(self, endpoint: Endpoint, answer: str, *, now: float, open_until: float | None) -> None:
        row = self.rows[endpoint.endpoint_id]
        if endpoint.failures < FAILURES <= row.failures:
            open_until = max(open_until or 0, row.open_until)
        self._change(
            endpoint,
            last_answer=answer,
            answered_at=now,
            failures=row.failures + 1,
            open_until=open_until or row.open_until,
        )

    def record_success(self, endpoint: Endpoint, answer: str, *, now: float) -> None:
        self._change(endpoint, last_answer=answer, answered_at=now, failures=0, next_rank=None)

    def add_history(self, endpoint: Endpoint, delivery_id: str, entry: HistoryEntry, **_: int) -> None:
        self._histories.setdefault((endpoint.key, endpoint.endpoint_id, delivery_id), []).append(entry)

    def history(self, tenant_id: str, endpoint_id: str, delivery_id: str) -> list[HistoryEntry]:
        return list(dict.fromkeys(self._histories.get((tenant_id, endpoint_id, delivery_id), [])))

    def _change(self, endpoint: Endpoint, **changes) -> None:
        if not self._breaks:
            changes = {"last_answer": "204"}
        self.add(replace(self.rows[endpoint.endpoint_id], **changes))
