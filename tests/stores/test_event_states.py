"""`EventStates` reports the same states on DynamoDB and PostgreSQL, and reads only part of each row."""

from contextlib import closing

import pytest

from claim_check import EventStates
from claim_check.dynamodb.inbox import DynamoDbInbox
from claim_check.errors import ReadRefused, UnsupportedVersion
from claim_check.inbox import InboxRow
from claim_check.spec import tables
from claim_check.spec.state_settings import STATE_ATTRIBUTES
from claim_check.spec.stored_formats import FORMER_INBOX_STATES
from claim_check.sql import Database, PostgresInbox
from claim_check.testing.clock import ManualClock
from tests.support.inbox_rows import NOW, row_of
from tests.support.pages import EXAMPLES
from tests.support.tables import create_table

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def real(clients):
    return DynamoDbInbox(clients.dynamodb, create_table(clients))


@pytest.fixture(scope="module")
def postgres(database):
    return PostgresInbox(database)


@pytest.fixture(params=["real", "postgres"])
def store(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def as_reader(database):
    """The database, opened as the role that the guide creates."""
    with database.connection() as connection:
        connection.execute((EXAMPLES / "outcome" / "reader.sql").read_bytes())

    def connect():
        connection = database.take()
        connection.execute("SET ROLE state_reader")
        return connection

    with closing(Database(connect)) as limited:
        yield limited


def state_in(store, stored_state):
    key = tables.inbox_key(consumer="documents", tenant_id="t-1", idempotency_key=stored_state)
    attempts = 0 if stored_state.startswith(("DEAD", "PARK")) else 2  # dead-lettering resets them
    store.replace(row_of(stored_state, key=key, attempts=attempts), guard=None)
    states = EventStates(store.state_row, consumer="documents", runtime=ManualClock(NOW).runtime())
    state = states.get(stored_state, tenant_id="t-1")
    return state.status, state.code, state.attempts


def test_each_state_of_a_row_is_reported(store):
    assert {state: state_in(store, state) for state in tables.INBOX_STATES} == {
        "IN_PROGRESS": ("processing", None, 2),
        "FAILED": ("retrying", "HandlerFailed", 2),
        "COMPLETED": ("completed", None, 2),
        "DEAD_LETTERING": ("dead-lettered", "HandlerFailed", 3),
        "DEAD_LETTERED": ("dead-lettered", "HandlerFailed", 3),
    }
    with pytest.raises(UnsupportedVersion):
        state_in(store, "PAUSED")


@pytest.mark.parametrize("former", FORMER_INBOX_STATES)
def test_states_stored_by_version_0_1_are_reported(real, former):
    assert state_in(real, former) == ("dead-lettered", "HandlerFailed", 3)


def test_a_state_lookup_returns_only_the_state_attributes_of_an_inbox_row(store):
    row = row_of("FAILED")
    assert store.state_row(row.key) is None
    store.replace(row, guard=None)
    fields = [field for field, name in tables.attribute_names(InboxRow).items() if name in STATE_ATTRIBUTES]
    assert len(fields) == len(STATE_ATTRIBUTES)
    assert store.state_row(row.key) == InboxRow(**{field: getattr(row, field) for field in fields})
    assert {"message", "last_message", "payload_key"}.isdisjoint(fields)


def test_a_missing_table_is_reported_with_its_fix(clients):
    with pytest.raises(ReadRefused, match=r"NotFoundException \(dynamodb:GetItem on \w+\)\. Fix: .*grant_read_state"):
        DynamoDbInbox(clients.dynamodb, "missing").state_row("key")


def test_the_documented_database_user_can_read_states_but_not_whole_rows(database, as_reader):
    row = row_of("COMPLETED", key=tables.inbox_key(consumer="documents", tenant_id="t-1", idempotency_key="doc-1"))
    PostgresInbox(database).replace(row, guard=None)
    inbox = PostgresInbox(as_reader)
    assert EventStates(inbox.state_row, consumer="documents").get("doc-1", tenant_id="t-1").status == "completed"
    with pytest.raises(ReadRefused):
        inbox.rows([row.key])
