"""What a handler reads with ``tx.get`` still holds at the commit, and a lost race costs no attempt."""

import asyncio
import copy
import itertools
import threading
import time
import uuid
import warnings
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from decimal import Decimal
from random import Random

import boto3
import pytest
from boto3.dynamodb.conditions import Attr

from claim_check import Condition, ConsumeError, Event, InvalidSetting, PermanentError, Table, TransactionLimit
from claim_check.dynamodb.client import DynamoDbItems, to_dynamodb
from claim_check.dynamodb.inbox import DynamoDbInbox
from claim_check.errors import CommitFailed
from claim_check.handler.call_loop import MAX_CALLS
from claim_check.testing import InMemoryOutbox, run, run_batch, run_ingest
from claim_check.testing.clock import ManualClock
from tests.support.harness import Fakes
from tests.support.tables import REGION, create_table

pytestmark = pytest.mark.integration

A = {"pk": "a"}
B = {"pk": "b"}


class _Overdrawn(PermanentError):
    code = "Overdrawn"


class _Bank:
    """A table of accounts, and a competing writer."""

    def __init__(self, client):
        self.client = client
        self.table = Table(f"accounts-{uuid.uuid4()}", partition_key="pk")
        client.create_table(
            TableName=self.table.name,
            BillingMode="PAY_PER_REQUEST",
            KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "pk", "AttributeType": "S"}],
        )

    def put(self, key, **attributes):
        self.client.put_item(TableName=self.table.name, Item=to_dynamodb(key | attributes))

    def delete(self, key):
        self.client.delete_item(TableName=self.table.name, Key=to_dynamodb(key))

    def balance(self):
        item = self.client.get_item(TableName=self.table.name, Key=to_dynamodb(A), ConsistentRead=True)["Item"]
        return int(item["balance"]["N"])

    def run(self, handler, *meanwhile, **options):
        """Run a handler with one attempt. After each of its first calls, one of ``meanwhile`` is called."""
        others = list(meanwhile)

        def raced(message, tx):
            handler(message, tx)
            if others:
                others.pop(0)()

        self.result = run(raced, dynamodb=self.client, **{"max_attempts": 1, **options})
        return self.result.rows(self.table.name)

    def withdraw(self, _message, tx):
        account = tx.get(self.table, A)
        tx.put(self.table, {**account, "balance": account["balance"] - 10})

    def withdraw_with_a_condition(self, _message, tx):
        balance = self.balance()
        unchanged = Condition(expression="balance = :read", values={":read": balance})
        tx.put(self.table, {**A, "balance": balance - 10}, condition=unchanged)


class _ClockOfThreads(ManualClock):
    """A clock on which one thread's backoff takes real time, and doesn't advance the time for the other threads."""

    def sleep(self, seconds):
        time.sleep(seconds)


def new_world(**options):
    """DynamoDB remembers client tokens across tests, so each pipeline needs its own."""
    world = Fakes(**options)
    world._tokens = itertools.count(uuid.uuid4().int % 10**20)
    return world


@pytest.fixture
def bank(clients):
    bank = _Bank(clients.dynamodb)
    bank.put(A, balance=1000)
    return bank


@pytest.mark.partly_slow(keep_every=4)
@pytest.mark.parametrize("functions", [1, 3])
@pytest.mark.parametrize("form", ["withdraw", "withdraw_with_a_condition"])
def test_concurrent_withdrawals_lose_no_updates(clients, bank, form, functions):
    inbox = create_table(clients)
    worlds = [new_world(clock=_ClockOfThreads()) for _ in range(functions)]
    has_read = threading.Barrier(10 * functions, timeout=60)
    first_calls = threading.Semaphore(10 * functions)

    def withdraw(message, tx):
        getattr(bank, form)(message, tx)
        if first_calls.acquire(blocking=False):
            has_read.wait()  # so all of them but one lose

    def invoke(number):
        world = worlds[number]
        for index in range(30 // functions):
            world.send(world.envelope(identity=f"{number}-{index}"))
        table = DynamoDbInbox(clients.dynamodb, inbox)
        jitter = Random(number).random
        world.settle(lambda: world.consumer(withdraw, concurrency=10, table=table, random=jitter))

    with ThreadPoolExecutor(functions) as pool:
        list(pool.map(invoke, range(functions)))
    assert bank.balance() == 700
    assert [world.queue.messages(world.dlq_url) for world in worlds] == [[]] * functions


@pytest.mark.parametrize("form", ["withdraw", "withdraw_with_a_condition"])
def test_retries_after_concurrent_changes_do_not_count_toward_max_attempts(bank, form):
    deposits = [lambda balance=balance: bank.put(A, balance=balance) for balance in range(2000, 2010)]
    assert bank.run(getattr(bank, form), *deposits) == [{**A, "balance": 1999}]
    assert (bank.result.attempts, bank.result.dead_lettered) == (11, None)


@pytest.mark.slow
def test_message_is_dead_lettered_if_the_item_it_reads_changes_before_every_commit(bank):
    calls = (10 + 2) * MAX_CALLS  # ten deliveries are refunded
    deposits = [lambda balance=balance: bank.put(A, balance=balance) for balance in range(calls)]
    assert bank.run(bank.withdraw, *deposits, max_attempts=2) == [{**A, "balance": calls - 1}]
    assert (bank.result.attempts, bank.result.dead_lettered) == (calls, "CommitFailed")


@pytest.mark.slow
def test_an_ingest_that_loses_for_five_deliveries_is_not_dead_lettered(bank):
    deposits = list(range(5 * MAX_CALLS))

    def withdraw(change, _, tx):
        bank.withdraw(change, tx)
        if deposits:
            bank.put(A, balance=deposits.pop())

    result = run_ingest(withdraw, print, ("a", b""), dynamodb=bank.client)
    assert (result.dead_lettered, bank.balance()) == (None, -10)


def test_a_conflict_with_no_time_left_to_retry_does_not_count_as_an_attempt(clients, bank):
    world = new_world()
    deposits = [2000]

    def slow(message, tx):
        bank.withdraw(message, tx)
        world.clock.advance(40)
        if deposits:
            bank.put(A, balance=deposits.pop())

    world.send()
    table = DynamoDbInbox(clients.dynamodb, create_table(clients))
    world.settle(lambda: world.consumer(slow, max_attempts=1, table=table))
    assert bank.balance() == 1990


def test_each_commit_retry_uses_a_new_request_token(clients, bank):
    tokens = []

    def record(params, **_):
        tokens.append(params["ClientRequestToken"])
        if len(tokens) < 3:
            bank.put(A, balance=len(tokens))

    event = "provide-client-params.dynamodb.TransactWriteItems"
    clients.dynamodb.meta.events.register(event, record)
    try:
        world = new_world()
        world.send()
        world.deliver(world.consumer(bank.withdraw, table=DynamoDbInbox(clients.dynamodb, create_table(clients))))
    finally:
        clients.dynamodb.meta.events.unregister(event, record)
    assert len(set(tokens)) == len(tokens) == 3


def test_the_handler_reruns_if_an_item_it_found_missing_is_created(bank):
    def open_once(_message, tx):
        if tx.get(bank.table, B) is None:
            tx.put(bank.table, {**B, "balance": 0})

    assert bank.run(open_once, lambda: bank.put(B, balance=5))[1] == {**B, "balance": 5}


def test_a_concurrently_deleted_item_is_not_recreated_by_an_update(bank):
    bank.put(B)

    def mark(_message, tx):
        if tx.get(bank.table, B) is not None:
            tx.update(bank.table, B, "SET seen = :yes", values={":yes": True})

    assert bank.run(mark, lambda: bank.delete(B)) == [{**A, "balance": 1000}]


def test_the_handler_reruns_if_an_item_it_only_read_changes(bank):
    def copy_balance(_message, tx):
        tx.put(bank.table, {**B, "copy": tx.get(bank.table, A)["balance"]})

    assert bank.run(copy_balance, lambda: bank.put(A, balance=7))[1] == {**B, "copy": 7}


def matches_frozen(account):
    match account:
        case {"frozen": True}:
            return True
    return False


@pytest.mark.parametrize(
    "is_frozen",
    [
        lambda item: item.get("frozen"),
        lambda item: "frozen" in item,
        lambda item: item.pop("frozen", 0),
        lambda item: item.setdefault("frozen", False),
        lambda item: item.copy().get("frozen"),
        lambda item: copy.deepcopy(item).get("frozen"),
        lambda item: ({"frozen": False} | item)["frozen"],
        lambda item: (item | {"seen": True}).get("frozen"),
        matches_frozen,
    ],
)
def test_the_handler_reruns_if_an_attribute_it_found_missing_is_added(bank, is_frozen):
    def withdraw(message, tx):
        if not is_frozen(tx.get(bank.table, A)):
            bank.withdraw(message, tx)

    assert bank.run(withdraw, lambda: bank.put(A, balance=1000, frozen=True))[0]["balance"] == 1000


@dataclass
class _Account:
    pk: str
    balance: Decimal
    visits: int = 0


def test_a_models_default_does_not_overwrite_a_concurrently_added_attribute(bank):
    def visit(_message, tx):
        account = _Account(**tx.get(bank.table, A))
        account.visits += 1
        tx.put(bank.table, account)

    assert bank.run(visit, lambda: bank.put(A, balance=1000, visits=1))[0]["visits"] == 2


def test_a_read_modify_write_keeps_an_attribute_added_by_a_concurrent_writer(bank):
    bank.put(A, balance=1000, old="x")

    def rewrite(_message, tx):
        tx.put(bank.table, {**A, "balance": tx.get(bank.table, A)["balance"] + 1})

    rows = bank.run(rewrite, lambda: bank.put(A, balance=1000, old="x", note="new"))
    assert rows == [{**A, "balance": 1001, "note": "new"}]


VALUES = [
    "",
    "é",
    0,
    Decimal("19.99"),
    10**40,
    True,
    None,
    b"\0\xff",
    [],
    [1, [None]],
    {"a": {"b": b"c"}},
    {1, 2},
    {"x"},
]


def test_every_attribute_type_is_read_as_plain_python_and_can_be_written_back(bank):
    attributes = {f"a.{index} #": value for index, value in enumerate(VALUES)}
    bank.put(B, **attributes)
    read = []

    def rewrite(_message, tx):
        item = tx.get(bank.table, B)
        read.append(copy.deepcopy(item))
        item["a.9 #"].append("changed in place")
        tx.put(bank.table, item)

    assert bank.run(rewrite)[1]["a.9 #"] == [1, [None], "changed in place"]
    assert read == [B | attributes]
    assert type(read[0]["a.7 #"]) is bytes


@pytest.mark.parametrize("width, error", [(100, None), (101, "compare 101 attributes")])
def test_reading_and_rewriting_an_item_works_with_100_attributes_and_fails_with_101(bank, width, error):
    bank.put(B, **{f"column{index}": index for index in range(width)})
    bank.run(lambda _, tx: tx.put(bank.table, tx.get(bank.table, B), condition=Attr("column1").eq(1)))
    assert bank.result.dead_lettered == (error and "HandlerFailed")
    assert (error or "None") in str(bank.result.error)


def test_reads_count_toward_the_transaction_item_limit(bank):
    def read(count):
        bank.run(lambda _, tx: [tx.get(bank.table, {"pk": str(index)}) for index in range(count)])
        return bank.result.error

    assert read(99) is None
    assert "more than 99 writes and reads" in str(read(100))


def test_a_read_after_a_write_is_rejected(bank):
    assert bank.run(lambda _, tx: (tx.delete(bank.table, A), tx.get(bank.table, A))) == [{**A, "balance": 1000}]
    assert "read it before you write" in str(bank.result.error)


def withdraw_if_covered(bank):
    def withdraw(_message, tx):
        tx.get(bank.table, A)
        covered = Attr("balance").gte(10)
        tx.update(
            bank.table, A, "ADD balance :v0", values={":v0": -10}, condition=covered, if_condition_fails=_Overdrawn()
        )

    return withdraw


@pytest.mark.parametrize(
    "condition",
    [
        "attribute_not_exists(pk) OR attribute_exists(balance)",
        "(attribute_not_exists(pk)) OR (attribute_exists(balance))",
        " (attribute_not_exists(pk) OR attribute_exists(balance)) ",
    ],
)
def test_a_condition_with_or_does_not_override_the_check_on_what_was_read(bank, condition):
    def withdraw(_, tx):
        account = tx.get(bank.table, A)
        tx.put(bank.table, {**account, "balance": account["balance"] - 10}, condition=condition)

    assert bank.run(withdraw, lambda: bank.put(A, balance=500)) == [{**A, "balance": 490}]


def test_a_failed_write_condition_raises_the_custom_error_when_the_item_is_unchanged(bank):
    bank.put(A, balance=5)
    bank.run(withdraw_if_covered(bank))
    assert (bank.result.attempts, bank.result.dead_lettered) == (1, "Overdrawn")


def test_an_item_that_changes_and_changes_back_is_not_mistaken_for_a_failed_condition(bank):
    restores = [1000]

    def restore(**_):
        if restores:
            bank.put(A, balance=restores.pop())

    bank.client.meta.events.register("after-call.dynamodb.TransactWriteItems", restore)
    try:
        assert bank.run(withdraw_if_covered(bank), lambda: bank.put(A, balance=990)) == [{**A, "balance": 990}]
    finally:
        bank.client.meta.events.unregister("after-call.dynamodb.TransactWriteItems", restore)
    assert (bank.result.attempts, bank.result.dead_lettered) == (2, None)


def test_a_permanent_error_based_on_inconsistent_reads_is_retried(bank):
    bank.put(B, balance=0)
    transfers = [lambda: (bank.put(A, balance=400), bank.put(B, balance=600))]

    def audit(_message, tx):
        first = tx.get(bank.table, A)
        if transfers:
            transfers.pop()()
        if first["balance"] + tx.get(bank.table, B)["balance"] != 1000:
            raise _Overdrawn

    bank.run(audit)
    assert (bank.result.attempts, bank.result.dead_lettered) == (2, None)
    bank.put(B, balance=0)
    bank.run(audit)
    assert (bank.result.attempts, bank.result.dead_lettered) == (1, "Overdrawn")


class _Unknown(ConsumeError):
    code = "Unknown"


@pytest.mark.parametrize("condition", ["attribute_not_exists(pk)", Attr("pk").not_exists(), Attr("balance").lt(0.5)])
@pytest.mark.parametrize(
    "declared, calls, code", [(None, 2, "CommitFailed"), (_Unknown(), 2, "Unknown"), (_Overdrawn(), 1, "Overdrawn")]
)
def test_the_attempt_fails_when_the_condition_expression_of_a_put_is_false(bank, condition, declared, calls, code):
    rows = bank.run(lambda _, tx: tx.put(bank.table, A, condition=condition, if_condition_fails=declared))
    assert (rows, bank.result.attempts, bank.result.dead_lettered) == ([{**A, "balance": 1000}], calls, code)


def test_a_resumable_load_reads_its_own_writes_and_loses_no_concurrent_update(bank):
    deposits = [100, 100, 100]

    def book(amounts, tx):
        for key, amount in amounts:
            account = tx.get(bank.table, {"pk": key}) or {"pk": key, "balance": 0}
            tx.put(bank.table, {**account, "balance": account["balance"] + amount})
        if deposits and amounts[0][0] == "a":
            bank.put(A, balance=bank.balance() + deposits.pop())

    rows = bank.run(lambda _, tx: tx.load([(key, 1) for key in "abcab" * 4], book), interruptions=0)
    assert [row["balance"] for row in rows] == [1308, 8, 4]


def test_a_load_stops_exactly_before_an_item_whose_condition_fails(bank):
    def create(keys, tx):
        for key in keys:
            tx.put(bank.table, {"pk": key}, condition="attribute_not_exists(pk)")

    rows = bank.run(lambda _, tx: tx.load(list("12345a6789"), create), interruptions=0)
    assert ([row["pk"] for row in rows], bank.result.dead_lettered) == (list("12345a"), "CommitFailed")


def test_a_resumable_load_is_rejected_when_the_handler_has_already_read_a_table_item(bank):
    bank.run(lambda _, tx: (tx.get(bank.table, A), tx.load([1], print)))
    assert "has called tx.get() before tx.load()" in str(bank.result.error)


@pytest.mark.parametrize("in_load", [False, True])
def test_repeated_reads_and_puts_of_one_item_become_one_write(bank, in_load):
    def withdraw_each(amounts, tx):
        for amount in amounts:
            account = tx.get(bank.table, A)
            assert isinstance(account["balance"], Decimal)
            tx.put(bank.table, {**account, "balance": float(account["balance"] - amount)})

    def handle(_, tx):
        return (
            tx.load([[1, 2, 3]], lambda orders, tx: withdraw_each(*orders, tx))
            if in_load
            else withdraw_each([1, 2, 3], tx)
        )

    assert bank.run(handle, interruptions=0) == [{**A, "balance": 994}]
    assert len(bank.result.writes) == 1


def test_a_concurrent_update_is_not_lost_when_the_handler_writes_the_same_item_twice(bank):
    def withdraw_twice(message, tx):
        bank.withdraw(message, tx)
        bank.withdraw(message, tx)

    assert bank.run(withdraw_twice, lambda: bank.put(A, balance=500)) == [{**A, "balance": 480}]


def test_a_put_based_on_a_stale_read_fails_even_if_another_thread_rereads_the_item(bank):
    def withdraw_twice(_, tx):
        account = tx.get(bank.table, A)
        with ThreadPoolExecutor(1) as pool:
            pool.submit(lambda: (bank.withdraw(None, tx), tx.get(bank.table, A))).result()
        tx.put(bank.table, {**account, "balance": account["balance"] - 10})

    assert (bank.run(withdraw_twice), bank.result.dead_lettered) == ([{**A, "balance": 1000}], "HandlerFailed")


def test_a_put_based_on_a_stale_read_fails_even_if_another_task_rereads_the_item(bank):
    async def withdraw_and_reread(tx):
        bank.withdraw(None, tx)
        tx.get(bank.table, A)

    async def withdraw_twice(_, tx):
        account = tx.get(bank.table, A)
        await asyncio.create_task(withdraw_and_reread(tx))
        tx.put(bank.table, {**account, "balance": account["balance"] - 10})

    result = run(withdraw_twice, dynamodb=bank.client, max_attempts=1)
    assert (bank.balance(), type(result.error)) == (1000, TransactionLimit)


@pytest.mark.parametrize("size", [2, 3])
def test_a_load_applies_every_withdrawal_when_the_handler_reuses_a_stale_balance(bank, size):
    def withdraw_each(amounts, tx):
        account = tx.get(bank.table, A)
        for index, amount in enumerate(amounts):
            if index:
                tx.get(bank.table, A)
            tx.put(bank.table, {**account, "balance": account["balance"] - amount})

    rows = bank.run(lambda _, tx: tx.load([1, 2, 3, 4, 5], withdraw_each, size), interruptions=0)
    assert rows == [{**A, "balance": 985}]


def test_a_read_after_deleting_a_previously_read_item_returns_none(bank):
    def recreate(_, tx):
        tx.delete(bank.table, tx.get(bank.table, A))
        tx.put(bank.table, {**A, "was_there": tx.get(bank.table, A) is not None})

    assert bank.run(recreate) == [{**A, "was_there": False}]


def test_two_puts_based_on_one_get_are_rejected_unless_they_are_in_a_resumable_load(bank):
    def withdraw_each(amounts, tx):
        account = tx.get(bank.table, A)
        for amount in amounts:
            tx.put(bank.table, {**account, "balance": account["balance"] - amount})

    assert bank.run(lambda _, tx: withdraw_each([1, 2], tx)) == [{**A, "balance": 1000}]
    assert "tx.get() again, and base the second write on its result" in str(bank.result.error)
    assert bank.run(lambda _, tx: tx.load([1, 2], withdraw_each, 2), interruptions=0) == [{**A, "balance": 997}]


@pytest.mark.parametrize("conditional", [0, 1])
def test_a_condition_on_either_of_two_puts_to_one_item_is_never_dropped(bank, conditional):
    def put_twice(_, tx):
        for number in range(2):
            condition = "attribute_not_exists(pk)" if number == conditional else None
            tx.put(bank.table, {**tx.get(bank.table, A), "balance": number}, condition=condition)

    assert bank.run(put_twice) == [{**A, "balance": 1000}]
    assert bank.result.dead_lettered == ["CommitFailed", "HandlerFailed"][conditional]


def test_an_ingest_handler_reruns_if_an_item_it_read_changes(bank):
    deposits = list(range(2000, 2010))

    def apply(_change, *rest):
        bank.withdraw(None, rest[-1])
        if deposits:
            bank.put(A, balance=deposits.pop())

    result = run_ingest(apply, apply, ("k", b"1"), ("k", None), dynamodb=bank.client)
    assert (result.rows(bank.table.name), result.dead_lettered) == ([{**A, "balance": 1980}], None)


def test_run_batch_with_a_client_applies_updates_and_records_staged_events(bank):
    outbox = InMemoryOutbox()

    def count(message, tx):
        tx.update(bank.table, B, "ADD documents :one", values={":one": 1})
        outbox.stage(Event("Counted", tenant_id="t", message_id=message.message_id, payload=b""), tx)

    events = [Event("Saved", tenant_id="t", payload=b"") for _ in range(3)]
    result = run_batch(count, events, dynamodb=bank.client, crashes=1)
    assert (result.rows(bank.table.name)[1], len(result.staged)) == ({**B, "documents": 3}, 3)


def test_the_error_for_a_missing_table_names_the_table(bank, capsys):
    missing = Table("missing", partition_key="pk")
    bank.run(lambda _, tx: tx.get(missing, A))
    assert str(bank.result.error).startswith("tx.get() on table missing: ")
    bank.run(lambda _, tx: tx.put(missing, A))
    assert "exists in this account and Region; the transaction needs put on missing" in capsys.readouterr().err


@pytest.mark.parametrize("wording", ["any wording", "tx.get(): ValidationException"])
@pytest.mark.parametrize("mistake, balance", [("invalid key", 990), ("missing table", 1000)])
def test_a_handler_may_skip_an_invalid_key_but_not_a_missing_table(bank, monkeypatch, mistake, balance, wording):
    get = DynamoDbItems.get

    def get_with_other_wording(*arguments):
        try:
            return get(*arguments)
        except CommitFailed as error:
            error.args = (wording,)
            raise

    def skip_and_withdraw(message, tx):
        table = bank.table if mistake == "invalid key" else Table("missing", partition_key="pk")
        with pytest.raises(CommitFailed):
            tx.get(table, {"pk": 1})
        bank.withdraw(message, tx)

    monkeypatch.setattr(DynamoDbItems, "get", get_with_other_wording)
    bank.run(skip_and_withdraw)
    assert bank.balance() == balance


def test_run_rejects_a_boto3_resource_as_the_dynamodb_client():
    resource = boto3.Session("key", "secret", region_name=REGION).resource(
        "dynamodb", endpoint_url="http://127.0.0.1:9"
    )
    for wrong in (resource, resource.Table("t"), resource.meta.client):
        with pytest.raises(InvalidSetting, match="not a plain DynamoDB client"):
            run(print, dynamodb=wrong)


def test_run_without_a_client_warns_about_unevaluated_conditions_and_updates():
    table = Table("rows", partition_key="pk")
    with pytest.warns(UserWarning, match="conditions of writes to table rows") as caught:
        run(lambda _, tx: tx.put(table, A, condition="attribute_exists(pk)"))
    assert caught[0].filename == __file__
    with warnings.catch_warnings(action="error"):
        result = run(lambda _, tx: tx.update(table, A, "ADD n :one", values={":one": 1}))
    with pytest.warns(UserWarning, match="updates to table rows"):
        result.rows("rows")


def test_the_handler_gets_an_unmodified_message_when_it_is_retried_after_a_write_conflict(bank):
    def charge(message, tx):
        account = tx.get(bank.table, A)
        tx.put(bank.table, {**account, "balance": account["balance"] - message.domain_ref.pop("fee", 0)})

    assert bank.run(charge, lambda: bank.put(A, balance=200), domain_ref={"fee": 7})[0]["balance"] == 193


def test_an_item_that_was_read_can_be_updated_with_the_placeholder_for_the_reserved_word_read(bank):
    def mark_as_read(_message, tx):
        tx.get(bank.table, A)
        tx.update(bank.table, A, "SET #read = :read", names={"#read": "read"}, values={":read": True})

    assert bank.run(mark_as_read) == [{**A, "balance": 1000, "read": True}]
