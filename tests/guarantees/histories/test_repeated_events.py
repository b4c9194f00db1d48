"""The outbox guide's recipe books a repeated event once, even when the outbox doesn't raise `AlreadyStaged`."""

from contextlib import suppress

import pytest

from claim_check import AlreadyStaged, Event
from claim_check.settings import RelaySettings
from claim_check_cdk import Outbox
from claim_check_ops.shell.text import iso
from tests.support.examples import load
from tests.support.simulation.clock import DAY
from tests.support.simulation.shop import HANDLER, HANDLER_PACKAGE, Shop, pipeline

CUSTOMERS = b"customer\nann\nbob\nann\ncy\n"


def with_outbox(stack):
    Outbox(stack, "Outbox", destinations={"orders": pipeline(stack)}, handler_package=HANDLER_PACKAGE)


@pytest.mark.parametrize("own_row", ["always", "from the second file", "never"])
def test_a_customer_is_welcomed_once_despite_an_interruption_a_rerun_and_day_45(account, monkeypatch, own_row):
    shop, example, welcomed = Shop(account, monkeypatch), load("outbox/welcome.py"), []
    shop.deploy(with_outbox)
    account.function("consumer").variables.update(account.function("outbox_sweep").variables)
    for table in (example.WELCOMED, example.ACCOUNTS):
        account.aws.dynamodb.create_table(
            TableName=table.name,
            KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
            BillingMode="PAY_PER_REQUEST",
        )

    def rely_on_the_outbox(tenant, customers, tx):
        for customer in customers:
            with suppress(AlreadyStaged):
                fields = {"event_type": "Welcomed", "tenant_id": tenant, "message_id": f"Welcomed-{customer}"}
                example.outbox().stage(Event.json({"id": customer}, **fields), tx)
                key = {"id": f"{tenant}#{customer}"}
                tx.update(example.ACCOUNTS, key, "ADD cents :bonus", values={":bonus": 500})

    keep_a_row = example.welcome
    keeps_a_row = own_row == "always"

    def welcome(tenant, customers, tx):
        recipe = keep_a_row if keeps_a_row else rely_on_the_outbox
        recipe(tenant, customers, tx)
        if shop.error and "cy" in customers:
            raise shop.error

    def handle(message, tx):
        if message.event_type == "Welcomed":
            welcomed.append(message.message_id)
        else:
            example.handle(message, tx)

    def cents():
        return sum(int(item["cents"]["N"]) for item in account.aws.dynamodb.scan(TableName="accounts")["Items"])

    def publish(name):
        shop.publish(name, CUSTOMERS, content_type="text/csv")
        account.wait(seconds=0.5)

    monkeypatch.setattr(example, "welcome", welcome)
    monkeypatch.setattr(HANDLER.replace(":", "."), handle)
    shop.error = ConnectionError()
    publish("day-0")
    assert cents() == 1000
    shop.error = None
    account.wait(minutes=2)
    keeps_a_row = own_row != "never"
    publish("day-0-again")
    assert (cents(), len(welcomed)) == (1500, 3)

    rerun = account.cli("inbox rerun --id day-0 --go --before", iso(account.clock.now()))
    assert rerun.exit_code == 0, rerun.output
    after_rerun = cents()
    assert (after_rerun == 1500) is keeps_a_row

    assert RelaySettings.from_environment(account.function("outbox_sweep").variables).ttl_seconds == 40 * DAY
    account.wait_until(day=39)
    publish("day-39")
    assert cents() == after_rerun
    account.wait_until(day=45)
    publish("day-45")
    account.wait(minutes=2)
    assert (cents(), len(welcomed)) == ((1500, 3) if keeps_a_row else (after_rerun + 1500, 6))
