"""``claim-check dlq replace`` on the fakes."""

import json
import re
import shlex
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from claim_check import EventStates, Inline, PermanentError, RetryLater
from claim_check.errors import InvalidPayload, InvalidSetting, PayloadTooLarge, PublishError, Unavailable
from claim_check.foreign.extended_client import POINTER_CLASS
from claim_check.messages.delivery import MessageAttribute
from claim_check.publish.sender import Published
from claim_check.spec.object_keys import parse_object_key
from claim_check_ops.operations.dlq.replacement import Unfinished, content_type_for
from claim_check_ops.operations.dlq.selecting import require_certain_tenant
from claim_check_ops.operations.erase.messages import _note_payloads
from claim_check_ops.operations.events.originals import object_of_row
from tests.support.dlq_command import Command
from tests.support.drop_world import DROPS, LOCATIONS, notification
from tests.support.foreign_world import FOREIGN, FOREIGN_BUCKET, size, text
from tests.support.harness import BUCKET, CONSUMER, EVENT_TYPE, TENANT, TTL_SECONDS
from tests.support.loads import load_as_loop
from tests.support.partner_world import PartnerWorld
from tests.support.replacements import BAD, BROKEN, CORRECTED, ReplacementWorld, Row, csv_file, load, save

COMMITTED = dict.fromkeys(range(1, BAD), 1)


@pytest.fixture
def world(tmp_path):
    return ReplacementWorld(tmp_path)


@pytest.fixture
def run(world, tmp_path, monkeypatch):
    command = Command(world, tmp_path, monkeypatch)

    def run_command(*arguments, code=0):
        output = command.run(*map(str, arguments), code=code)
        return " ".join(output.split()) if isinstance(output, str) else output

    return run_command


def recording(seen, handler=load):
    def handle(message, tx):
        seen.append(message)
        handler(message, tx)

    return handle


def needs_ok(message, _tx):
    if b"ok" not in message.read():
        raise PermanentError


def metadata(message):
    names = "message_id idempotency_key tenant_id event_type event_version correlation_id occurred_at domain_ref"
    return [getattr(message, name) for name in names.split()], dict(message.attributes), message.effect_token


# --- The command ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("charset", ["windows-1252", "utf-16"])
@pytest.mark.parametrize("is_utf8", [True, False])
@pytest.mark.parametrize("is_dropped", [True, False])
def test_a_correction_does_not_inherit_a_charset_and_is_read_as_advised(
    world, tmp_path, *, charset, is_utf8, is_dropped
):
    content_type = f"text/csv; charset={charset}"
    if is_dropped:
        world = ReplacementWorld(tmp_path, needs_ok, load_from=LOCATIONS)
        world.send_body(notification(world.drop("acme/names.csv", b"name", content_type=content_type)))
        world.work()
    else:
        world.die(world.send(world.envelope(b"name", identity="file", content_type=content_type)))
    names = []
    world.handler = lambda message, _: names.extend(row["name"] for row in message.rows())
    content = "name\nMüller\n".encode("utf-8" if is_utf8 else charset)
    with pytest.raises(InvalidSetting, match="would garble") as raised:
        world.replace(content)
    for_utf8, for_charset = re.findall('--content-type "(.*?)"', str(raised.value))
    assert world.replace(content, content_type=for_utf8 if is_utf8 else for_charset).succeeded
    assert names == ["Müller"]


def test_the_same_file_keeps_its_charset(world, run):
    content = "name\nMüller\n".encode("cp1252")
    world.die(world.send(world.envelope(content, identity="file", content_type="text/csv; charset=cp1252")))
    assert run("replace", "file", world.file(content), "--json")["contentType"] == "text/csv; charset=cp1252"


def test_a_dry_run_changes_nothing(world, run):
    world.fail()
    before = dict(world.table.rows), world.dead_ids(), world.objects.keys(BUCKET)
    output = run("replace", "file", world.file(CORRECTED))
    assert "begins with the same 5 items" in output
    assert "add --go" in output
    assert (world.table.rows, world.dead_ids(), world.objects.keys(BUCKET)) == before
    assert world.queued() == []


def test_replace_can_be_retried_after_rejecting_a_file_that_changes_already_loaded_rows(world, run):
    world.fail()
    output = run("replace", "file", world.file(csv_file(row2=7)), "--go", code=1)
    assert "does not begin with the 5 items" in output
    assert run("replace", "file", world.file(CORRECTED), "--go", "--json")["outcome"] == "completed"
    world.assert_loaded()
    assert "find --id file" in run("replace", "file", world.file(CORRECTED), "--go", code=1)


@pytest.mark.parametrize("outcome", ["skipped", "erased"])
def test_replace_fails_if_the_event_is_skipped_or_erased_while_it_waits(world, run, outcome):
    def give_up():
        (row,) = (row for row in world.table.rows.values() if row.message_id == "file")
        if outcome == "skipped":
            world.inbox().skip(row, note="")
        else:
            world.inbox().erase(row)

    world.fail()
    world.busy.meanwhile = give_up
    assert f"an operator {outcome} the event" in run("replace", "file", world.file(CORRECTED), "--go", code=1)


def test_the_replace_command_exits_with_1_and_reports_waiting_if_the_consumer_is_stopped(world, run):
    world.fail()
    world.busy.meanwhile = lambda: None
    assert run("replace", "file", world.file(CORRECTED), "--go", "--json", code=1)["outcome"] == "waiting"


def test_dlq_commands_recommend_replacing_a_partly_loaded_file_and_warn_against_deleting(world, run):
    world.fail()
    (dead,) = world.dead_ids()
    assert f"dlq replace {dead} FILE" in run("list")
    assert f"dlq replace {dead} FILE" in run("show", "file")
    assert "would load them twice" in run("delete", "--id", "file")


def test_dlq_list_omits_the_count_of_committed_items_when_several_events_are_partly_loaded(world, run):
    for name in "ab":
        world.send(world.envelope(BROKEN, identity=name, content_type="text/csv"))
    world.work()
    (group,) = run("list", "--json")["groups"]
    assert (group["partlyLoaded"], group["committedItems"]) == (2, None)
    assert "2 events are partly loaded" in run("list")


@pytest.mark.parametrize("handler_rejects_file", [False, True])
def test_dlq_list_names_the_file_that_a_groups_replace_command_is_for(tmp_path, monkeypatch, handler_rejects_file):
    world = PartnerWorld(tmp_path)
    names = {"acme/a.csv": b"a", "acme/b.csv": b"b"}
    world.handler = Mock(side_effect=(InvalidPayload if handler_rejects_file else PayloadTooLarge)("no"))
    for key, content in names.items():
        world.upload(content, key)
    command = Command(world, tmp_path, monkeypatch)
    listed = {one["sqsMessageId"]: one for one in command.run("list", "--messages", "--reveal", "--json")["messages"]}
    pattern = r"For (\S+) of tenant acme(?: \((\S+)\))?: claim-check dlq replace (\S+) FILE"
    ((event, file, identity),) = re.findall(pattern, " ".join(command.run("list", "--reveal").split()))
    assert (event, [file]) == (listed[identity]["messageId"], listed[identity]["files"])
    assert re.findall(pattern, " ".join(command.run("list").split())) == [(event, "", identity)]


def test_dlq_list_suggests_the_foreign_messages_setting_for_a_non_envelope_body(world, run):
    world.send_body("plain")
    world.work()
    assert "ForeignMessages" in run("list")
    world.options["foreign"] = FOREIGN
    assert run("list", "--json")["groups"][0]["canBeSentBack"] == "yes"


# --- Loads ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("fifo", [False, True])
def test_a_load_resumes_with_the_new_file_and_the_original_metadata(tmp_path, fifo):
    seen = []
    world = ReplacementWorld(tmp_path, recording(seen), fifo=fifo)
    attributes = {"origin": text("erp"), "raw": MessageAttribute(data_type="Binary", value=b"\xff")}
    sent = world.fail(group="ann", attributes=attributes)
    assert world.replace(CORRECTED).succeeded
    world.assert_loaded()
    assert metadata(seen[-1]) == metadata(seen[0])
    row = world.row(sent)
    assert (row.group_id, world.dead_ids()) == ("ann", [])
    assert world.objects.content(BUCKET, sent.envelope.payload.key) == BROKEN
    assert world.objects.content(BUCKET, row.payload_key) == CORRECTED
    assert row.key.endswith(parse_object_key(row.payload_key).id_hash), "erase and reconcile find it by its key"


@pytest.mark.parametrize(
    "content",
    [csv_file(row5=2), csv_file(4), csv_file(0), csv_file(header="amount,id"), csv_file(row2="x")],
    ids=["changed", "shorter", "empty", "columns renamed", "a committed row is now rejected"],
)
def test_a_replacement_file_that_changes_already_loaded_rows_is_dead_lettered_at_once(world, content):
    seen = []
    world.fail()
    world.handler = recording(seen)
    result = world.replace(content)
    assert (result.outcome, len(seen), world.written()) == ("dead-lettered", 1, COMMITTED)
    assert result.error.startswith("InvalidPayload: the new file does not begin with the 5 items")
    assert world.replace(BROKEN).error.startswith("Negative"), "the original is accepted again"
    assert world.replace(CORRECTED).succeeded
    world.assert_loaded()


def test_a_file_that_contains_only_the_committed_items_completes_the_load(world):
    world.fail()
    assert world.replace(csv_file(5)).succeeded
    world.assert_loaded(5)


def test_dlq_replace_requires_previously_rejected_rows_to_stay_rejected(world):
    world.fail(csv_file(row2="x", row6=-1))
    assert "must stay rejected" in world.replace(CORRECTED).error
    assert world.replace(csv_file(row2="x")).succeeded
    assert world.written() == {number: 1 for number in range(10) if number != 2}


def test_the_committed_items_of_every_load_in_a_handler_are_verified(world):
    def two_loads(message, tx):
        rows = list(message.rows(Row))
        tx.load([row for row in rows if row.id % 2], save)
        tx.load([row for row in rows if not row.id % 2], save)

    world.handler = two_loads
    world.fail()
    committed = world.written()
    for content in (csv_file(row9=2), csv_file(11), csv_file(8)):
        assert world.replace(content).outcome == "dead-lettered"
    assert world.written() == committed
    assert world.replace(csv_file(10)).succeeded
    assert world.written() == dict.fromkeys(range(1, 11), 1)


def test_a_replacement_fails_if_the_handler_returns_without_resuming_its_load(world):
    world.fail()
    world.handler = lambda *_: None
    assert "does not begin with" in world.replace(CORRECTED).error


def test_dlq_replace_rejects_different_content_when_rows_were_committed_with_tx_resumable(world):
    world.handler = lambda message, tx: load_as_loop(tx, message.rows(Row), save)
    world.fail()
    with pytest.raises(InvalidSetting, match=r"committed items \(5\) were loaded with tx.resumable"):
        world.replace(CORRECTED)
    with pytest.raises(InvalidSetting, match="same content type"):
        world.replace(BROKEN, content_type="text/csv; charset=utf-16")
    assert "started with tx.resumable()" in world.replace(BROKEN).error
    assert world.written() == COMMITTED


# --- The old message ------------------------------------------------------------------------------------------------


def test_resending_the_original_message_has_no_effect_after_its_file_is_replaced(world):
    sent = world.fail()
    world.replace(csv_file(row8=-1))
    for reasons in (["Conflict", "Negative"], []):
        before = world.row(sent)
        world.send(sent.envelope)
        world.work()
        assert (world.row(sent), sorted(world.reasons())) == (before, reasons)
        if reasons:
            world.replace(CORRECTED)
    world.assert_loaded()
    assert json.loads(world.row(sent).kept_message.rebuilt_body)["payloadRef"]["key"] == world.row(sent).payload_key


def test_a_fifo_queue_does_not_drop_the_second_of_two_replacements(tmp_path):
    world = ReplacementWorld(tmp_path, fifo=True)
    world.fail()
    with world.replacement(csv_file(row9=2), "first.csv") as first:
        world.faults.fail("send_batch", KeyboardInterrupt(), when="after")
        with pytest.raises(KeyboardInterrupt):
            first.run(settle_seconds=0)
    assert world.replace(CORRECTED).outcome == "completed"
    world.assert_loaded()


def test_an_id_that_two_tenants_use_is_rejected(world):
    sent = world.fail()
    world.send(replace(sent.envelope, tenant_id="other"))
    world.work()
    with pytest.raises(InvalidSetting, match="different events have this ID"):
        world.replace(CORRECTED)


def test_a_payload_can_be_replaced_again_after_its_event_is_deleted_and_republished(world, run, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    world.fail()
    world.replace(csv_file(row2=7))
    run("delete", "--id", "file", "--go")
    world.fail(BROKEN)
    assert "BeingReplaced" in run("redrive", "--go", code=1)
    assert "dlq replace" in run("show", "file")
    run("replace", "file", world.file(CORRECTED), "--go")
    world.assert_loaded()


# --- Tenants --------------------------------------------------------------------------------------------------------


def fail_for(world, tenant, identity="file", **options):
    event = world.envelope(BROKEN, identity=identity, content_type="text/csv")
    key = event.payload.key.replace(f"/{TENANT}/", f"/{tenant}/")
    world.objects._write(BUCKET, key, BROKEN, "text/csv", {})
    sent = world.send(replace(event, tenant_id=tenant, payload=replace(event.payload, key=key)), **options)
    world.work()
    return sent


def test_repeating_replace_does_not_affect_another_tenant_that_uses_the_same_event_id(world, run):
    world.fail()
    command = "replace", "file", world.file(CORRECTED), "--go"
    run(*command)
    other = fail_for(world, "other")
    before = world.row(other)
    assert "several tenants use this ID" in run(*command, code=2)
    assert "is not among" in run(*command, "--tenant", TENANT, code=1)
    assert world.row(other) == before
    run(*command, "--tenant", "other")


def test_dlq_replace_requires_the_tenant_option_when_it_cannot_read_the_whole_dlq(world):
    world.fail()
    (dead,) = world.dead_ids()
    dlq = world.dlq()
    named = dlq.sample().messages
    with pytest.raises(InvalidSetting, match=f"not received. The message that was found belongs to {TENANT}"):
        require_certain_tenant(dlq, "file", named, unseen=1)
    require_certain_tenant(dlq, dead, named, unseen=1)


@pytest.mark.parametrize("command", ["replace", "delete", "redrive"])
def test_an_id_is_ambiguous_if_another_tenants_message_is_hidden_in_a_fifo_group(tmp_path, monkeypatch, command):
    world = ReplacementWorld(tmp_path, fifo=True)
    for number in range(10):
        fail_for(world, TENANT, f"earlier-{number}", group="a")
    fail_for(world, TENANT, group="a")
    fail_for(world, "other", group="b")
    before = dict(world.table.rows)
    arguments = ["file", str(world.file(CORRECTED))] if command == "replace" else ["--id", "file"]
    assert "add --tenant" in " ".join(
        Command(world, tmp_path, monkeypatch).run(command, *arguments, "--go", code=2).split()
    )
    assert world.table.rows == before


def test_replace_needs_a_tenant_if_the_inbox_cannot_be_searched(world, run):
    world.fail()
    world.faults.fail("scan", Unavailable("denied"))
    assert "could not be searched" in run("replace", "file", world.file(CORRECTED), "--go", code=2)


def test_the_show_and_delete_commands_warn_when_two_tenants_share_an_event_id(world, run, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    world.fail()
    run("delete", "--id", "file", "--go")
    fail_for(world, "other")
    for command in (("show", "file"), ("delete", "--id", "file")):
        assert "use this ID: other, t-1. Selected: other" in run(*command)


# --- Warnings -------------------------------------------------------------------------------------------------------


def test_an_empty_file_is_rejected(world, run):
    world.fail()
    assert "is empty" in run("replace", "file", world.file(b""), "--go", code=2)


def test_replace_warns_if_the_new_file_is_much_smaller(world, run):
    world.fail()
    assert "WARNING" not in run("replace", "file", world.file(CORRECTED))
    for mode in ("--dry-run", "--go"):
        assert "WARNING: The new file is much smaller" in run("replace", "file", world.file(csv_file(5)), mode)


def test_dlq_replace_warns_when_a_newer_file_was_uploaded_to_the_same_s3_key(world, run):
    world.options["load_from"] = LOCATIONS
    world.send_body(notification(world.drop("acme/orders.csv", BROKEN)))
    world.work()
    command = "replace", *world.dead_ids(), world.file(CORRECTED)
    assert "WARNING" not in run(*command)
    world.send_body(notification(world.drop("acme/orders.csv", CORRECTED)))
    assert "A newer upload with the same key exists" in run(*command)
    world.work()
    assert "A newer upload with the same key has been loaded" in run(*command)


def test_replace_waits_through_retries_for_the_final_outcome(world):
    def crash(_message, _tx):
        raise ValueError

    world.fail()
    world.handler = crash
    assert world.replace(CORRECTED).outcome == "dead-lettered"


# --- Other tools ----------------------------------------------------------------------------------------------------


def test_the_original_event_has_the_status_completed_after_dlq_replace_succeeds(world):
    sent = world.fail()
    world.replace(CORRECTED)
    published = Published(
        message_id="file",
        idempotency_key="file",
        sqs_message_id=sent.sqs_message_id,
        payload=sent.envelope.payload,
        envelope=sent.envelope,
    )
    assert EventStates(world.table.rows.get, consumer=CONSUMER).get(published).status == "completed"


def test_replace_deletes_the_old_message_from_the_archive(world):
    world.fail()
    archive = world.archive_all()
    assert world.replace(CORRECTED).succeeded
    assert (world.dead_ids(), archive.count("documents-dlq", None)) == ([], 0)


def test_other_content_under_the_same_id_is_still_a_conflict(world):
    world.fail()
    world.replace(CORRECTED)
    world.fail(csv_file(3))
    assert world.reasons() == ["Conflict"]
    with pytest.raises(InvalidSetting, match="other content under its ID"):
        world.replace(CORRECTED)


def test_replace_works_after_the_corrected_file_was_published_under_the_same_message_id(world):
    world.fail()
    world.fail(CORRECTED)
    assert world.replace(CORRECTED).succeeded
    world.redriver().run()
    assert world.dead_ids() == []
    world.assert_loaded()


# --- Kinds of messages ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("reason", ["MissingPayload", "ChecksumMismatch"])
def test_replace_restores_a_missing_or_corrupt_payload_as_a_new_object(world, reason):
    sent = world.send(world.envelope(CORRECTED, content_type="text/csv"))
    key = sent.envelope.payload.key
    world.lose_payload(sent)
    if reason == "ChecksumMismatch":
        world.objects._write(BUCKET, key, CORRECTED[::-1], "text/csv", {})
    damaged = world.objects.content(BUCKET, key)
    world.work()
    assert world.reasons() == [reason]
    assert world.replace(CORRECTED, "restored.json").succeeded
    world.assert_loaded()
    assert world.objects.content(BUCKET, key) == damaged


@pytest.mark.parametrize("content,inline", [(b'"ok"', True), (b'"%s"' % (b"ok" * 9000), False)], ids=["small", "large"])
def test_an_inline_payload_stays_inline_only_if_the_new_file_fits(world, content, inline):
    seen = []
    world.handler = recording(seen, needs_ok)
    world.send(world.envelope(b'"bad"', inline=True))
    world.work()
    assert world.replace(content, "new.json").succeeded
    assert isinstance(seen[-1].payload, Inline) == inline


def test_the_suggested_export_of_an_inline_payload_keeps_the_consumer(world, run, tmp_path):
    world.handler = needs_ok
    world.send(world.envelope(b'"bad"', inline=True))
    world.work()
    (tmp_path / "new.json").write_text('"ok"')
    plan = run("replace", *world.dead_ids(), tmp_path / "new.json", "--consumer", CONSUMER)
    export = shlex.split(re.search("`claim-check dlq (export.*?)`", plan)[1])
    assert export[-2:] == ["--consumer", CONSUMER]
    run(*(tmp_path / "old" if word == "FOLDER" else word for word in export))
    assert b'"bad"' in [path.read_bytes() for path in (tmp_path / "old").rglob("*") if path.is_file()]


def test_a_compressed_payload_stays_compressed(world):
    seen = []
    world.handler = recording(seen, needs_ok)
    sent = world.send(world.envelope(compression="gzip"))
    world.moved_by_sqs(sent)
    assert world.replace(b"ok" * 5000).succeeded, "although the event has no inbox row"
    assert seen[-1].payload.compression == "gzip"


def test_after_dlq_replace_the_handler_still_sees_the_uploaded_files_original_s3_key(tmp_path):
    seen = []
    world = ReplacementWorld(tmp_path, recording(seen), load_from=LOCATIONS)
    dropped = notification(world.drop("acme/orders.csv", BROKEN, content_type="text/csv; charset=utf-8"))
    world.send_body(dropped)
    world.work()
    world.replace(csv_file(row8=-1))
    report = SimpleNamespace(senders_objects=set())
    _note_payloads(world.dlq().sample().messages, [world.dlq()], report)
    assert report.senders_objects == {(DROPS, "acme/orders.csv")}, "an erasure names the partner's file"
    assert world.replace(CORRECTED).succeeded
    assert object_of_row(world.table.rows[seen[0].effect_token]) == (DROPS, "acme/orders.csv")
    world.send_body(dropped)
    world.work()
    world.assert_loaded()
    assert (world.dead_ids(), world.objects.content(DROPS, "acme/orders.csv")) == ([], BROKEN)
    assert seen[-1].content_type == "text/csv; charset=utf-8"

    row = world.table.rows[seen[0].effect_token]
    world.inbox().rerun(row)
    world.send_body(row.kept_message.rebuilt_body)
    world.work()
    assert [message.payload for message in seen] == [seen[0].payload] * 4

    world.inbox().rerun(world.table.rows[row.key])
    world.send_body(row.kept_message.rebuilt_body.replace("acme/orders.csv", "acme/other.csv"))
    world.work()
    assert world.reasons() == ["UntrustedReference"]


CLOUD_EVENT = {"specversion": "1.0", "id": "1", "source": "erp", "type": EVENT_TYPE, "subject": "s", "data": ["bad"]}
POINTER = [POINTER_CLASS, {"s3BucketName": FOREIGN_BUCKET, "s3Key": "in/1"}]


@pytest.mark.parametrize(
    "body,attributes",
    [(CLOUD_EVENT, {}), (POINTER, {"ExtendedPayloadSize": size(3)}), ("bad", {})],
    ids=["CloudEvent", "Extended Client", "plain body"],
)
def test_a_replaced_foreign_message_keeps_its_metadata_and_attributes(tmp_path, body, attributes):
    seen = []
    world = ReplacementWorld(tmp_path, recording(seen, needs_ok), foreign=replace(FOREIGN, detect_formats=True))
    world.objects._write(FOREIGN_BUCKET, "in/1", b"bad", "binary/octet-stream", {})
    world.send_body(json.dumps(body), attributes={"origin": text("erp"), **attributes})
    world.work()
    assert world.replace(b'["ok"]', "new").succeeded
    assert metadata(seen[-1]) == metadata(seen[0])
    assert seen[-1].attributes["origin"] == "erp"
    if body is POINTER:
        assert object_of_row(world.table.rows[seen[0].effect_token]) == (FOREIGN_BUCKET, "in/1")


def test_a_string_that_is_replaced_by_its_own_utf8_does_not_pass_on_its_charset(tmp_path):
    world = ReplacementWorld(tmp_path, needs_ok, foreign=replace(FOREIGN, content_type="text/csv; charset=cp1252"))
    world.send_body("Zoë")
    world.work()
    with pytest.raises(InvalidSetting, match="would garble"):
        world.replace("Zoë".encode())


@pytest.mark.parametrize(
    "name,old,new",
    [
        ("new.csv", "text/csv; charset=utf-8", "text/csv; charset=utf-8"),
        ("new.jsonl", "text/csv", "application/x-ndjson"),
        ("new.txt", "text/csv", "text/csv"),
        ("payload", "text/csv", "text/csv"),
        ("new.json", "application/vnd.acme+json", "application/vnd.acme+json"),
    ],
)
def test_the_content_type_changes_only_if_the_file_name_implies_a_new_format(name, old, new):
    assert content_type_for(name, old) == new


# --- What is rejected -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "options,problem",
    [
        ({"max_payload_bytes": 10}, "accepts up to 10. Fix: raise max_payload"),
        ({"content_types": ("application/pdf",)}, "--content-type"),
        ({"tenants": ("other",)}, "whatever its file is"),
        ({"queue_url": "https://sqs/000000000000/another"}, None),
    ],
)
def test_a_replacement_that_the_consumer_would_reject_is_not_sent(world, run, options, problem):
    world.fail()
    rows = dict(world.table.rows)
    world.options |= options
    output = run("replace", "file", world.file(CORRECTED), "--go", code=2 if problem else 1)
    assert (problem or "is not among") in output
    assert (world.table.rows, world.queued()) == (rows, [])


def test_a_payload_over_the_limit_is_replaced_with_a_smaller_one(tmp_path):
    world = ReplacementWorld(tmp_path, max_payload_bytes=100)
    world.fail(csv_file(100))
    assert world.replace(CORRECTED).succeeded
    world.assert_loaded()


@pytest.mark.parametrize(
    "change,problem",
    [
        ({"state": "COMPLETED"}, "already completed"),
        ({"state": "COMPLETED", "last_code": "Erased"}, "was erased"),
        ({"state": "COMPLETED", "last_code": "Skipped"}, "was skipped"),
        ({"state": "IN_PROGRESS", "lease_until": 2.0**32}, "being processed"),
    ],
)
def test_a_finished_or_running_event_cannot_be_replaced(world, change, problem):
    row = world.row(world.fail())
    world.table.rows[row.key] = replace(row, **change)
    with pytest.raises(InvalidSetting, match=problem):
        world.replace(CORRECTED)


@pytest.mark.parametrize("last_code", [None, "Erased"])
def test_the_advice_for_a_finished_event_removes_only_its_message(world, run, last_code, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    row = world.row(world.fail())
    world.table.rows[row.key] = replace(row, state="COMPLETED", last_code=last_code)
    world.dead()
    finished, other = world.dead_ids()
    advice = run("replace", finished, world.file(CORRECTED), code=2)
    run(*advice.split("`")[1].split()[2:], "--go")
    assert (world.dead_ids(), world.queued()) == ([other], [])


def test_an_event_older_than_the_inbox_ttl_cannot_be_replaced(world):
    long_ago = datetime.fromtimestamp(world.clock.now() - 2 * TTL_SECONDS, UTC)
    world.send(replace(world.envelope(), published_at=long_ago))
    world.work()
    with pytest.raises(InvalidSetting, match="no longer knows"):
        world.replace(CORRECTED)


@pytest.mark.parametrize(
    "call,error,action",
    [
        ("replace", Unavailable("denied"), "dynamodb:PutItem"),
        ("put_if_absent", PublishError("denied"), "s3:PutObject"),
        ("send_batch", PublishError("denied"), "sqs:SendMessage"),
    ],
)
def test_dlq_replace_names_the_missing_iam_permission_when_an_aws_call_is_denied(world, call, error, action):
    world.fail()
    world.faults.fail(call, error)
    with pytest.raises(Unfinished, match=action):
        world.replace(CORRECTED)
    assert world.replace(CORRECTED).succeeded
    world.assert_loaded()


def test_the_suggested_redrive_removes_an_undeleted_old_message_once_the_event_is_completed(world, run):
    world.fail()
    (old,) = world.queue.messages(world.dlq_url)
    world.queue.refuse_deletes[old.message.body] = 99
    world.handler = Mock(side_effect=RetryLater("not yet", seconds=900, waiting=True))
    world.busy.meanwhile = lambda: world.deliver(world.consumer(world.handler))
    printed = run("replace", "file", world.file(CORRECTED), "--go", code=1)
    (redrive,) = re.findall(r"`claim-check dlq ([^`]+)` removes it once the event is completed", printed)
    world.queue.refuse_deletes.clear()
    assert world.handler.called
    assert "BeingReplaced" in run(*redrive.split(), "--go", code=1)

    world.handler = load
    world.work()
    run(*redrive.split(), "--go")
    assert world.dead_ids() == []
    world.assert_loaded()
