"""Which event an ID means to each command, when acme's event has failed, and globex may use the same ID."""

from dataclasses import replace

import pytest

from claim_check_ops.operations.defaults import MAX_LOOKUP_ROWS
from tests.support.blocking_pipeline import BlockingPipeline
from tests.support.cli import run_cli
from tests.support.dlq_world import broken

# The exit code, and whether the output names globex.
ACME = (0, False)
BOTH = (0, True)
REFUSED = (2, False)
AMBIGUOUS = (2, True)

# Acme's event is dead-lettered. The columns are the states of globex's.
WITH_DLQ = {
    "": ("absent", "completed", "retrying", "dead-lettered", "completed in a large inbox"),
    "inbox show 1001": (ACME, ACME, BOTH, BOTH, ACME),
    "inbox show 1001 --tenant acme": (ACME, ACME, ACME, ACME, ACME),
    "inbox rerun --id 1001": (ACME, ACME, ACME, AMBIGUOUS, ACME),
    "dlq show 1001": (ACME, ACME, BOTH, BOTH, ACME),
    "dlq export 1001 saved": (ACME, ACME, BOTH, AMBIGUOUS, ACME),
    "dlq redrive --id 1001": (ACME, ACME, BOTH, AMBIGUOUS, ACME),
    "dlq delete --id 1001 --go": (ACME, ACME, BOTH, AMBIGUOUS, ACME),
    "dlq delete --id 1001 --tenant acme --go": (ACME, ACME, ACME, ACME, ACME),
    "dlq replace 1001 new.json": (ACME, AMBIGUOUS, AMBIGUOUS, AMBIGUOUS, REFUSED),
    "dlq replace 1001 new.json --tenant acme": (ACME, ACME, ACME, ACME, ACME),
}

# Acme's event blocks its group.
WITHOUT_DLQ = {
    "": ("absent", "completed", "retrying", "skipped", "skipped in a large inbox"),
    "inbox show 1001": (ACME, ACME, BOTH, ACME, ACME),
    "inbox skip 1001": (ACME, ACME, AMBIGUOUS, ACME, ACME),
    "inbox skip 1001 --tenant acme": (ACME, ACME, ACME, ACME, ACME),
    "dlq export 1001 saved": (ACME, ACME, AMBIGUOUS, AMBIGUOUS, AMBIGUOUS),
}


def cases(table, *, has_dlq):
    return [
        pytest.param(has_dlq, command, state, outcome, id=f"{command}, {state}, {'DLQ' if has_dlq else 'no DLQ'}")
        for command, outcomes in table.items()
        for state, outcome in zip(table[""], outcomes, strict=True)
        if command
    ]


def add_event(pipeline, tenant, state):
    world = pipeline.world
    world.send(replace(world.envelope(b"{}", identity="1001", inline=True), tenant_id=tenant), group=tenant)
    if state == "dead-lettered":
        world.die()
    else:
        world.deliver(pipeline.consumer(pipeline.record if state == "completed" else broken))
    if state == "skipped":
        pipeline.run("inbox", "skip", "1001", "--tenant", tenant, "--go")


def put_finished_rows_first(rows, count=MAX_LOOKUP_ROWS):
    """Insert copies before the last of ``rows``, which must be finished. By default, no search then reaches it."""
    key, last = rows.popitem()
    for number in range(count):
        rows[f"{key}{number}"] = replace(last, key=f"{key}{number}", message_id=f"other-{number}")
    rows[key] = last


@pytest.mark.parametrize(
    "has_dlq, command, state, outcome", [*cases(WITH_DLQ, has_dlq=True), *cases(WITHOUT_DLQ, has_dlq=False)]
)
def test_an_id_that_another_tenant_may_use(tmp_path, monkeypatch, *, has_dlq, command, state, outcome):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "new.json").write_text("[]")
    pipeline = BlockingPipeline(monkeypatch)
    if has_dlq:
        pipeline.settings = pipeline.world.dlq().settings
    add_event(pipeline, "acme", "dead-lettered" if has_dlq else "retrying")
    if state != "absent":
        add_event(pipeline, "globex", state.split()[0])
    if "large" in state:
        put_finished_rows_first(pipeline.world.table.rows)
    result = run_cli(*command.split(), env=pipeline.variables)
    assert (result.exit_code, "globex" in result.output) == outcome, result.output
    assert "acme" in result.output


def test_replace_names_a_tenant_in_the_first_row_beyond_its_limit(tmp_path, monkeypatch):
    (tmp_path / "new.json").write_text("[]")
    pipeline = BlockingPipeline(monkeypatch)
    pipeline.settings = pipeline.world.dlq().settings
    add_event(pipeline, "acme", "dead-lettered")
    add_event(pipeline, "globex", "completed")
    put_finished_rows_first(pipeline.world.table.rows, MAX_LOOKUP_ROWS - 1)
    assert "acme, globex" in pipeline.run("dlq", "replace", "1001", str(tmp_path / "new.json"), code=2)
