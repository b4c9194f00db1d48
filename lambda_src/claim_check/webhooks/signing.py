"""Signing secrets and signatures, following the Standard Webhooks specification."""

import base64
import hmac

lazy from claim_check.webhooks.endpoints import Endpoint


def signing_secrets(secrets: str, endpoint: Endpoint) -> list[str]:
    """Derive an endpoint's own signing secrets, so that no endpoint can forge requests to another.

    ``secrets`` is the master secret or, during a rotation, two of them separated by a space.
    """
    name = f"{endpoint.key}/{endpoint.endpoint_id}".encode()
    keys = [hmac.digest(secret.encode(), name, "sha256") for secret in secrets.split()]
    return [f"whsec_{base64.b64encode(key).decode()}" for key in keys]


def signature(secret: str, identity: str, timestamp: int, body: bytes) -> str:
    """Return the Standard Webhooks signature of a request."""
    key = base64.b64decode(secret.removeprefix("whsec_"))
    signed = f"{identity}.{timestamp}.".encode() + body
    return f"v1,{base64.b64encode(hmac.digest(key, signed, 'sha256')).decode()}"


def signed_headers(secrets: str, endpoint: Endpoint, identity: str, timestamp: int, body: bytes) -> dict[str, str]:
    signatures = [signature(secret, identity, timestamp, body) for secret in signing_secrets(secrets, endpoint)]
    return {"webhook-id": identity, "webhook-timestamp": str(timestamp), "webhook-signature": " ".join(signatures)}
