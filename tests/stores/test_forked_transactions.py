"""A forked child has connections of its own, and leaves the transactions of its parent alone."""

import multiprocessing
import os

import aws_lambda_powertools  # noqa: F401 - the consumer then adapts its loggers
import pytest

from claim_check import Table, Transaction
from claim_check.dynamodb.unit_of_work import DynamoDbUnit
from claim_check.errors import InvalidSetting
from claim_check.handler.orms import django_connections, sqlalchemy_engines
from claim_check.handler.unit_of_work import unit_of
from claim_check.private_apis import log_keys
from claim_check.runtime import Deadline, Runtime
from claim_check.sql import PostgresOutbox
from claim_check.testing import run
from tests.support.sql_loads import insert, url_with_empty_table, written

pytestmark = pytest.mark.filterwarnings("ignore:.*use of fork.. may lead to deadlocks:DeprecationWarning")

PATIENCE_SECONDS = 60
PROCESS = b"SELECT pg_backend_pid()"


def succeeds_in_child(function):
    child = multiprocessing.get_context("fork").Process(target=function)
    child.start()
    child.join(PATIENCE_SECONDS)
    child.kill()
    return child.exitcode == 0


def is_rejected_in_child(function):
    def call():
        with pytest.raises(InvalidSetting, match="forked"):
            function()

    return succeeds_in_child(call)


@pytest.fixture
def outbox(database):
    url_with_empty_table(database)
    return PostgresOutbox(database)


def test_a_child_that_closes_the_pool_leaves_the_parents_connections_open(database):
    before = database.execute(PROCESS)
    assert succeeds_in_child(database.close)
    assert database.execute(PROCESS) == before


def test_a_child_can_commit_its_own_transaction_while_the_parent_holds_locks(database, outbox):
    def write():
        with outbox.transaction(Runtime()) as own:
            insert(own, 2)

    with outbox.transaction(Runtime()) as tx:
        insert(tx, 1)
        with (
            unit_of(tx)._taking,
            unit_of(tx).state.lock,
            unit_of(tx).state._beginning,
            unit_of(tx).state.connection.lock,
        ):
            assert succeeds_in_child(write)
    assert written(database) == [1, 2]


def test_a_child_cannot_write_in_its_parents_transaction(database, outbox):
    with outbox.transaction(Runtime()) as tx:
        connection = tx.connection
        insert(tx, 1)
        with unit_of(tx)._taking, unit_of(tx).state.lock, unit_of(tx).state._beginning:
            for use in (lambda: insert(tx, 2), lambda: connection.execute("SELECT 1"), tx.join, tx.commit):
                assert is_rejected_in_child(use)
    assert written(database) == [1]


def test_a_child_cannot_add_to_its_copy_of_a_dynamodb_transaction():
    table = Table("rows", partition_key="pk")
    tx = Transaction(DynamoDbUnit(Deadline(Runtime(), 60)))
    assert is_rejected_in_child(lambda: tx.put(table, {"pk": "1"}))
    assert is_rejected_in_child(lambda: tx.append(table, {"pk": "1"}, "list", [1], most=1))


def test_a_child_that_exits_inside_the_with_block_does_not_roll_back_the_parent(database, outbox):
    child = None
    try:
        with outbox.transaction(Runtime()) as tx, database.connection() as other:
            insert(tx, 1)
            other.execute("BEGIN; INSERT INTO written VALUES (2)")
            child = os.fork()
            if child == 0:
                raise SystemExit
            os.waitpid(child, 0)
            other.execute("COMMIT")
    finally:
        if child == 0:
            os._exit(0)
    assert written(database) == [1, 2]


def test_a_child_can_handle_a_message_while_the_parent_holds_framework_locks(database):
    url = url_with_empty_table(database)
    with django_connections._lock.get(), sqlalchemy_engines._lock.get(), log_keys._installing.get():
        assert succeeds_in_child(lambda: run(lambda _, tx: insert(tx, 1), database=url))
    assert written(database) == [1]
