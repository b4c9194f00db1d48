"""Builds the handler for webhooks from its settings and AWS clients."""

from contextlib import suppress
from dataclasses import replace

from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.secrets import secret
from claim_check.aws.session import Clients, shared
from claim_check.errors import ConsumeError
from claim_check.messages.payload_kinds import Claim
from claim_check.publish.wiring import WITHIN_A_REQUEST, producer
from claim_check.runtime import Runtime
from claim_check.settings import ProducerSettings, WebhookSettings
from claim_check.webhooks import LINK_SECONDS, Webhooks
from claim_check.webhooks.table import DynamoDbEndpoints


def webhooks(settings: WebhookSettings, queue: ProducerSettings, *, clients: Clients | None = None) -> Webhooks:
    """Create the handler that delivers webhooks. ``queue`` has the producer settings for the handler's own queue."""
    clients = clients or shared()

    def link_to(claim: Claim) -> str:
        location = {"Bucket": claim.bucket, "Key": claim.key}
        if claim.version_id:
            location["VersionId"] = claim.version_id
        if claim.compression:
            location["ResponseContentEncoding"] = claim.compression
        return clients.s3_signing.generate_presigned_url("get_object", Params=location, ExpiresIn=LINK_SECONDS)

    def is_gone(claim: Claim) -> bool:
        objects = S3ObjectStore(clients.s3, _head_checksums=False)
        with suppress(ConsumeError):  # the receiver may still be able to download it
            return objects.head(bucket=claim.bucket, key=claim.key, version_id=claim.version_id) is None
        return False

    runtime = Runtime()
    inline = replace(queue, inline_limit_bytes=queue.max_message_bytes)
    return Webhooks(
        endpoints=DynamoDbEndpoints(clients.dynamodb, settings.table),
        producer=producer(inline, clients=clients, retry=WITHIN_A_REQUEST),
        bucket=queue.bucket,
        secrets=lambda: secret(clients.client("secretsmanager"), settings.secret, int(runtime.now() / 60)),
        link_to=link_to,
        runtime=runtime,
        delays=settings.delays,
        allow_private=settings.allow_private,
        _is_gone=is_gone,
    )
