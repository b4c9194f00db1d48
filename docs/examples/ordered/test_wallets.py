"""Creates an account's events, and tests their handler."""

import os
from unittest.mock import patch

from wallets import blocking
from wallets.handler import handle

from claim_check import Event
from claim_check.testing import run_batch


def entry(tenant: str, account: str, entry_id: str, cents: int) -> Event:
    return Event.json(
        {"cents": cents},
        event_type="EntryBooked",
        tenant_id=tenant,
        message_id=entry_id,  # unique within the tenant, and the same if you publish the entry again
        group_id=account,
        domain_ref={"account": account},  # for the handler, because a very long group_id reaches it as a hash
    )


ENTRIES = [
    entry("acme", "a-1", "deposit-1", 1000),
    entry("acme", "a-1", "withdrawal-1", -5000),
    entry("acme", "a-1", "withdrawal-2", -300),
]


@patch.dict(os.environ, ACCOUNTS_TABLE="accounts")
def test_the_group_continues_after_a_dead_letter() -> None:
    result = run_batch(handle, ENTRIES, crashes=1)
    assert list(result.dead_letters) == ["withdrawal-1"]
    assert result.rows("accounts") == [{"pk": "acme#a-1", "balance": 700}]


@patch.dict(os.environ, ACCOUNTS_TABLE="accounts")
def test_each_tenant_has_its_own_account_and_a_duplicate_is_skipped() -> None:
    deposits = [entry(tenant, "a-1", "deposit-1", 1000) for tenant in ("acme", "globex", "acme")]
    assert [row["balance"] for row in run_batch(handle, deposits).rows("accounts")] == [1000, 1000]


@patch.dict(os.environ, ACCOUNTS_TABLE="accounts")
def test_without_a_dlq_a_declined_withdrawal_is_recorded_for_its_tenant() -> None:
    result = run_batch(blocking.handle, [*ENTRIES, entry("globex", "a-1", "withdrawal-1", -1)], crashes=1)
    assert not result.dead_letters
    assert {row.pop("pk"): row for row in map(dict, result.rows("accounts"))} == {
        "acme#a-1": {"balance": 700},
        "acme#a-1#declined#withdrawal-1": {"cents": -5000},
        "globex#a-1#declined#withdrawal-1": {"cents": -1},
    }
