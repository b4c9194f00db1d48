"""The handler that delivers webhooks in a `WebhookDelivery` function. Deployed stacks name it by this path."""

import os
from functools import cache

from claim_check.settings import ProducerSettings, WebhookSettings
from claim_check.webhooks import wiring
lazy from claim_check.handler.message import Message
lazy from claim_check.webhooks import Webhooks


def deliver(message: Message, _: object) -> None:
    """Deliver an event to its tenant's webhook endpoints. This is the handler that `WebhookDelivery` deploys."""
    _webhooks().handle(message)


@cache
def _webhooks() -> Webhooks:
    return wiring.webhooks(WebhookSettings.from_environment(os.environ), ProducerSettings.from_environment(os.environ))
