"""The recipes for a process of several steps give the right result through duplicates, crashes, and races."""

import importlib
import shutil
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from itertools import permutations
from uuid import uuid4

import pytest
from pydantic import BaseModel

from claim_check import Conflict, Event, Producer, Router
from claim_check.dynamodb.client import from_dynamodb
from claim_check.testing import InMemoryOutbox, run_batch
from claim_check_ops.local import EmbeddedAws
from tests.support.deployed import command_environment, deploy
from tests.support.frozen_time import freeze_time
from tests.support.pages import EXAMPLES
from tests.support.programs import needs
from tests.support.projects import SHARED_BUILDS, synthesize_project
from tests.support.sql_loads import url_with_empty_table
from tests.support.unlocked_packages import EXCLUDE_NEWER
from tests.support.waiting import wait_until

TENANTS = ("acme", "globex")
HOUR = timedelta(hours=1)


class Process:
    """The example's handlers, their outbox, and the notices that they have sent."""

    def __init__(self, steps, form, **store):
        """``form`` is the module with the handlers of ``workflow`` for this store."""
        self.steps = steps
        self.form = form
        self.store = store
        self.outbox = InMemoryOutbox("workflow", "extract", "notify", max_delay=720 * HOUR, **store)
        steps.outbox = form.outbox = lambda: self.outbox

    def send(self, fact, tenants=TENANTS):
        """Send a fact twice under different IDs, which no inbox can recognize as a repeat."""
        for tenant in tenants * 2:
            with self.outbox.transaction() as tx:
                self.outbox.stage(fact, tx, destination="workflow", tenant_id=tenant, message_id=uuid4())

    def deliver(self, *, crashes=1, **handlers):
        steps = self.steps
        usual = {"workflow": self.form.workflow, "extract": steps.extract, "notify": steps.notify}
        assert self.outbox.deliver(usual | handlers, crashes=crashes).dead_letters == {}

    def notices(self):
        kinds = {"CaseReady", "FilesStalled", "DeadlinePassed"}
        return Counter((one.tenant_id, one.event_type) for one in self.outbox.staged if one.event_type in kinds)

    def race(self, fact, rival):
        """Deliver acme's ``fact``, while another process handles ``rival`` just before its commit."""
        results = []

        def handle(message, tx):
            self.form.workflow(message, tx)
            if not results:
                event = Event.json(rival, tenant_id="acme", message_id="rival")
                with ThreadPoolExecutor(1) as pool:
                    results.append(pool.submit(run_batch, self.form.workflow, [event], **self.store).result())

        if fact is not None:
            self.send(fact, ("acme",))
        self.deliver(workflow=handle, extract=[], crashes=0)
        (result,) = results
        assert result.dead_letters == {}
        return [one.event_type for one in result.staged]


class SqlProcess(Process):
    def __init__(self, steps, database):
        form = importlib.import_module("cases.steps_sql")
        database.execute(f"DROP TABLE IF EXISTS case_files, case_deadline; {form.SCHEMA}".encode())
        self.database = database
        super().__init__(steps, form, database=url_with_empty_table(database))

    def race(self, fact, rival):
        """Start to handle ``rival`` just before the commit of ``fact``. Return the types that both have staged."""
        waiting = b"SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
        rivals = []

        def deliver(one, handler):
            return run_batch(handler, [Event.json(one, tenant_id="acme", message_id=uuid4())], **self.store)

        def handle(message, tx):
            self.form.workflow(message, tx)
            rivals.append(pool.submit(deliver, rival, self.form.workflow))
            wait_until(lambda: rivals[0].done() or self.database.execute(waiting), what="the rival to end or wait")

        staged_before = len(self.outbox.staged)
        with ThreadPoolExecutor(1) as pool:
            assert deliver(fact, handle).dead_letters == {}
        assert [one.result().dead_letters for one in rivals] == [{}]
        return [one.event_type for one in self.outbox.staged[staged_before:]]


@pytest.fixture
def steps(monkeypatch):
    monkeypatch.syspath_prepend(EXAMPLES / "flows")
    monkeypatch.setenv("CASES_TABLE", "cases")
    yield importlib.import_module("cases.steps")
    for name in ("cases", "cases.steps", "cases.steps_sql"):
        sys.modules.pop(name, None)


@pytest.fixture
def postgres(steps, database):
    return SqlProcess(steps, database)


@pytest.fixture(params=["dynamodb", pytest.param("postgres", marks=pytest.mark.integration)])
def process(steps, request):
    return Process(steps, steps) if request.param == "dynamodb" else request.getfixturevalue("postgres")


@pytest.fixture
def racing(steps, embedded_aws):
    client = embedded_aws.dynamodb
    client.create_table(
        TableName="cases",
        KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "pk", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )
    yield Process(steps, steps, dynamodb=client)
    client.delete_table(TableName="cases")


@pytest.fixture
def clock():
    with freeze_time(datetime.now(UTC).replace(microsecond=0)) as frozen:
        yield frozen


def once(kind):
    return Counter((tenant, kind) for tenant in TENANTS)


# --- A join -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("files", [["a"], ["a", "b", "c"], ["a", "", "a"]], ids=repr)
def test_a_case_is_ready_once_after_its_last_file(process, steps, clock, files):
    opened = steps.CaseOpened(case="c-17", files=files)
    for tenant in TENANTS * 2:
        steps.submit(tenant, opened)
    process.send(opened)
    process.deliver()
    clock.tick(HOUR)
    process.deliver()
    assert process.notices() == once("CaseReady")
    assert {one.correlation_id for one in process.outbox.staged if one.event_type != "CaseOpened"} == {"c-17"}


def test_a_repeated_request_with_another_file_is_a_conflict(process, steps):
    steps.submit("acme", steps.CaseOpened(case="c-17", files=["a"]))
    with pytest.raises(Conflict):
        steps.submit("acme", steps.CaseOpened(case="c-17", files=["a", "b"]))
    assert len(process.outbox.staged) == 1


@pytest.mark.parametrize("order", list(permutations("abc")), ids="".join)
def test_files_finish_twice_and_in_any_order(process, steps, order):
    process.send(steps.CaseOpened(case="c-17", files=list("abc")))
    for name in order:
        process.send(steps.FileExtracted(case="another", name=name))
        process.deliver(extract=[])
        assert not process.notices()
        process.send(steps.FileExtracted(case="c-17", name=name))
    process.deliver()
    assert process.notices() == once("CaseReady")


@pytest.mark.parametrize("rival, by_us", [("b", 1), ("a", 0)])
def test_two_files_finish_at_once(racing, steps, rival, by_us):
    racing.send(steps.CaseOpened(case="c-17", files=["a", rival]), ("acme",))
    racing.deliver(extract=[])
    by_rival = racing.race(steps.FileExtracted(case="c-17", name="a"), steps.FileExtracted(case="c-17", name=rival))
    assert (racing.notices()["acme", "CaseReady"], by_rival.count("CaseReady")) == (by_us, 1 - by_us)


def test_a_case_is_opened_twice_at_once(racing, steps):
    opened = steps.CaseOpened(case="c-17", files=["a"])
    assert racing.race(opened, opened) == ["FileAdded", "FilesDue"]
    assert {one.event_type for one in racing.outbox.staged} == {"CaseOpened"}


# --- A step that stalls -----------------------------------------------------------------------------------------------


def test_a_case_stalls_once_and_can_still_become_ready(process, steps, clock):
    process.send(steps.CaseOpened(case="c-17", files=["a", "b"]))
    process.send(steps.FileExtracted(case="c-17", name="a"))
    process.deliver(extract=[])
    clock.tick(HOUR - timedelta(seconds=1))
    process.deliver()
    assert not process.notices()
    clock.tick(1)
    process.deliver()
    assert process.notices() == once("FilesStalled")
    process.send(steps.FileExtracted(case="c-17", name="b"))
    process.deliver()
    assert process.notices() == once("FilesStalled") + once("CaseReady")


def test_the_last_file_finishes_while_the_timer_is_handled(racing, steps):
    racing.send(steps.CaseOpened(case="c-17", files=["a"]), ("acme",))
    racing.deliver(extract=[])
    assert racing.race(steps.FilesDue(case="c-17"), steps.FileExtracted(case="c-17", name="a")) == ["CaseReady"]
    assert not racing.notices()


# --- A timer that can move --------------------------------------------------------------------------------------------


def deadline(steps, version, hours):
    return steps.DeadlineSet(case="c-17", version=version, at=datetime.now(UTC) + hours * HOUR)


@pytest.mark.parametrize("hours", [(1, 2, 3), (3, 2, 1), (2, 1, 2)], ids=["later", "sooner", "and back"])
@pytest.mark.parametrize("order", list(permutations(range(3))), ids=repr)
def test_only_the_latest_deadline_passes(process, steps, clock, hours, order):
    for version in order:
        process.send(deadline(steps, version, hours[version]))
    for hour in range(4):
        process.deliver()
        assert process.notices() == (once("DeadlinePassed") if hour >= hours[-1] else Counter())
        clock.tick(HOUR)


def test_a_deadline_moves_while_its_timer_is_handled(racing, steps):
    racing.send(deadline(steps, 1, 1), ("acme",))
    racing.deliver()
    assert racing.race(steps.DeadlineDue(case="c-17", version=1), deadline(steps, 2, 2)) == ["DeadlineDue"]
    assert not racing.notices()


@pytest.mark.parametrize("ours, theirs", [(1, 2), (2, 1)])
def test_a_deadline_moves_twice_at_once(racing, steps, ours, theirs):
    racing.race(deadline(steps, ours, 1), deadline(steps, theirs, 1))
    assert racing.outbox.rows("cases") == [{"pk": "deadline#acme#c-17", "version": 2}]


# --- Races in PostgreSQL, where the rival waits for the row -----------------------------------------------------------


def open_case(process, *files):
    process.send(process.steps.CaseOpened(case="c-17", files=list(files)), ("acme",))
    process.deliver(extract=[])


def extracted(steps, name):
    return steps.FileExtracted(case="c-17", name=name)


@pytest.mark.integration
@pytest.mark.parametrize("rival, without_lock", [("b", []), ("a", ["CaseReady"] * 2)])
@pytest.mark.parametrize("locks", [True, False])
def test_two_files_at_once_make_a_case_ready_once_only_with_the_lock(postgres, steps, locks, rival, without_lock):
    if not locks:
        postgres.form.LOCK_FILES = postgres.form.LOCK_FILES.removesuffix(" FOR UPDATE")
    open_case(postgres, "a", rival)
    assert postgres.race(extracted(steps, "a"), extracted(steps, rival)) == (["CaseReady"] if locks else without_lock)


@pytest.mark.integration
def test_a_case_is_opened_twice_at_once_in_postgresql(postgres, steps):
    opened = steps.CaseOpened(case="c-17", files=["a"])
    assert postgres.race(opened, opened) == ["FileAdded", "FilesDue"]


@pytest.mark.integration
@pytest.mark.parametrize("order, expected", [(1, ["CaseReady"]), (-1, ["FilesStalled", "CaseReady"])])
def test_a_case_never_stalls_after_its_last_file_in_postgresql(postgres, steps, order, expected):
    open_case(postgres, "a")
    assert postgres.race(*[extracted(steps, "a"), steps.FilesDue(case="c-17")][::order]) == expected


@pytest.mark.integration
@pytest.mark.parametrize("order, expected", [(1, ["DeadlineDue"]), (-1, ["DeadlinePassed", "DeadlineDue"])])
def test_a_deadline_never_passes_after_it_has_moved_in_postgresql(postgres, steps, order, expected):
    postgres.send(deadline(steps, 1, 1), ("acme",))
    postgres.deliver()
    assert postgres.race(*[deadline(steps, 2, 2), steps.DeadlineDue(case="c-17", version=1)][::order]) == expected


@pytest.mark.integration
@pytest.mark.parametrize("ours, theirs, timers", [(1, 2, 2), (2, 1, 1), (2, 2, 1)])
def test_a_new_deadline_is_set_twice_at_once_in_postgresql(postgres, steps, ours, theirs, timers):
    assert postgres.race(deadline(steps, ours, 1), deadline(steps, theirs, 1)) == ["DeadlineDue"] * timers
    assert postgres.database.execute(b"TABLE case_deadline") == [("acme", "c-17", 2)]


# --- Changes and deployment -------------------------------------------------------------------------------------------


def test_a_renamed_class_keeps_its_event_type():
    class New(BaseModel):
        case: str

    outbox, router, seen = InMemoryOutbox(), Router(), []

    @router.on(New, "Old")
    def handle(fact: New) -> None:
        seen.append(fact)

    with outbox.transaction() as tx:
        outbox.stage(New(case="c-17"), tx, event_type="Old", tenant_id="acme", message_id="1")
    outbox.deliver({"events": router})
    assert (outbox.staged[0].event_type, seen) == ("Old", [New(case="c-17")])


@needs("openssl")
@pytest.mark.integration
@pytest.mark.slow
def test_the_deployed_process_sends_its_notice(tmp_path, monkeypatch):
    if EXCLUDE_NEWER:
        monkeypatch.setenv("UV_EXCLUDE_NEWER", EXCLUDE_NEWER[1])
    project = shutil.copytree(EXAMPLES / "flows", tmp_path / "project")
    (project / "cdk.json").write_text("{}")
    with EmbeddedAws(enforce_iam=True) as aws:
        deploy(aws, synthesize_project(project, tmp_path / "assembly", SHARED_BUILDS))
        with command_environment(aws):
            opened = Event.json({"case": "c-17", "files": ["a", "b"]}, event_type="CaseOpened", tenant_id="acme")
            Producer.from_stack("Cases", pipeline="Workflow").publish(opened)
        (inbox,) = (name for name in aws.dynamodb.list_tables()["TableNames"] if "NotifyInbox" in name)

        def completed():
            rows = map(from_dynamodb, aws.dynamodb.scan(TableName=inbox)["Items"])
            return [row["eventType"] for row in rows if row.get("state") == "COMPLETED"]

        assert wait_until(completed, what="the notice") == ["CaseReady"]
