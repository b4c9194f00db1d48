"""Records that an order was placed. It doesn't read the payload, so its pipeline could set payload_access="none"."""

import os

from claim_check import Message, Table, Transaction


def handle(message: Message, tx: Transaction) -> None:
    order = {"pk": f"order#{message.tenant_id}#{message.idempotency_key}", "tenant": message.tenant_id}
    tx.put(Table(os.environ["RESULTS_TABLE"], partition_key="pk"), order)
