"""An operator restores a whole system with the commands in the runbook."""

import json
import shlex
from contextlib import ExitStack, closing

import jmespath
import pytest
from botocore.exceptions import ClientError

from claim_check import Event, Table
from claim_check.outbox import Outbox
from claim_check.spec.tables import TTL
from claim_check.sql import connecting as postgres
from claim_check_ops.shell.text import iso
from tests.support.runbook import section, steps
from tests.support.simulation.descriptions import Descriptions
from tests.support.simulation.shop import TENANT, csv_file
from tests.support.simulation.warehouse import CONSUMERS, Warehouse

STEPS = dict(enumerate(steps("Restore a database"), start=1))


class Operator:
    """Takes a backup, and later runs each of the runbook's commands for every resource that it applies to."""

    def __init__(self, warehouse):
        """The restore point is now."""
        self.warehouse = warehouse
        self.account = warehouse.account
        self.former = {}
        self.files = {}
        self._backup = warehouse.dump()
        self._restore_point = iso(self.account.clock.now())
        self._stream_arn = None

    def take_steps(self, first, last):
        """Every command has to succeed."""
        for number in range(first, last + 1):
            if number == 4:
                self.warehouse.restore(self._backup)
            for consumer in (name for name in CONSUMERS if name not in self.warehouse.elsewhere):
                for line in (line for line in STEPS[number] if "NAME" in line):
                    self._succeed(self._for_consumer(line, consumer))
            for line in (line for line in STEPS[number] if "NAME" not in line):
                self._run(line)
            self.account.wait(minutes=2)

    def rerun(self, consumer, *arguments):
        """Run step 7's preview with more arguments."""
        return self.account.cli(self._for_consumer(STEPS[7][0], consumer), *arguments)

    def undone_in_outbox(self):
        """Step 9's comparison."""
        self._run(STEPS[9][-1])
        before, after = (
            {event["eventId"] for event in self.files[name]["events"] if event["kind"] == "outbox"}
            for name in ("before.json", "after.json")
        )
        return before - after

    def _for_consumer(self, line, consumer):
        return line.replace("NAME", consumer).replace("FORMER_INBOX", shlex.quote(self.former[consumer]))

    def _succeed(self, line):
        result = self.account.cli(line)
        assert result.exit_code == 0, f"{line}\n{result.output}"
        return result.stdout

    def _run(self, line):
        match shlex.split(line.replace("2026-07-06T10:00Z", self._restore_point)):
            case ["claim-check", *words, ">", name]:
                self.files[name] = json.loads(self._succeed(shlex.join(words)))
            case ["claim-check", *_]:
                self._succeed(line)
            case ["aws", "events", "enable-rule" | "disable-rule" as verb, "--name", "RULE"]:
                self._switch("outbox_sweep", on=verb == "enable-rule")
            case ["aws", "lambda", "update-event-source-mapping", "--uuid", uuid, "--enabled" | "--no-enabled" as flag]:
                self._switch({"UUID": "consumer", "RELAY_UUID": "outbox_relay"}[uuid], on=flag == "--enabled")
            case ["aws", "lambda", "get-function-configuration", _, "FUNCTION", "--query", query, "--output", "text"]:
                for name in CONSUMERS:
                    self.former[name] = jmespath.search(query, self.warehouse.consumer(name).configuration())
            case ["aws", "dynamodb", operation, "--table-name", "TABLE", option, shorthand]:
                self._update_outbox_table(operation, option, shorthand)
            case ["cdk", "deploy"]:
                self.warehouse.deploy(self._stream_arn)
            case ["cdk", "diff", "**"]:
                resources = self.account.stack.template["Resources"].values()
                assert {one["DeletionPolicy"] for one in resources if one["Type"].endswith("::Table")} == {"Retain"}
            case _:
                pytest.fail(f"the drill doesn't know this command: {line}")

    def _switch(self, entry_point, *, on):
        for function in self.account.functions.values():
            if function.entry_point == entry_point:
                function.enabled = on

    def _update_outbox_table(self, operation, option, shorthand):
        """The outbox is the one table that needs all three commands."""
        if self.warehouse.database_url:
            return
        fields = dict(field.split("=") for field in shorthand.split(","))
        assert fields.get("AttributeName", TTL) == TTL
        request = {option.title().replace("-", ""): {name: value == "true" or value for name, value in fields.items()}}
        client = self.account.aws.dynamodb
        if operation != "update-time-to-live":  # the emulator would expire rows by the real clock
            getattr(client, operation.replace("-", "_"))(TableName="restored-outbox", **request)
        self.account.tables.properties["restored-outbox"] |= request
        self._stream_arn = client.describe_table(TableName="restored-outbox")["Table"].get("LatestStreamArn")


@pytest.fixture
def warehouse(account, store_url, monkeypatch):
    with ExitStack() as cleanup:
        yield Warehouse(account, store_url, monkeypatch, cleanup)


def test_a_restored_system_ends_up_with_what_its_senders_meant(account, warehouse):
    warehouse.publish("a", "1")
    warehouse.good_rows = 60
    warehouse.publish("files", "file", csv_file(100))
    warehouse.consumer("shipping").enabled = False
    warehouse.publish("a", "2")  # its shipment is in the queue at the restore point
    assert (warehouse.tables()["shipped a"], len(warehouse.tables()["loaded"])) == (["1"], 60)
    operator = Operator(warehouse)
    warehouse.good_rows = None
    warehouse.consumer("shipping").enabled = True
    for group, name in [("a", "3"), ("b", "x?"), ("a", "4"), ("b", "y?")]:
        warehouse.publish(group, name)
    account.wait(minutes=20)

    operator.take_steps(1, 6)
    assert warehouse.tables()["booked a"] == ["1", "2"]
    assert_live_inbox_is_rejected(warehouse)
    operator.take_steps(7, len(STEPS))
    warehouse.publish("a", "5")

    assert warehouse.tables() == {
        "booked a": list("12345"),
        "shipped a": list("12345"),
        "booked b": ["x?", "y?"],
        "shipped b": ["x?", "y?"],
        "loaded": [str(number) for number in range(100)],
    }
    assert all("sent no messages" in operator.rerun(name, "--go").output for name in CONSUMERS)


def assert_live_inbox_is_rejected(warehouse):
    with ExitStack() as cleanup:
        if warehouse.database_url:
            alias = f"{warehouse.database_url}&application_name=tunnel"
            cleanup.enter_context(closing(postgres.database(alias)))
        else:
            alias = warehouse.account.aws.dynamodb.describe_table(TableName="restored-bookings")["Table"]["TableArn"]
        result = warehouse.account.cli("inbox rerun --consumer bookings --go --from", alias)
    assert (result.exit_code, "--from: " in result.output) == (2, True), result.output


def test_each_group_whose_sender_was_not_paused_is_named(warehouse):
    operator = Operator(warehouse)
    for group in "abc":
        warehouse.publish(group, f"{group}1")
    operator.take_steps(1, 5)
    for group in "ab":
        warehouse.publish(group, f"{group}2")
    operator.take_steps(6, 6)

    preview = operator.rerun("bookings")
    assert preview.exit_code == 1
    assert [group for group in "abc" if f"{group}1 runs after" in preview.stderr] == ["a", "b"]
    assert json.loads(operator.rerun("bookings", "--go", "--json").stdout)["succeeded"] is False
    assert operator.rerun("bookings").exit_code == 0


def test_an_event_whose_transaction_was_undone_is_named_and_can_be_repeated(warehouse):
    operator = Operator(warehouse)
    warehouse.publish("a", "1")
    warehouse.book_in_application("b", "2")
    operator.take_steps(1, 6)
    assert "2 events not in the live outbox" in operator.rerun("shipping").stderr
    assert "repair this consumer before" in operator.rerun("bookings", "--go").stderr

    preview = operator.rerun("shipping")
    assert (preview.exit_code, "2 of tenant acme: ShippedByHand has no outbox row" in preview.stderr) == (1, True)
    assert operator.rerun("shipping", "--type", "Shipped", "--go").exit_code == 0
    operator.take_steps(8, 8)
    assert operator.undone_in_outbox() == {"2"}
    warehouse.book_in_application("b", "2")
    operator.take_steps(9, 9)
    assert warehouse.tables() == {"booked a": ["1"], "shipped a": ["1"], "booked b": ["2"], "shipped b": ["2"]}


def test_groups_keep_their_order_if_only_some_of_their_events_get_new_ids(warehouse):
    operator = Operator(warehouse)
    orders = {"a": ["a1", "a2?", "a3"], "b": ["b1?", "b2"]}
    for group, names in orders.items():
        for name in names:
            warehouse.publish(group, name)

    operator.take_steps(1, len(STEPS))
    assert {group: warehouse.tables()[f"shipped {group}"] for group in orders} == orders


def test_a_waiting_event_holds_up_nothing_and_a_sent_one_is_applied_once(account, warehouse):
    warehouse.ship_later("a", "waiting", minutes=60)
    warehouse.ship_later("a", "sent", minutes=2)
    operator = Operator(warehouse)
    warehouse.publish("a", "1")
    account.wait(minutes=3)
    warehouse.publish("a", "2")
    operator.take_steps(1, 7)
    assert warehouse.tables()["shipped a"] == ["1", "sent", "2"]

    operator.take_steps(8, len(STEPS))
    account.wait(minutes=40)
    assert warehouse.tables()["shipped a"] == ["1", "sent", "2", "waiting"]


@pytest.mark.parametrize("store_url", ["dynamodb"], indirect=True)
@pytest.mark.parametrize("has_undone_events", [False, True])
def test_the_preview_says_that_a_discarded_delayed_event_is_back(account, warehouse, has_undone_events):
    def discard():
        (row,) = json.loads(account.cli("outbox list --state SCHEDULED --json").stdout)["rows"]
        assert account.cli("outbox discard --go", row["key"]).exit_code == 0

    warehouse.publish("a", "0")
    warehouse.ship_later("a", "canceled", minutes=20)
    operator = Operator(warehouse)
    discard()
    if has_undone_events:
        warehouse.publish("a", "1")
    operator.take_steps(1, 7)
    assert "are back, and will be sent" in operator.rerun("shipping").stderr

    discard()
    assert "are back" not in operator.rerun("shipping").stderr
    operator.take_steps(8, len(STEPS))
    account.wait(minutes=10)
    assert "canceled" not in warehouse.tables()["shipped a"]


class NumberedWarehouse(Warehouse):
    """Takes the IDs of shipments from a sequence, and ships them in another database."""

    elsewhere = ("shipping",)

    def shipments(self):
        return {item["sk"]["S"]: item["pk"]["S"] for item in self.account.tables.items(self._effects_table())}

    def cancel(self, shipment_id):
        key = {"pk": {"S": self.shipments()[shipment_id]}, "sk": {"S": shipment_id}}
        self.account.aws.dynamodb.delete_item(TableName=self._effects_table(), Key=key)

    def _handle(self, message, tx):
        self.account.clock.advance(0.01)
        if message.event_type == "Shipped":
            table = Table(self._effects_table(), partition_key="pk", sort_key="sk")
            tx.put(table, {"pk": message.json(), "sk": message.message_id})
            return
        (number,) = tx.connection.execute("SELECT nextval('shipment')").fetchone()
        fields = {"event_type": "Shipped", "tenant_id": TENANT, "group_id": "a", "message_id": str(number)}
        Outbox.from_environment().stage(Event.json(message.message_id, **fields), tx)


@pytest.mark.parametrize("store_url", ["postgres"], indirect=True)
def test_events_with_ids_from_a_sequence_take_effect_once_in_a_consumer_that_was_not_restored(
    account, store_url, monkeypatch
):
    before_recovery, _, afterward = section("Restore a database").partition("**Start only the consumers")
    with ExitStack() as cleanup:
        warehouse = NumberedWarehouse(account, store_url, monkeypatch, cleanup)
        warehouse._execute("CREATE SEQUENCE shipment")
        operator = Operator(warehouse)
        warehouse._execute("SELECT nextval('shipment')")  # a transaction that rolled back leaves a gap
        for name in "xyz":
            warehouse.publish("a", name)
        ((last_id,),) = warehouse._execute("SELECT last_value FROM shipment")

        operator.take_steps(1, 4)
        if "from a sequence, advance it" in before_recovery:
            warehouse._execute(f"SELECT setval('shipment', {last_id})")
        operator.take_steps(5, 8)
        if "from a sequence, those consumers have now processed it twice, so undo the earlier" in afterward:
            for shipment_id in operator.undone_in_outbox():
                warehouse.cancel(shipment_id)
        warehouse.publish("a", "next")
        assert sorted(warehouse.shipments().values()) == ["next", "x", "y", "z"]


on_dynamodb = pytest.mark.parametrize("store_url", ["dynamodb"], indirect=True)


def repair_upstream(operator):
    operator.take_steps(1, 6)
    assert operator.rerun("bookings", "--go").exit_code == 0


@on_dynamodb
@pytest.mark.parametrize("filters", [[], ["--id", "1"]])
def test_an_event_that_is_staged_again_with_other_content_does_not_block_its_group(warehouse, filters):
    warehouse.has_timestamps = True
    operator = Operator(warehouse)
    warehouse.publish("a", "1")
    repair_upstream(operator)

    result = operator.rerun("shipping", "--go", *filters)
    assert (result.exit_code, "used for other content" in result.stderr) == (1, True)
    operator.take_steps(8, 8)
    warehouse.publish("a", "2")
    assert warehouse.tables()["shipped a"] == ["1", "2"]


@on_dynamodb
def test_a_named_event_does_not_overtake_one_that_waits_for_the_relay(warehouse):
    operator = Operator(warehouse)
    warehouse.publish("a", "1!?")
    warehouse.publish("a", "2")
    repair_upstream(operator)
    assert "1 event not in the live outbox" in operator.rerun("shipping").stderr

    assert "must wait for the relay" in operator.rerun("shipping", "--id", "2", "--go").stderr
    operator.take_steps(8, 8)
    assert warehouse.tables()["shipped a"] == ["1!?", "2"]


@on_dynamodb
@pytest.mark.parametrize("filters", [[], ["--id", "2"]])
def test_a_directly_published_event_is_sent_after_the_relay_has_sent_earlier_ones(warehouse, filters):
    operator = Operator(warehouse)
    warehouse.publish("a", "1?")
    warehouse.ship_directly("a", "2")
    repair_upstream(operator)

    result = operator.rerun("shipping", "--go", *filters)
    assert (result.exit_code, "then run this command again" in result.stderr) == (1, True)
    operator.take_steps(8, 8)
    assert "loses its order" not in operator.rerun("shipping", "--go").stderr
    assert warehouse.tables()["shipped a"] == ["1?", "2"]


@on_dynamodb
@pytest.mark.parametrize("names", [["1?"], ["1?", "2"]])
def test_a_group_that_waits_for_the_relay_is_named_if_a_newer_event_has_run(warehouse, names):
    operator = Operator(warehouse)
    for name in names:
        warehouse.publish("a", name)
    repair_upstream(operator)
    warehouse.ship_directly("a", "3")

    preview = operator.rerun("shipping")
    assert (preview.exit_code, "runs after 3" in preview.stderr) == (1, True)


@on_dynamodb
def test_each_group_in_which_a_filter_passes_over_an_earlier_event_is_named(warehouse):
    operator = Operator(warehouse)
    for group in "abc":
        warehouse.publish(group, f"{group}1")
        warehouse.publish(group, f"{group}2")
    operator.take_steps(1, 6)

    warnings = operator.rerun("bookings", "--id", "a2", "--id", "b2", "--id", "c1").stderr
    assert [group for group in "abc" if f"run before {group}" in warnings] == ["a", "b"]
    operator.rerun("bookings", "--id", "a1", "--go")
    assert "run before" not in operator.rerun("bookings", "--id", "a2").stderr


@on_dynamodb
def test_a_skipped_event_that_is_staged_again_stays_skipped_even_if_it_is_not_selected(account, warehouse):
    operator = Operator(warehouse)
    warehouse.publish("a", "1")
    warehouse.rejects_shipments = True
    warehouse.publish("b", "canceled")
    account.cli("inbox skip --consumer shipping --note obsolete --go canceled")
    account.wait(minutes=20)
    warehouse.rejects_shipments = False
    repair_upstream(operator)

    assert "Copied 1 record" in operator.rerun("shipping", "--id", "1", "--go").stderr
    operator.take_steps(8, 9)
    assert (warehouse.tables()["shipped a"], warehouse.tables()["shipped b"]) == (["1"], [])


@on_dynamodb
@pytest.mark.parametrize("name", ["1?", "1"])
def test_an_event_is_not_left_to_an_outbox_row_that_has_failed_or_was_discarded(account, warehouse, name):
    warehouse.has_timestamps = name == "1"
    operator = Operator(warehouse)
    warehouse.publish("a", name)
    repair_upstream(operator)
    account.wait(hours=30)
    operator.take_steps(8, 8)

    preview = operator.rerun("shipping")
    assert (preview.exit_code, "outbox retry --all" in preview.stderr) == (1, True)
    assert account.cli("outbox discard --all --go").exit_code == 0
    assert "1 event not in the live outbox" in operator.rerun("shipping", "--go").stderr
    assert warehouse.tables()["shipped a"] == [name]


@on_dynamodb
def test_a_skipped_event_that_comes_back_under_a_new_id_is_named(account, warehouse, monkeypatch):
    operator = Operator(warehouse)
    warehouse.rejects_shipments = True
    warehouse.publish("a", "1?")
    (row,) = json.loads(account.cli("inbox list --consumer shipping --json").stdout)["rows"]
    account.cli("inbox skip --consumer shipping --note obsolete --go", row["messageId"])
    account.wait(minutes=20)
    repair_upstream(operator)
    for name, value in warehouse.consumer("shipping").variables.items():  # as in a worker's container
        monkeypatch.setenv(name, value)

    preview = operator.rerun("shipping")
    assert (preview.exit_code, "it was never processed, but the outbox sends" in preview.stderr) == (1, True)


@on_dynamodb
@pytest.mark.parametrize("denied, exit_code", [("BatchGetItem", 1), ("Query", 1), ("ListFunctions", 2)])
def test_nothing_is_sent_unless_the_outboxes_can_be_read(account, warehouse, monkeypatch, denied, exit_code):
    def deny(_service, operation, request):
        tables = [request.get("TableName"), *request.get("RequestItems", ())]
        if operation == denied and (operation == "ListFunctions" or "restored-outbox" in tables):
            response = {"Error": {"Code": "AccessDeniedException"}, "ResponseMetadata": {"HTTPStatusCode": 400}}
            raise ClientError(response, operation)

    operator = Operator(warehouse)
    warehouse.publish("a", "1?")
    repair_upstream(operator)
    for name, value in warehouse.consumer("shipping").variables.items():  # so that finding it needs no lookup
        monkeypatch.setenv(name, value)
    account.before_call.append(deny)

    for options in ([], ["--go"]):
        refused = operator.rerun("shipping", *options)
        assert (refused.exit_code, "could be applied twice" in refused.stderr) == (exit_code, True)
    account.before_call.remove(deny)
    operator.rerun("shipping", "--go")
    operator.take_steps(8, 9)
    assert warehouse.tables()["shipped a"] == ["1?"]


@on_dynamodb
def test_an_unreadable_relay_does_not_let_a_named_event_overtake_in_a_readable_outbox(account, warehouse, monkeypatch):
    operator = Operator(warehouse)
    warehouse.publish("a", "1!?")
    warehouse.publish("a", "2")
    repair_upstream(operator)
    functions = [function.configuration() for function in account.functions.values()]
    encrypted = {"Environment": {"Error": {"ErrorCode": "KMSAccessDeniedException"}}}
    functions.append(encrypted | {"FunctionName": "of-another-team", "Handler": "claim_check.handlers.outbox.relay"})
    monkeypatch.setattr(Descriptions, "list_functions", lambda *_: {"Functions": functions})

    named = operator.rerun("shipping", "--id", "2", "--go")
    assert ("must wait for the relay" in named.stderr, "kms:Decrypt" in named.stderr) == (True, True)
    assert "nothing was sent" in operator.rerun("shipping", "--go").stderr
    operator.take_steps(8, 8)
    assert warehouse.tables()["shipped a"] == ["1!?", "2"]
