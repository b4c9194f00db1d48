"""Adds ``tenant`` columns to sales tables created before version 0.7. A new application doesn't need this module."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from claim_check.sql import Transaction

_IS_MIGRATED: Final = b"SELECT FROM pg_attribute WHERE attrelid = 'report'::regclass AND attname = 'tenant'"

# Existing rows get the tenant of dropped files. Two handlers may both run this, so it's safe to repeat.
_MIGRATION: Final = (
    b"ALTER TABLE report ADD IF NOT EXISTS tenant text NOT NULL DEFAULT 'shops'",
    b"ALTER TABLE IF EXISTS past_sale ADD IF NOT EXISTS tenant text NOT NULL DEFAULT 'shops'",
    b"ALTER TABLE IF EXISTS rejected_line ADD IF NOT EXISTS tenant text NOT NULL DEFAULT 'shops'",
    b"""
    ALTER TABLE IF EXISTS article_total ADD IF NOT EXISTS tenant text DEFAULT 'shops',
        DROP CONSTRAINT article_total_pkey, ADD PRIMARY KEY (tenant, shop, article)
    """,
)


def add_if_missing(tx: Transaction) -> None:
    """Add the ``tenant`` columns in this transaction, unless the tables have them."""
    if tx.connection.execute(_IS_MIGRATED).fetchone() is None:
        for statement in _MIGRATION:
            tx.connection.execute(statement)
