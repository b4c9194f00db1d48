"""Webhooks: a handler that delivers events to the HTTPS endpoints of their tenants.

The first delivery of an event sends one message for each endpoint that wants it. From then on every endpoint has its
own attempts, and its own place in the dead-letter queue.
"""

from claim_check.webhooks.deliveries import delivery_id
from claim_check.webhooks.handler import LINK_SECONDS, Webhooks
from claim_check.webhooks.signing import signature, signing_secrets

__all__ = ["LINK_SECONDS", "Webhooks", "delivery_id", "signature", "signing_secrets"]
