"""Records when an order was placed. It does not read the payload, so S3 is not called."""

import os

from claim_check import Message, Table, Transaction


def handle(message: Message, tx: Transaction) -> None:
    order = {"pk": f"order#{message.tenant_id}#{message.message_id}", "tenant": message.tenant_id}
    tx.put(Table(os.environ["RESULTS_TABLE"], partition_key="pk"), order)
