"""Verify the signature of a webhook."""

import base64
import hmac
import time
from collections.abc import Mapping

MAX_AGE_SECONDS = 300


def verify(secret: str, headers: Mapping[str, str], body: bytes) -> bool:
    """Check that the request was recently signed with this secret. Pass lowercase header names."""
    event, sent_at = headers["webhook-id"], headers["webhook-timestamp"]
    key = base64.b64decode(secret.removeprefix("whsec_"))
    digest = hmac.digest(key, f"{event}.{sent_at}.".encode() + body, "sha256")
    expected = f"v1,{base64.b64encode(digest).decode()}"
    signed = any(hmac.compare_digest(expected, signature) for signature in headers["webhook-signature"].split())
    return signed and abs(time.time() - int(sent_at)) < MAX_AGE_SECONDS
