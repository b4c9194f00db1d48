"""See `claim_check.sql.handler_connection`."""

from claim_check.sql.handler_connection import JoinedConnection

__all__ = ["JoinedConnection"]
