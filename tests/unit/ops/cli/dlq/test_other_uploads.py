"""What ``dlq list``, ``show``, ``redrive`` and ``delete`` do about a file whose key has been written again."""

from itertools import islice
from unittest.mock import Mock

import pytest

from claim_check import AccessDenied, PermanentError, RetryLater, Unavailable
from claim_check.spec.limits import DAY_SECONDS
from claim_check_ops.operations.dlq.role import ConsumerRole
from tests.support.dlq_command import Command
from tests.support.drop_world import DROPS
from tests.support.partner_world import KEY, PartnerWorld
from tests.support.replacements import BAD, BROKEN, CORRECTED, Row, csv_file, save
from tests.support.runbook import section

pytestmark = pytest.mark.partly_slow(keep_every=7)

COMMITTED = dict.fromkeys(range(1, BAD), 1)


@pytest.fixture(params=[False, True], ids=["unversioned", "versioned"])
def world(request, tmp_path):
    return PartnerWorld(tmp_path, versioned=request.param)


@pytest.fixture
def run(world, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # for the copies of deleted messages
    command = Command(world, tmp_path, monkeypatch)

    def run_command(*arguments, code=0):
        output = command.run(*arguments, code=code)
        return " ".join(output.split()) if isinstance(output, str) else output

    return run_command


def plan(run, *, code=0):
    return [(step["action"], step["why"]) for step in run("redrive", "--json", code=code)["plan"]]


def fix_handler(world):
    def save_any(rows, tx):
        save([Row(row.id, 1) for row in rows], tx)

    world.handler = lambda message, tx: tx.load(message.rows(Row), save_any)


def test_list_advises_uploading_a_correction_under_the_same_name(world, run):
    world.upload(BROKEN)
    assert "uploaded under the same name" in run("list")


@pytest.mark.parametrize("is_deleted", [False, True])
def test_the_dead_letter_of_a_corrected_file_is_safe_to_delete(world, run, is_deleted):
    world.upload(BROKEN)
    world.upload(CORRECTED)
    if is_deleted:
        world.objects.delete(DROPS, KEY)
    for output in (run("list"), run("show", *world.dead_ids())):
        assert ("safe to delete" in output, "dlq replace" in output) == (True, False)
    assert plan(run) == [("done", "Superseded")]
    run("redrive", "--go")
    world.assert_loaded()
    assert world.dead_ids() == []


def test_redrive_skips_a_failed_file_when_s3_has_a_newer_unprocessed_upload(world, run):
    world.upload(BROKEN)
    world.put(CORRECTED)
    assert (plan(run, code=1), world.catch_up()) == ([("stay", "NewerUpload")], ["missed"])
    world.work()
    world.assert_loaded()


def test_new_content_under_an_already_loaded_file_name_stays_in_the_dlq_as_a_conflict(world, run):
    world.upload(CORRECTED)
    world.upload(csv_file(12))
    assert plan(run, code=1) == [("stay", "Conflict")]
    assert "upload the file under another name" in run("list")


def test_by_default_redrive_skips_a_failed_file_when_a_newer_upload_has_been_loaded(world, run):
    world.deploy(None)
    world.upload(BROKEN)
    world.upload(CORRECTED)
    before = world.written()
    fix_handler(world)
    listed = run("list")
    assert ("5 items are committed" in listed, "may already be applied twice" in listed) == (True, True)
    assert ("has been loaded" in listed, "dlq redrive" in listed, "dlq replace" in listed) == (True, False, False)
    run("redrive", "--go", code=1)
    assert (world.written(), len(world.dead_ids())) == (before, 1)


@pytest.mark.parametrize("once_per", ["upload", "content"])
def test_an_overwritten_file_is_redriven_when_files_are_deduplicated_by_upload_or_content(
    tmp_path, monkeypatch, once_per
):
    world = PartnerWorld(tmp_path, once_per, versioned=True)
    world.upload(BROKEN)
    world.upload(CORRECTED)
    assert plan(Command(world, tmp_path, monkeypatch).run) == [("send", None)]


def test_a_file_is_not_redriven_if_the_check_for_newer_uploads_fails(world, run):
    world.deploy(None)
    world.upload(BROKEN)
    world.faults.fail("head", Unavailable("no response"), skip=1)
    assert plan(run, code=1) == [("stay", "Unavailable")]


@pytest.mark.parametrize("once_per", [None, "name", "content"])
def test_a_file_uploaded_under_a_new_name_loads_fully_after_its_dead_letter_is_deleted(world, run, once_per):
    world.deploy(once_per)
    world.upload(BROKEN)
    world.table.applied.clear()
    assert "upload the file under another name" in run("delete", "--id", *world.dead_ids(), "--go")
    world.upload(CORRECTED, "acme/again.csv")
    world.assert_loaded()


@pytest.mark.parametrize("once_per, content", [("name", BROKEN), ("name", CORRECTED), ("content", BROKEN)])
def test_a_new_upload_of_an_abandoned_file_is_dead_lettered_until_it_is_redriven_by_id(world, run, once_per, content):
    world.deploy(once_per)
    world.upload(BROKEN)
    run("delete", "--id", *world.dead_ids(), "--go")
    fix_handler(world)
    world.upload(content)
    assert (world.written(), world.reasons()) == (COMMITTED, ["Conflict"])
    run("redrive", "--go", code=1)
    world.redrive()  # as SQS does it
    world.work()
    assert (world.written(), plan(run, code=1)) == (COMMITTED, [("stay", "LoadGivenUp")])
    run("redrive", "--id", *world.dead_ids(), "--go")
    assert world.written() == dict.fromkeys(range(1, 10), 1)


def move_by_sqs(world):
    (message,) = world.queued()
    world.moved_by_sqs(message)


def test_dlq_list_warns_of_duplicate_rows_when_a_file_was_uploaded_twice_without_deduplication(world, run):
    world.deploy(None)
    world.upload(BROKEN)
    world.upload(CORRECTED)
    world.deploy("name")
    listed = run("list")
    assert ("applied twice" in listed, "safe to delete" in listed) == (True, False)


def test_redrive_keeps_a_corrected_file_in_the_dlq_when_it_conflicts_with_the_first_upload(world, run):
    world.upload(BROKEN)
    world.send_body(world.put(CORRECTED))
    move_by_sqs(world)
    world.objects.delete(DROPS, KEY)
    assert ("stay", "Conflict") in plan(run, code=1)


def test_deleting_a_message_that_sqs_dead_lettered_abandons_its_partial_load(world, run):
    def paused_for_ever(message, tx):
        tx.load(islice(message.rows(Row), 5), save)
        raise RetryLater("later", seconds=1)

    world.send_body(world.put(CORRECTED))
    world.deliver(world.consumer(paused_for_ever, **world.options))
    move_by_sqs(world)
    run("delete", "--id", *world.dead_ids(), "--go")
    assert world.catch_up() == ["skipped"]
    world.upload(CORRECTED)
    assert (world.written(), world.reasons()) == (COMMITTED, ["Conflict"])


def reject_monday(world, *, once_per=None):
    """Monday's file fails before its first row, Tuesday's is loaded, and the handler is fixed."""
    world.deploy(once_per)
    world.upload(csv_file(2, row1=-1))
    world.upload(csv_file(3))
    fix_handler(world)


def test_redriving_a_file_requires_the_id_option_after_a_newer_upload_has_been_loaded(world, run):
    reject_monday(world)
    run("redrive", "--go", code=1)
    assert world.written()[1] == 1
    run("redrive", "--id", *world.dead_ids(), "--go", code=0 if world.objects.versioned else 1)
    assert world.written()[1] == (2 if world.objects.versioned else 1), "without versions, the older file is gone"


@pytest.mark.parametrize("world", [True], indirect=True)
def test_the_cli_warns_that_redriving_an_overwritten_file_loads_rows_from_both_versions(world, run):
    reject_monday(world)
    (named,) = world.dead_ids()
    for output in (run("list"), run("show", named), run("redrive", code=1)):
        assert "dlq redrive --id ID`, which adds the older file's rows to the newer one's" in output
    assert "annot be redriven" not in run("show", named) + run("list")
    assert "adds the older file's rows to the newer one's" in run("redrive", "--id", named)


@pytest.mark.parametrize("world", [True], indirect=True)
def test_redrive_by_id_skips_a_partly_loaded_file_that_has_a_newer_upload(world, run):
    world.deploy(None)
    world.upload(BROKEN)
    world.upload(CORRECTED)
    before = world.written()
    fix_handler(world)
    assert "--id ID" not in run("redrive", "--id", *world.dead_ids(), "--go", code=1)
    assert world.written() == before


@pytest.mark.parametrize("world", [True], indirect=True)
def test_redrive_by_id_skips_an_overwritten_file_if_each_file_name_may_load_only_once(world, run):
    reject_monday(world)
    world.deploy("name")
    run("redrive", "--id", *world.dead_ids(), "--go")
    assert world.written()[1] == 1


def test_a_partly_loaded_file_finishes_beside_a_newer_upload_if_you_follow_the_runbook(world, run):
    world.deploy(None)
    world.upload(BROKEN)
    world.upload(csv_file(3))
    assert "docs/runbook.md#newerupload" in run("show", *world.dead_ids())
    assert '`once_per="upload"`' in section("NewerUpload")
    if world.objects.versioned:
        fix_handler(world)
        world.deploy("upload")
        run("redrive", "--go")
    else:
        run("replace", *world.dead_ids(), str(world.file(CORRECTED)), "--go")
    assert ([world.written()[row] for row in range(1, 10)], world.dead_ids()) == ([2] * 3 + [1] * 6, [])


def test_catch_up_stops_reporting_a_changed_file_after_its_dlq_message_is_deleted(world, run):
    world.upload(CORRECTED)
    world.upload(csv_file(12))
    assert world.catch_up() == ["changed"]
    run("delete", "--id", *world.dead_ids(), "--go")
    world.clock.advance(400 * DAY_SECONDS)
    world.expire_rows()
    assert world.catch_up() == ["loaded"]
    world.upload(csv_file(13))
    assert (world.reasons(), world.catch_up()) == (["Conflict"], ["changed"])
    world.assert_loaded()


def test_deleting_a_dead_letter_with_the_handlers_own_code_conflict_does_not_hide_a_later_upload(world, run):
    load = world.handler
    world.handler = Mock(side_effect=type("Own", (PermanentError,), {"code": "Conflict"}))
    world.upload(csv_file(12))
    world.handler = load
    world.upload(CORRECTED)
    run("delete", "--id", *world.dead_ids(), "--go")
    world.upload(csv_file(12))
    assert (world.reasons(), world.catch_up()) == (["Conflict"], ["changed"])


@pytest.mark.parametrize("once_per", ["name", "content"])
def test_an_abandoned_load_is_held_back_even_if_only_the_consumer_may_read_its_file(world, run, monkeypatch, once_per):
    world.deploy(once_per)
    world.upload(BROKEN)
    run("delete", "--id", *world.dead_ids(), "--go")
    world.upload(BROKEN)
    monkeypatch.setattr(ConsumerRole, "may_read", lambda *_: True)
    world.faults.fail("head", AccessDenied("denied"), times=100)
    assert plan(run, code=1) == [("stay", "LoadGivenUp")]
    assert run("redrive", "--id", *world.dead_ids(), "--json")["messages"] == 1


def test_a_newer_upload_that_was_skipped_is_not_described_as_loaded(world, run):
    world.deploy(None)
    world.upload(csv_file(2, row1=-1))
    world.upload(csv_file(3, row1=-1))
    world.dlq().inbox_changes.skip(max(world.table.rows.values(), key=lambda row: row.first_seen_at), note="")
    assert "newer upload with the same key was skipped" in run("show", world.dead_ids()[0])


def test_list_refers_to_no_details_that_it_omits(world, run):
    world.upload(BROKEN)
    world.upload(csv_file(row8=-1))
    output = run("list")
    assert ("1 event is partly loaded" in output, "see below" in output, "1 more" in output) == (True, False, False)
