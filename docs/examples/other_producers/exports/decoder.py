"""Decode the custom message format of a billing system."""

from claim_check import Claim
from claim_check.foreign import Decoded, RawMessage


def decode(message: RawMessage) -> Decoded | None:
    """Map a finished job to an event."""
    body = message.json()
    if "job" not in body:
        return None  # try the built-in formats
    bucket, _, key = body["url"].removeprefix("s3://").partition("/")
    claim = Claim(bucket=bucket, key=key, content_type="text/csv", content_length=body["bytes"], sha256=body["digest"])
    return Decoded(message_id=body["job"], event_type="ExportReady", tenant_id=body["customer"], payload=claim)
