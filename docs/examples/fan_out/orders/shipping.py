"""Orders a shipment."""

import os

from claim_check import Message, PermanentError, Table, Transaction


class NoCarrier(PermanentError):
    code = "NoCarrier"


def handle(message: Message, tx: Transaction) -> None:
    country = message.json()["country"]
    if country not in os.environ["COUNTRIES"].split():
        raise NoCarrier("no carrier delivers to this country")
    shipment = {"pk": f"shipment#{message.tenant_id}#{message.idempotency_key}", "country": country}
    tx.put(Table(os.environ["RESULTS_TABLE"], partition_key="pk"), shipment)
