"""An in-memory webhook pipeline, whose requests are recorded instead of sent."""

import json
from collections.abc import Callable
from typing import Any

import pytest

from claim_check.consume.consumer import Consumer
from claim_check.payloads.writer import PayloadWriter
from claim_check.spec.limits import WEBHOOK_DELAYS
from claim_check.webhooks import Webhooks, signature, signing_secrets
from claim_check.webhooks.https import Answer
from tests.support.fakes.webhooks import InMemoryEndpoints
from tests.support.harness import BUCKET, Fakes
from tests.support.producers import make_producer

ATTEMPTS = 1 + len(WEBHOOK_DELAYS)


class Deliveries:
    """A webhook pipeline, and the requests that each endpoint has received."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, endpoints: InMemoryEndpoints) -> None:
        """Answer all requests with 204, until `answers` says otherwise."""
        self.world, self.endpoints = Fakes(), endpoints
        self.requests: list[tuple[float, str, dict[str, Any], dict[str, str]]] = []
        self.answers: Callable[[str], Answer] = lambda _: Answer("204", 204)
        self.slow = False
        runtime = self.world.clock.runtime(telemetry=self.world.telemetry)
        writer = PayloadWriter(self.world.objects, bucket=BUCKET, before_send_seconds=3600, runtime=runtime)
        producer = make_producer(
            writer, self.world.queue, queue_url=self.world.queue_url, runtime=runtime, inline_limit_bytes=2**18
        )
        self.handler = Webhooks(
            endpoints=endpoints,
            producer=producer,
            bucket=BUCKET,
            secrets=lambda: "new old",
            link_to=lambda claim: f"https://s3/{claim.content_length}",
            runtime=runtime,
        )
        monkeypatch.setattr("claim_check.webhooks.handler.post", self._post)

    def _post(
        self, url: str, body: bytes, headers: dict[str, str], *, on_slow: Callable[[], object], **_: object
    ) -> Answer:
        self.requests.append((self.world.clock.now(), url, json.loads(body), headers))
        (endpoint,) = (one for one in self.endpoints.rows.values() if one.url == url)
        signed = headers["webhook-id"], int(headers["webhook-timestamp"]), body
        assert headers["webhook-signature"].split() == [
            signature(secret, *signed) for name in ("new", "old") for secret in signing_secrets(name, endpoint)
        ]
        if self.slow:
            on_slow()
        return self.answers(url)

    def settle(self, *, rounds: int = 400) -> None:
        """Deliver until the queue is empty."""
        self.world.settle(self.consumer, rounds=rounds)

    def consumer(self) -> Consumer:
        """Create a consumer, as a cold start would."""
        return self.world.consumer(
            lambda message, _: self.handler.handle(message), max_attempts=ATTEMPTS, access="none"
        )
