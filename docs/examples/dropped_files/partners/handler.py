"""Records how many orders each file has."""

import os

from claim_check import Message, Table, Transaction


def handle(message: Message, tx: Transaction) -> None:
    """Count the rows of one file."""
    orders = len(message.rows())
    files = Table(os.environ["FILES_TABLE"], partition_key="key")
    # This suits once_per="name". With another value, compare upload times, or an older upload can win.
    tx.put(files, {"key": message.payload_key, "tenant": message.tenant_id, "orders": orders})
