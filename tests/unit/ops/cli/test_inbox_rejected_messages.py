"""A message that is rejected before it has an inbox row blocks its group, and an operator can resolve that."""

import json
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest

from claim_check.errors import Unavailable
from claim_check.messages.delivery import MessageAttribute
from claim_check.messages.envelope_codec import encode
from claim_check.spec.tables import dead_letter_key
from claim_check.states.reader import EventStates
from claim_check.testing.faults import Crash
from claim_check_ops.discovery.inventory import DeployedFunction
from claim_check_ops.operations.erase.erasure import Erasure
from claim_check_ops.operations.erase.report import ErasureReport
from claim_check_ops.operations.status.checks import blocked_groups
from claim_check_ops.operations.status.facts import FunctionFacts
from tests.support import rejections
from tests.support.blocking_pipeline import BlockingPipeline
from tests.support.harness import CONSUMER, EVENT_TYPE, TENANT, TTL_SECONDS

CODES = ["InvalidEnvelope", "UnsupportedVersion", "Stale", "UntrustedReference", "Conflict"]


@pytest.fixture
def pipeline(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    return BlockingPipeline(monkeypatch)


def block(pipeline, code, **sent):
    """Let the event "bad" be rejected twice, with "next" behind it. Returns the key of its record, and its body."""
    world = pipeline.world
    bad = world.envelope(b'"bad"', identity="bad", event_version=2)
    if code == "UnsupportedVersion":
        pipeline.settings = replace(pipeline.settings, event_types={EVENT_TYPE: {1}})
    elif code == "Stale":
        bad = replace(bad, published_at=datetime.fromtimestamp(world.clock.now() - TTL_SECONDS - 1, UTC))
    elif code == "UntrustedReference":
        bad = replace(bad, payload=replace(bad.payload, bucket="another-bucket"))
    elif code == "Conflict":
        world.send(world.envelope(b'"original"', identity="bad"))
        pipeline.settle()
        pipeline.seen.clear()
    body = "{" if code == "InvalidEnvelope" else encode(bad)
    key = dead_letter_key(world.send_body(body, **sent))
    world.send(world.envelope(identity="next"))
    for _ in range(2):
        pipeline.fail(pipeline.record)
    assert pipeline.seen == []
    return key, body


def processed(pipeline):
    return [identity for identity, *_ in pipeline.seen]


def findings(pipeline):
    rows = list(pipeline.inbox.open_rows(CONSUMER))
    functions = FunctionFacts(names=[], metrics=None, mappings=None, failed_reads=[])
    return list(blocked_groups(SimpleNamespace(settings=pipeline.settings, rows=rows, functions=functions)))


@pytest.mark.parametrize("code", CODES)
def test_a_rejected_message_is_reported_and_can_be_exported_and_skipped(pipeline, code):
    key, body = block(pipeline, code)
    rows = pipeline.world.table.rows
    others = {name: row for name, row in rows.items() if name != key}
    (finding,) = findings(pipeline)
    assert [cause.code for cause in finding.causes] == [code]
    assert f"inbox skip '{key}'" in pipeline.run("inbox", "list", "--state", "FAILED")

    assert "keeps a copy" in pipeline.run("inbox", "skip", key)
    has_payload = code not in {"InvalidEnvelope", "UntrustedReference"}
    pipeline.run("dlq", "export", key, "blocking", code=0 if has_payload else 1)
    pipeline.run("inbox", "skip", key, "--go")
    pipeline.settle()
    assert processed(pipeline) == ["next"]
    assert findings(pipeline) == []
    pipeline.run("dlq", "export", key, "skipped", code=0 if has_payload else 1)
    for folder in map(Path, ("blocking", "skipped")):
        assert json.dumps(body) in (folder / "message.json").read_text()
        assert [path.read_bytes() for path in folder.glob("payload")] == [b'"bad"'] * has_payload

    assert code in pipeline.run("inbox", "rerun", "--id", key, "--go", code=1)
    assert pipeline.world.queued() == []
    assert others.items() <= rows.items()


@pytest.mark.parametrize("tenant", [[], ["--tenant", TENANT]])
def test_the_skip_command_skips_only_the_rejected_message_when_two_messages_share_an_event_id(pipeline, tenant):
    key, _ = block(pipeline, "Conflict")
    rows = pipeline.world.table.rows
    (original,) = (row for row in rows.values() if row.key != key)
    assert "Conflict" in pipeline.run("inbox", "show", "bad", *tenant)
    assert "new ID" in pipeline.run("inbox", "skip", "bad", *tenant, "--go")
    pipeline.settle()
    assert rows[original.key] == original

    pipeline.world.busy.meanwhile = lambda: pipeline.world.deliver(pipeline.consumer(pipeline.record))
    rows[key] = replace(rows[key], updated_at=original.updated_at)  # the command has used the real clock
    pipeline.world.clock.advance(10)
    now = datetime.fromtimestamp(pipeline.world.clock.now() - 1, UTC).isoformat()
    pipeline.run("inbox", "rerun", "--id", "bad", "--before", now, "--go", code=1)
    assert [content for identity, content, _ in pipeline.seen if identity == "bad"] == [b'"original"']
    assert findings(pipeline) == []


def test_skip_rejects_an_id_shared_by_two_failing_messages_with_different_content(pipeline):
    world = pipeline.world
    for content in (b"1", b"2"):
        world.send_body(encode(world.envelope(content, identity="bad")), group=content.decode())
    pipeline.fail()
    assert "2 failed events" in pipeline.run("inbox", "skip", "bad", "--tenant", TENANT, "--go", code=2)


def test_the_inbox_stops_reporting_a_message_as_rejected_once_the_consumer_accepts_it(pipeline):
    key, _ = block(pipeline, "UnsupportedVersion")
    sqs_id = pipeline.world.table.rows[key].sqs_message_id
    pipeline.settings = replace(pipeline.settings, event_types={})
    pipeline.fail()
    assert "HandlerFailed" in pipeline.run("inbox", "show", sqs_id)
    states = EventStates(pipeline.world.table.rows.get, consumer=CONSUMER)
    assert states._refusal(SimpleNamespace(sqs_message_id=sqs_id)) is None
    pipeline.settle()
    assert processed(pipeline) == ["bad", "next"]
    assert list(pipeline.inbox.open_rows(CONSUMER)) == []


def test_a_skipped_message_stays_skipped_after_a_consumer_fix_until_it_is_rerun(pipeline):
    key, _ = block(pipeline, "UnsupportedVersion")
    pipeline.run("inbox", "skip", "bad", "--go")
    pipeline.settings = replace(pipeline.settings, event_types={})
    pipeline.settle()
    assert processed(pipeline) == ["next"]
    pipeline.world.busy.meanwhile = lambda: pipeline.world.deliver(pipeline.consumer(pipeline.record))
    pipeline.run("inbox", "rerun", "--id", key, "--go")
    assert "AlreadyCompleted" in pipeline.run("inbox", "rerun", "--id", key, "--go")
    assert processed(pipeline) == ["next", "bad"]


@pytest.mark.parametrize("skipped", [False, True])
def test_a_rejected_message_moves_to_a_newly_added_dlq_unless_an_operator_skipped_the_message(pipeline, skipped):
    key, _ = block(pipeline, "InvalidEnvelope")
    if skipped:
        pipeline.run("inbox", "skip", key, "--go")
    pipeline.world.settle()
    assert len(pipeline.world.dead_lettered()) == (not skipped)
    assert findings(pipeline) == []


def erase(pipeline, monkeypatch, tenant, *ids):
    rows = pipeline.world.table.rows
    pipeline.inbox.tenant_rows = lambda name: [row for row in rows.values() if row.tenant_id == name]
    monkeypatch.setattr("claim_check_ops.operations.erase.erasure.inbox_table", lambda _: pipeline.inbox)
    monkeypatch.setattr(Erasure, "_cost_of_scans", lambda _: "")
    report = ErasureReport(tenant_id=tenant, dry_run=False)
    erasure = Erasure(report, ids, [DeployedFunction(None, pipeline.variables)], other_functions=None)
    for name, numbers in erasure.stores():
        if name.startswith("payloads"):
            break
        report.deleted[name] = sum(numbers)
    assert report.not_deleted == []
    return " ".join(report.not_reached)


@pytest.mark.parametrize("skipped", [False, True])
@pytest.mark.parametrize("ids", [[], ["bad"]])
def test_erase_removes_the_copy_of_a_rejected_message(pipeline, monkeypatch, ids, skipped):
    key, _ = block(pipeline, "Conflict")
    rows = pipeline.world.table.rows
    if skipped:
        pipeline.run("inbox", "skip", key, "--go")
    erase(pipeline, monkeypatch, "another-tenant", *ids)
    erase(pipeline, monkeypatch, TENANT, "another-event")
    assert rows[key].message is not None
    assert "rejected message" not in erase(pipeline, monkeypatch, TENANT, *ids)
    pipeline.settle()
    assert (rows[key].message, rows[key].message_id, rows[key].last_code) == (None, None, "Erased")


def test_erase_reports_the_inbox_row_of_a_rejected_message_whose_tenant_is_unknown(pipeline, monkeypatch):
    key, _ = block(pipeline, "InvalidEnvelope")
    report = erase(pipeline, monkeypatch, TENANT)
    assert "whose tenant is unknown" in report
    assert key in report


def test_erase_matches_an_invalid_message_by_its_tenant_attribute(pipeline, monkeypatch):
    attributes = {"tenantId": MessageAttribute(data_type="String", value=TENANT)}
    key, _ = block(pipeline, "InvalidEnvelope", attributes=attributes)
    assert "whose event ID is unknown" in erase(pipeline, monkeypatch, TENANT, "bad")
    erase(pipeline, monkeypatch, TENANT)
    assert pipeline.world.table.rows[key].message is None


@pytest.mark.partly_slow(keep_every=8)
@pytest.mark.parametrize("when", ["before", "after"])
@pytest.mark.parametrize("error", [Crash(), Unavailable("no response")], ids=["crash", "outage"])
@pytest.mark.parametrize("story", rejections.STORIES)
def test_a_blocked_fifo_group_recovers_after_a_crash_or_outage_at_any_step_of_the_consumer(story, error, when):
    rejections.interrupt_everywhere(story, error, when)
