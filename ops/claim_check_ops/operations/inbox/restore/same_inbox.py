"""Finds out whether two table names or database URLs lead to the same inbox.

Comparing the strings isn't enough: tunnels, proxies, secrets, and ARNs give one inbox several names.
"""

from __future__ import annotations

from typing import Literal

from claim_check.errors import ClaimCheckError, ReadRefused
from claim_check.spec.tables import is_database_url

Sameness = Literal["same", "different", "unknown"]


def sameness(former: str, live: str) -> Sameness:
    """Compare two inboxes. The result is unknown for a read replica, and for an ARN with the live table's name."""
    if former == live:
        return "same"
    if is_database_url(former) and is_database_url(live):
        return _ask_servers(former, live)
    return "unknown" if former.rpartition(":table/")[2] == live.rpartition(":table/")[2] else "different"


def _ask_servers(former_url: str, live_url: str) -> Sameness:
    from claim_check.sql.connecting import database  # psycopg is optional
    from claim_check.sql.other_database import IDENTITY
    from claim_check.sql.url import parse_url

    former = database(former_url)
    live = database(live_url)
    if former.dsql or live.dsql:  # there is no single server to ask, but the host name starts with the cluster's ID
        clusters = {parse_url(url).options.get("host", "").lower().partition(".")[0] for url in (former_url, live_url)}
        return "same" if len(clusters) == 1 else "different"
    try:
        identity = former.execute(IDENTITY.encode(), refused=ReadRefused)
        ((is_replica,),) = former.execute(b"SELECT pg_is_in_recovery()", refused=ReadRefused)
    except ClaimCheckError as error:
        raise type(error)(f"--from: {error}") from None
    if identity == live.execute(IDENTITY.encode(), refused=ReadRefused):
        return "same"
    return "unknown" if is_replica else "different"
