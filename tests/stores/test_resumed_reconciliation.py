"""A reconciliation that runs out of time resumes at the next unfinished row, in each store."""

import uuid
from dataclasses import replace
from functools import partial

import pytest

from claim_check.dynamodb.inbox import DynamoDbInbox
from claim_check.errors import ReadRefused
from claim_check.outbox.table import DynamoDbOutbox
from claim_check.reconciliation import PayloadReconciliation
from claim_check.runtime import Runtime
from claim_check.sql import PostgresInbox, PostgresOutbox
from tests.support.reconciliation_world import SETTINGS, ReconciliationFakes
from tests.support.tables import create_table

pytestmark = pytest.mark.integration


@pytest.fixture(params=["dynamodb", "postgres"])
def stores(request):
    if request.param == "postgres":
        database = request.getfixturevalue("database")
        database.execute(b"TRUNCATE claim_check.inbox, claim_check.outbox", [], refused=ReadRefused)
        return PostgresInbox(database), PostgresOutbox(database)
    clients = request.getfixturevalue("clients")
    return DynamoDbInbox(clients.dynamodb, create_table(clients)), DynamoDbOutbox(
        clients.dynamodb, create_table(clients)
    )


def slow_reconciliation(world, inbox, outbox):
    world.faults.on("head", lambda: world.clock.advance(100), when="after", times=999)
    return PayloadReconciliation(
        SETTINGS,
        listing=world.listing,
        objects=world.objects,
        inboxes={"documents": inbox},
        outboxes={"documents": outbox},
        checkpoint=world.checkpoint,
        runtime=world.runtime,
        on_finding=world.findings.append,
    )


def test_each_row_is_checked_once_even_if_checked_rows_disappear_between_invocations(stores):
    inbox, outbox = stores
    world = ReconciliationFakes()
    deletions = {}
    for number in range(20):
        received = world.received(f"received-{number}", "FAILED", updated_at=world.clock.now() + number % 3 / 7)
        inbox.replace(received, guard=None)
        staged = world.staged(f"staged-{number}", "FAILED" if number % 2 else "PENDING")
        with outbox.transaction(world.runtime) as tx:
            outbox.stage(staged, tx)
            outbox.stage(replace(staged, key=f"audit#{uuid.uuid4()}", destination="audit"), tx)
        deletions[received.message_id] = partial(inbox.delete, received.key)
        deletions[staged.message_id] = partial(outbox.delete, staged.key)
    reconciliation = slow_reconciliation(world, inbox, outbox)

    for _ in range(13):
        assert reconciliation.run_if_due(remaining_seconds=350).status == "unfinished"
        deletions[world.findings[-1].message_id]()
    report = reconciliation.run_if_due(remaining_seconds=350)

    assert (report.status, report.counts["pointers"], report.counts["unchecked_pointers"]) == ("finished", 40, 0)
    assert sorted(finding.message_id for finding in world.findings) == sorted(deletions)


@pytest.mark.slow
def test_rows_that_keep_failing_are_each_checked_once(stores):
    inbox, outbox = stores
    world = ReconciliationFakes()
    rows = [world.received(f"e{number:02}", "FAILED") for number in range(40)]
    reconciliation = slow_reconciliation(world, inbox, outbox)

    for _ in range(14):
        for row in rows:
            inbox.delete(row.key)
            inbox.replace(replace(row, updated_at=world.clock.now()), guard=None)
        report = reconciliation.run_if_due(remaining_seconds=350)

    assert report.status == "finished"
    assert sorted(finding.message_id for finding in world.findings) == [row.message_id for row in rows]


@pytest.mark.slow
def test_rows_that_are_given_up_between_invocations_are_still_checked(stores):
    inbox, outbox = stores
    world = ReconciliationFakes()
    received = [world.received(f"received-{number:02}", "FAILED") for number in range(40)]
    staged = [world.staged(f"staged-{number:02}", "PENDING") for number in range(40)]

    def store(inbox_state, outbox_state):
        for row in received:
            inbox.delete(row.key)
            inbox.replace(replace(row, state=inbox_state, updated_at=world.clock.now()), guard=None)
        for row in staged:
            outbox.delete(row.key)
            with outbox.transaction(Runtime()) as tx:
                outbox.stage(replace(row, state=outbox_state), tx)

    reconciliation = slow_reconciliation(world, inbox, outbox)
    for states, checks in [(("FAILED", "PENDING"), 2), (("DEAD_LETTERED", "PENDING"), 40)]:
        store(*states)
        assert reconciliation.run_if_due(remaining_seconds=100 * checks + 50).status == "unfinished"
    store("DEAD_LETTERED", "FAILED")

    assert reconciliation.run_if_due(remaining_seconds=9000).status == "finished"
    assert sorted(finding.message_id for finding in world.findings) == [row.message_id for row in received + staged]
