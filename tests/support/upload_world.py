"""An in-memory pipeline with direct uploads."""

import hashlib
import json
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from claim_check.payloads.writer import PayloadWriter
from claim_check.publish.producer import Producer
from claim_check.settings import UploadSettings
from claim_check.spec.limits import GIB
from claim_check.uploads.api import CONFIRM_ROUTE, GRANT_ROUTE, UploadApi
from claim_check.uploads.grants import Grant, Uploads
from tests.support.fakes.upload_store import FakeUploadStore
from tests.support.harness import BUCKET, EVENT_TYPE, TENANT, Fakes
from tests.support.producers import make_producer

CONTENT = b"%PDF-1.7 of some length"
MAX_PAYLOAD = 6 * GIB


@dataclass
class UploadWorld:
    """One pipeline's bucket and queue, which outlive the processes that use them.

    Attributes:
        fifo: Whether the queue is FIFO.
        quota: Decides whether a tenant's request is allowed.
        world: The in-memory services.
    """

    fifo: bool = False
    quota: Callable[[str], bool] | None = None
    world: Fakes = field(init=False)

    def __post_init__(self) -> None:
        self.world = Fakes(fifo=self.fifo)
        self.world.objects = self.store = FakeUploadStore(self.world.clock, faults=self.world.faults)

    def producer(self, **options: Any) -> Producer:
        """Create a producer, as a cold start would."""
        world = self.world
        store = PayloadWriter(world.objects, bucket=BUCKET, before_send_seconds=86_400, runtime=world.clock.runtime())
        return make_producer(
            store,
            world.queue,
            queue_url=world.queue_url,
            runtime=world.clock.runtime(telemetry=world.telemetry),
            **options,
        )

    def uploads(self, **options: Any) -> Uploads:
        """Create the service that the upload function calls, as a cold start would."""
        runtime, url = self.world.clock.runtime(telemetry=self.world.telemetry), self.world.queue_url
        given: dict[str, Any] = {"max_payload_bytes": MAX_PAYLOAD, "before_send_seconds": 86_400, **options}
        settings = UploadSettings(bucket=BUCKET, queue_url=url, **given)
        return Uploads(self.store, self.producer(), settings, runtime=runtime, quota=self.quota)

    def call(self, route: str, document: object, *, tenant_claim: str | None = None, **request: Any) -> Any:
        """Handle one HTTP API request, and return the response's status and JSON body."""
        api = UploadApi(
            self.uploads(), runtime=self.world.clock.runtime(telemetry=self.world.telemetry), tenant_claim=tenant_claim
        )
        answer = api.handle({"routeKey": route, "body": json.dumps(document), "isBase64Encoded": False, **request})
        return answer["statusCode"], json.loads(answer["body"])

    def grant(self, document: object) -> Any:
        """``POST /uploads``."""
        return self.call(GRANT_ROUTE, document)

    def confirm(self, document: object) -> Any:
        """``POST /events``."""
        return self.call(CONFIRM_ROUTE, document)

    def uploaded(self, document: dict[str, Any], content: bytes = CONTENT) -> Grant:
        """Request a grant and upload the file, but don't confirm it."""
        grant = self.uploads().grant(document)
        assert self.store.upload(grant.put, content) in {200, 412}
        return grant


def declaration(content: bytes = CONTENT, **changed: object) -> dict[str, Any]:
    """Build an upload declaration. Fields that are set to None are left out."""
    fields: dict[str, Any] = {
        "tenantId": TENANT,
        "eventType": EVENT_TYPE,
        "messageId": "doc-789-v3",
        "sha256": hashlib.sha256(content).hexdigest(),
        "contentLength": len(content),
        "contentType": "application/pdf",
        **changed,
    }
    return {name: value for name, value in fields.items() if value is not None}
