"""A handler that follows the advice about a DynamoDB write stores what its author meant."""

from datetime import UTC, datetime

import pytest
from boto3.dynamodb.conditions import Attr

from claim_check import PermanentError, Table
from claim_check.dynamodb.client import from_dynamodb, to_dynamodb
from claim_check.testing import run
from tests.support.tables import create_table

KEY = {"pk": "a"}


class Account:
    """One item, with a balance of 100."""

    def __init__(self, clients):
        self.client = clients.dynamodb
        self.table = Table(create_table(clients), "pk")
        self.client.put_item(TableName=self.table.name, Item=to_dynamodb(KEY | {"balance": 100, "rights": {"r", "w"}}))

    def error_of(self, write):
        return str(run(lambda _, tx: write(tx), dynamodb=self.client, max_attempts=1).error)

    def after(self, write):
        self.error_of(write)
        return from_dynamodb(self.client.get_item(TableName=self.table.name, Key=to_dynamodb(KEY))["Item"])

    def update(self, expression, value=None):
        return lambda tx: tx.update(self.table, KEY, expression, values=None if value is None else {":v": value})


@pytest.fixture
def account(clients):
    return Account(clients)


@pytest.mark.parametrize("amount, balance", [(70, 100), (40, 20)])
def test_a_condition_that_moves_to_python_still_prevents_an_overdraft(account, amount, balance):
    def original(tx):
        for _ in range(2):
            item = tx.get(account.table, KEY)
            tx.put(account.table, {**item, "balance": item["balance"] - amount}, condition=Attr("balance").gte(amount))

    def advised(tx):
        for _ in range(2):
            item = tx.get(account.table, KEY)
            if item["balance"] < amount:
                raise PermanentError("not covered")
            tx.put(account.table, {**item, "balance": item["balance"] - amount})

    assert "a check in Python" in account.error_of(original)
    assert account.after(advised)["balance"] == balance


def test_a_read_after_the_advised_write_returns_the_new_value(account):
    seen = []

    def original(tx):
        tx.update(account.table, KEY, "ADD balance :v", values={":v": -10})
        seen.append(tx.get(account.table, KEY)["balance"])

    def advised(tx):
        item = tx.get(account.table, KEY)
        tx.put(account.table, {**item, "balance": item["balance"] - 10})
        seen.append(tx.get(account.table, KEY)["balance"])

    assert "tx.put() instead of tx.update()" in account.error_of(original)
    assert (account.after(advised)["balance"], seen) == (90, [90])


def test_a_set_is_cleared(account):
    assert "REMOVE the attribute" in account.error_of(account.update("SET rights = :v", set()))
    assert "rights" not in account.after(account.update("REMOVE rights"))


def test_a_member_is_deleted(account):
    assert "convert it to a set" in account.error_of(account.update("DELETE rights :v", ["w"]))
    assert account.after(account.update("DELETE rights :v", {"w"}))["rights"] == {"r"}


def test_a_missing_map_is_created(account, capsys):
    def advised(tx):
        item = tx.get(account.table, KEY)
        item.setdefault("billing", {})["note"] = "paid"
        tx.put(account.table, item)

    assert "billing" not in account.after(account.update("SET billing.note = :v", "paid"))
    assert "tx.get() and tx.put()" in capsys.readouterr().err
    stored = account.after(advised)
    assert (stored["billing"], stored["balance"]) == ({"note": "paid"}, 100)


def test_the_later_time_wins_in_utc(account):
    earlier = datetime.fromisoformat("2026-07-01T12:00+02:00")
    later = datetime.fromisoformat("2026-07-01T11:00+00:00")

    def save_if_newer(moment):
        is_newer = Attr("seen").not_exists() | Attr("seen").lt(moment)
        stored = account.after(lambda tx: tx.put(account.table, KEY | {"seen": moment}, condition=is_newer))
        return datetime.fromisoformat(stored["seen"])

    save_if_newer(later)
    assert save_if_newer(earlier.astimezone(UTC)) == later
    refused = run(lambda _, tx: tx.put(account.table, KEY, condition=Attr("seen").lt(earlier)))
    assert "astimezone(UTC)" in str(refused.error)
