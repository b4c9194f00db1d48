"""Loads stock levels into DynamoDB. A file that arrives late doesn't overwrite newer rows.

If two rows have the same version, the one that's loaded last wins.
"""

from dataclasses import dataclass

from claim_check import InvalidPayload, Message, Table, Transaction

STOCK = Table("stock", partition_key="id")


@dataclass
class Level:
    article: str
    units: int
    version: int

    def __post_init__(self) -> None:
        if not self.article:  # or all such rows would overwrite each other
            raise InvalidPayload("the row has no article")


def handle(message: Message, tx: Transaction) -> None:
    def save(levels: list[Level], tx: Transaction) -> None:
        for level in levels:
            key = {"id": f"{message.tenant_id}#{level.article}"}
            stored = tx.get(STOCK, key) or {}  # grant ["get", "put"]
            if level.version >= stored.get("version", 0):
                tx.put(STOCK, {**stored, **key, "units": level.units, "version": level.version})

    tx.load(message.rows(Level), save)
