"""Loads stock levels into PostgreSQL. A file that arrives late doesn't overwrite newer rows.

If two rows have the same version, the one that's loaded last wins.
"""

from dataclasses import dataclass

from claim_check import InvalidPayload, Message
from claim_check.sql import Transaction

SCHEMA = "CREATE TABLE stock (tenant text, article text, units int, version bigint, PRIMARY KEY (tenant, article))"


@dataclass
class Level:
    article: str
    units: int
    version: int

    def __post_init__(self) -> None:
        if not self.article:  # or all such rows would overwrite each other
            raise InvalidPayload("the row has no article")


UPSERT = """
INSERT INTO stock (tenant, article, units, version) VALUES (%s, %s, %s, %s)
ON CONFLICT (tenant, article) DO UPDATE SET units = excluded.units, version = excluded.version
WHERE excluded.version >= coalesce(stock.version, 0)
"""


def handle(message: Message, tx: Transaction) -> None:
    def save(levels: list[Level], tx: Transaction) -> None:
        levels.sort(key=lambda level: level.article)  # batches that lock rows in the same order can't deadlock
        rows = [(message.tenant_id, level.article, level.units, level.version) for level in levels]
        tx.connection.cursor().executemany(UPSERT, rows)

    tx.load(message.rows(Level), save)
