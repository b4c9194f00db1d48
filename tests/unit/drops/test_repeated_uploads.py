"""What another upload of a file means, for each value of ``once_per``."""

import json
from dataclasses import replace

import pytest

from claim_check import AccessDenied, RetryLater, Unavailable
from claim_check.drops.repeated_uploads import PLACEHOLDER_SECONDS
from claim_check.inbox.repairs import InboxRepairs
from claim_check.inbox.rows import NEVER
from claim_check.messages.delivery import MessageAttribute
from claim_check.spec import tables
from claim_check.spec.limits import DAY_SECONDS
from claim_check.spec.wire_format import ATTRIBUTE_REDRIVE
from tests.support.drop_world import DROPS, keep_file
from tests.support.harness import CONSUMER
from tests.support.inbox_rows import row_of
from tests.support.loads import load_as_loop
from tests.support.outage_check import expect_outage
from tests.support.partner_world import KEY, PartnerWorld
from tests.support.replacements import BAD, BROKEN, CORRECTED, Row, csv_file, load, save

pytestmark = pytest.mark.partly_slow(keep_every=7)

COMMITTED = dict.fromkeys(range(1, BAD), 1)


@pytest.fixture(params=[False, True], ids=["unversioned", "versioned"])
def world(request, tmp_path):
    return PartnerWorld(tmp_path, versioned=request.param)


def event_row(world):
    (row,) = [row for row in world.table.rows.values() if row.tenant_id and not row.is_marker]
    return row


def ignoring_amounts(message, tx):
    count = tx.load(message.rows(Row), lambda rows, batch: save([Row(row.id, 1) for row in rows], batch), 4)
    save([Row(0, count)], tx)


def contents(world):
    return [content for _, content in world.loaded()]


# --- Once per name --------------------------------------------------------------------------------------------------


def test_uploading_a_corrected_file_finishes_the_failed_load_with_the_original_message_id(world):
    seen = set()
    world.handler = lambda message, tx: (seen.add((message.message_id, message.effect_token)), load(message, tx))
    first = world.upload(BROKEN)
    assert (world.written(), world.reasons()) == (COMMITTED, ["Negative"])
    world.upload(CORRECTED)
    world.notify(first)
    world.assert_loaded()
    assert (len(seen), world.reasons()) == (1, ["Negative"])


def test_event_id_and_fingerprint_match_those_in_existing_inbox_rows(world):
    world.upload(CORRECTED)
    assert (event_row(world).message_id, event_row(world).fingerprint) == (
        "file-6cc722d17631ccb2ae4fd78ee7dce2de",
        "etag-2564b68dc79afc45481872415dbb54f4",
    )


@pytest.mark.parametrize("once_per", ["name", "content"])
def test_a_file_is_not_loaded_again_when_reuploaded_two_months_later(world, once_per):
    world.deploy(once_per)
    world.upload(CORRECTED)
    world.upload(CORRECTED)
    world.clock.advance(60 * DAY_SECONDS)
    world.expire_rows()
    assert world.catch_up() == ["loaded"]
    world.upload(CORRECTED)
    world.assert_loaded()
    assert world.reasons() == []


def test_new_content_after_a_completed_load_is_dead_lettered_as_a_conflict(world):
    world.upload(CORRECTED)
    world.upload(csv_file(12))
    world.assert_loaded()
    assert (world.reasons(), world.catch_up()) == (["Conflict"], ["changed"])
    assert "under another name" in world.telemetry.events("error")[-1]


def test_a_reupload_that_changes_committed_rows_is_dead_lettered_but_a_later_valid_one_loads(world):
    world.upload(BROKEN)
    world.upload(csv_file(row2=7))
    assert (world.written(), world.reasons()) == (COMMITTED, ["Negative", "InvalidPayload"])
    assert event_row(world).attempts_spent == 1
    world.upload(CORRECTED)
    world.assert_loaded()


def test_overwritten_content_is_never_loaded_whatever_the_order_of_notifications(world):
    older = world.put(csv_file(3))
    newer = world.put(CORRECTED)
    world.notify(older, newer, older)
    world.assert_loaded()
    assert world.reasons() == []


def test_a_corrected_file_is_not_loaded_while_the_original_upload_holds_the_lease(world):
    def correct_meanwhile(message, tx):
        world.send_body(world.put(CORRECTED))
        world.deliver(world.consumer(load, **world.options))
        assert world.written() == {}
        load(message, tx)

    world.send_body(world.put(BROKEN))
    world.deliver(world.consumer(correct_meanwhile, **world.options))
    assert world.written() == COMMITTED
    world.work()
    world.assert_loaded()


def test_a_slow_consumer_does_not_replace_newer_content_with_older(world):
    def postponed(*_):
        raise RetryLater("later", seconds=600)

    def newest_arrives():
        world.send_body(world.put(CORRECTED))
        world.deliver(world.consumer(postponed, **world.options))

    world.upload(BROKEN)
    world.faults.on("head", newest_arrives, when="after")
    world.upload(csv_file(7))
    world.assert_loaded()


def test_a_corrected_file_is_loaded_despite_a_race_with_an_older_upload(world):
    older = world.put(BROKEN)
    world.notify(older)
    row = event_row(world)
    del world.table.rows[row.key]
    world.faults.on("take", lambda: world.table.rows.update({row.key: row}))
    world.upload(CORRECTED)
    world.assert_loaded()
    assert world.reasons() == ["Negative"]


def test_a_failed_load_does_not_resume_when_the_corrected_file_was_deleted(world):
    world.upload(BROKEN)
    body = world.put(CORRECTED)
    world.objects.delete(DROPS, KEY)
    world.notify(body)
    assert (world.written(), world.reasons()) == (COMMITTED, ["Negative", "Conflict"])


def test_a_resumable_loop_cannot_continue_with_different_content(world):
    world.handler = lambda message, tx: load_as_loop(tx, message.rows(Row), save)
    world.upload(BROKEN)
    world.upload(CORRECTED)
    assert (world.written(), world.reasons()) == (COMMITTED, ["Negative", "Conflict"])


def test_uploading_the_broken_file_again_does_not_undo_dlq_replace(world):
    world.upload(BROKEN)
    world.replace(csv_file(row8=-1))
    world.upload(BROKEN)
    assert world.reasons() == ["Negative", "Conflict"]
    world.replace(CORRECTED)
    world.clock.advance(60 * DAY_SECONDS)
    world.expire_rows()
    world.upload(BROKEN)
    world.assert_loaded()
    assert (world.reasons(), world.catch_up()) == ([], ["loaded"])


def test_an_erased_file_has_no_name_in_the_inbox_and_is_not_loaded_again(world):
    world.upload(CORRECTED)
    world.inbox().erase(event_row(world))
    world.clock.advance(400 * DAY_SECONDS)
    world.expire_rows()
    world.upload(CORRECTED)
    world.assert_loaded()
    assert KEY not in str(world.table.rows)


def test_a_denied_s3_head_request_is_counted_and_retried(world):
    world.faults.fail("head", AccessDenied("S3 denied access"))
    world.upload(CORRECTED)
    world.assert_loaded()
    assert world.telemetry.counts["AccessDenied"] == 1


def pause_after_five_rows(world):
    def pausing(message, tx):
        def save_or_pause(rows, batch):
            if rows[0].id == BAD:
                raise RetryLater("later", seconds=1)
            save(rows, batch)

        tx.load(message.rows(Row), save_or_pause, 1)

    world.send_body(world.put(CORRECTED))
    world.deliver(world.consumer(pausing, **world.options))
    assert world.written() == COMMITTED


@pytest.mark.parametrize("before", ["name", None])
def test_a_paused_load_resumes_after_an_overwrite_of_its_file_is_undone(tmp_path, before):
    world = PartnerWorld(tmp_path, before, versioned=True)
    pause_after_five_rows(world)
    world.deploy("name")
    wrong = world.put(csv_file(row2=7))
    world.work()
    assert (world.written(), world.queued()) == (COMMITTED, [])
    world.delete_newest_version()
    world.notify(wrong, wrong)
    world.assert_loaded()
    assert (world.reasons(), world.catch_up()) == ([], ["loaded"])


def test_the_dead_letter_points_to_the_previous_s3_version_when_the_newest_was_deleted(tmp_path):
    world = PartnerWorld(tmp_path, versioned=True)
    world.upload(BROKEN)
    wrong = world.put(csv_file(row2=7))
    world.delete_newest_version()
    world.notify(wrong)
    assert {message.claim.content_length for message in world.dlq().sample().messages} == {len(BROKEN)}
    assert world.reasons() == ["Negative", "Negative"]


def test_a_notification_for_a_deleted_s3_version_logs_a_warning_and_loads_nothing(tmp_path):
    world = PartnerWorld(tmp_path, versioned=True)
    world.put(CORRECTED)
    wrong = world.put(BROKEN)
    world.delete_newest_version()
    world.notify(wrong)
    assert (world.written(), world.reasons()) == ({}, [])
    assert "catch-up" in world.telemetry.events("warning")[-1]


def test_deleting_an_invalid_s3_version_does_not_cause_the_previous_version_to_be_loaded(tmp_path):
    world = PartnerWorld(tmp_path, versioned=True)
    world.put(CORRECTED)
    wrong = world.upload(csv_file(row1=-1))
    world.delete_newest_version()
    world.notify(wrong)
    assert world.written() == {}


def test_a_file_is_loaded_after_being_overwritten_and_then_restored(tmp_path):
    def not_yet(*_):
        raise RetryLater("later", seconds=1)

    world = PartnerWorld(tmp_path, versioned=True)
    world.send_body(world.put(CORRECTED))
    world.deliver(world.consumer(not_yet, **world.options))
    wrong = world.put(BROKEN)
    world.work()
    assert (world.written(), world.queued()) == ({}, [])
    world.delete_newest_version()
    world.notify(wrong)
    world.assert_loaded()


def test_deleting_a_bad_s3_version_resumes_the_load_with_the_previous_version(tmp_path):
    world = PartnerWorld(tmp_path, versioned=True)
    pause_after_five_rows(world)
    wrong = world.upload(BROKEN)
    assert (world.written(), world.reasons()) == (COMMITTED, ["Negative"])
    world.delete_newest_version()
    world.notify(wrong)
    world.assert_loaded()


def deny(world, call="head", times=50):
    world.faults.fail(call, AccessDenied("S3 denied access"), times=times)


def test_a_file_with_denied_access_is_dead_lettered_and_can_be_redriven(world):
    deny(world)
    world.upload(CORRECTED)
    row = event_row(world)
    assert (world.reasons(), row.state, row.last_code) == (["AccessDenied"], "DEAD_LETTERED", "AccessDenied")
    assert row.attempts_spent == AccessDenied.attempt_limit
    world.faults.clear()
    world.redriver().run()
    world.assert_loaded()


@pytest.mark.parametrize("once_per", ["name", "content"])
@pytest.mark.parametrize("first", [BROKEN, CORRECTED], ids=["partial", "completed"])
def test_a_reuploaded_file_is_not_loaded_twice_when_listing_its_s3_versions_is_denied(tmp_path, once_per, first):
    world = PartnerWorld(tmp_path, None, versioned=True)
    world.upload(first)
    before = world.written()
    world.deploy(once_per)
    deny(world, "versions")
    world.upload(first)
    assert (world.written(), world.reasons()[-1]) == (before, "AccessDenied")
    world.faults.clear()
    world.handler = ignoring_amounts
    world.redrive()
    world.work()
    world.assert_loaded()


@pytest.mark.parametrize("once_per", ["name", "content"])
def test_the_catch_up_command_prevents_a_second_load_after_listing_versions_was_denied(tmp_path, once_per):
    world = PartnerWorld(tmp_path, None, versioned=True)
    world.upload(CORRECTED)
    world.deploy(once_per)
    deny(world, "versions")
    world.upload(CORRECTED)
    world.faults.clear()
    world.catch_up()
    world.clock.advance(60 * DAY_SECONDS)
    world.expire_rows()
    world.upload(CORRECTED)
    world.assert_loaded()


@pytest.mark.parametrize("retry_for_seconds", [0, 600])
def test_a_reupload_is_dead_lettered_without_changing_the_inbox_row_when_s3_denies_access(world, retry_for_seconds):
    world.upload(BROKEN)
    row = event_row(world)
    world.options["retry_for_seconds"] = retry_for_seconds
    deny(world)
    began = world.clock.now()
    world.upload(CORRECTED)
    assert (world.reasons(), event_row(world)) == (["Negative", "AccessDenied"], row)
    assert world.telemetry.counts["AccessDenied"] > 1
    assert world.clock.now() - began >= retry_for_seconds
    world.faults.clear()
    world.redriver().run()
    world.assert_loaded()


# --- The other values -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "once_per, loaded",
    [("content", [b"a", b"b"]), ("upload", [b"a", b"a", b"b", b"a"]), (None, [b"a", b"a", b"b", b"a"])],
)
def test_once_per_decides_which_repeated_uploads_are_loaded(tmp_path, once_per, loaded):
    world = PartnerWorld(tmp_path, once_per, versioned=True, handler=keep_file)
    for content in (b"a", b"a", b"b", b"a"):
        world.upload(content)
    assert (contents(world), world.reasons()) == (loaded, [])


@pytest.mark.parametrize("once_per", ["name", "content"])
@pytest.mark.parametrize("is_received_first", [False, True])
def test_an_empty_placeholder_that_gets_overwritten_is_not_loaded(world, once_per, is_received_first):
    world.deploy(once_per)
    world.send_body(world.put(b""))
    if is_received_first:
        world.deliver(world.consumer(load, **world.options))
        world.clock.advance(PLACEHOLDER_SECONDS - 5)
    world.upload(CORRECTED)
    world.assert_loaded()
    assert (world.reasons(), world.catch_up()) == ([], ["loaded"])


def test_a_file_that_stays_empty_is_loaded_like_any_other(world):
    world.handler = keep_file
    world.upload(b"")
    world.upload(b"a")
    assert (contents(world), world.reasons()) == ([b""], ["Conflict"])


# --- Adding the option ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("once_per", ["name", "content"])
@pytest.mark.parametrize("first", ["notification", "upload", "catch-up"])
def test_enabling_once_per_does_not_reload_a_file(world, once_per, first):
    world.deploy(None)
    body = world.upload(CORRECTED)
    world.deploy(once_per)
    steps = {"notification": lambda: world.notify(body), "upload": lambda: world.upload(CORRECTED)}
    steps.get(first, world.catch_up)()
    world.work()
    world.clock.advance(60 * DAY_SECONDS)
    world.expire_rows()
    world.upload(CORRECTED)
    world.assert_loaded()
    assert (world.reasons(), world.catch_up()) == ([], ["loaded"])


@pytest.mark.parametrize("once_per, by", [("name", "correction"), ("name", "redrive"), ("content", "redrive")])
def test_a_partial_load_resumes_with_the_same_event_id_after_the_once_per_option_is_set(world, once_per, by):
    world.deploy(None)
    first = world.upload(BROKEN)
    identity = event_row(world).message_id
    world.deploy(once_per)
    if by == "correction":
        world.upload(CORRECTED)
    else:
        world.handler = ignoring_amounts
        world.redriver().run()
    world.notify(first)
    world.assert_loaded()
    assert (event_row(world).message_id, world.catch_up()) == (identity, ["loaded"])
    world.redriver().run()
    assert world.dead_ids() == []


def test_enabling_file_deduplication_does_not_reload_a_previously_corrected_file(world):
    world.deploy(None)
    world.upload(BROKEN)
    world.upload(CORRECTED)
    before = world.written()
    world.deploy("name")
    world.handler = ignoring_amounts
    world.redrive()
    world.work()
    world.upload(CORRECTED)
    assert (world.written(), world.reasons()) == (before, [])


@pytest.mark.parametrize("call", ["link", "keep_forever"])
@pytest.mark.parametrize("first, second", [(BROKEN, CORRECTED), (CORRECTED, CORRECTED)], ids=["partial", "completed"])
def test_an_outage_while_linking_a_reupload_to_its_earlier_inbox_row_does_not_reload_the_file(
    world, monkeypatch, call, first, second
):
    def fail_once(*_, **__):
        monkeypatch.undo()
        raise Unavailable("no response")

    world.deploy(None)
    world.upload(first)
    world.deploy("name")
    monkeypatch.setattr(InboxRepairs, call, fail_once)
    world.upload(second)
    world.work()
    world.assert_loaded()
    assert "Conflict" not in world.reasons()


@pytest.mark.parametrize("once_per", ["name", "content"])
def test_the_catch_up_command_prevents_a_second_load_of_a_deleted_and_reuploaded_file(tmp_path, once_per):
    world = PartnerWorld(tmp_path, None, versioned=True)
    world.upload(CORRECTED)
    world.objects.delete(DROPS, KEY)
    world.deploy(once_per)
    world.catch_up()
    world.clock.advance(60 * DAY_SECONDS)
    world.expire_rows()
    world.upload(CORRECTED)
    world.assert_loaded()


def test_an_empty_file_uploaded_before_the_once_per_option_was_set_does_not_block_real_content(world):
    world.handler = keep_file
    world.deploy(None)
    world.upload(b"")
    world.deploy("name")
    world.upload(b"a")
    assert (contents(world), world.reasons()) == ([b"", b"a"], [])


def test_a_file_fixed_with_dlq_replace_stays_loaded_after_the_once_per_option_is_set(world):
    world.deploy(None)
    body = world.upload(BROKEN)
    world.replace(CORRECTED)
    world.deploy("name")
    world.notify(body)
    world.assert_loaded()
    assert (world.reasons(), world.catch_up()) == ([], ["loaded"])


def test_dlq_replace_finishes_a_load_that_failed_before_and_after_enabling_deduplication(world):
    world.deploy(None)
    world.upload(BROKEN)
    world.deploy("name")
    world.upload(csv_file(row8=-1))
    assert world.replace(CORRECTED).outcome == "completed"
    world.assert_loaded()


@pytest.mark.parametrize("before, after", [("content", "name"), ("name", "content"), ("name", "upload")])
def test_the_catch_up_command_reloads_nothing_after_the_deduplication_mode_changes(world, before, after):
    world.deploy(before)
    world.upload(CORRECTED)
    world.deploy(after)
    assert world.catch_up() == ["loaded"]


def test_a_rerun_loads_a_file_again_even_when_uploads_are_deduplicated_by_name(world):
    world.handler = keep_file
    world.upload(b"a")
    row = event_row(world)
    world.inbox().rerun(row)
    world.notify(row.kept_message.rebuilt_body)
    assert contents(world) == [b"a", b"a"]


# --- Reruns, operators, and rows that are in use --------------------------------------------------------------------


def send_again(world, body, **note):
    attribute = MessageAttribute(data_type="String", value=json.dumps({"round": 1, **note}))
    world.send_body(body, attributes={ATTRIBUTE_REDRIVE: attribute})
    world.work()


def rows_by_size(world):
    return {row.payload_bytes: row for row in world.table.rows.values() if row.tenant_id}


@pytest.mark.parametrize("before", ["name", None])
def test_a_rerun_reads_the_original_s3_version_even_after_the_file_is_overwritten(tmp_path, before):
    world = PartnerWorld(tmp_path, before, versioned=True, handler=keep_file)
    first = world.upload(b"a")
    world.deploy("name")
    world.put(b"bb")
    world.inbox().rerun(event_row(world))
    send_again(world, first, rerun=True)
    assert (contents(world), event_row(world).state) == ([b"a", b"a"], "COMPLETED")


def test_a_file_loaded_before_the_once_per_option_was_set_can_be_rerun_after_catch_up(tmp_path):
    world = PartnerWorld(tmp_path, None, versioned=True, handler=keep_file)
    first = world.upload(b"a")
    world.deploy("name")
    world.catch_up()
    world.inbox().rerun(event_row(world))
    send_again(world, first, rerun=True)
    assert (contents(world), world.reasons()) == ([b"a", b"a"], [])


def test_a_duplicate_of_a_completed_file_needs_no_request_to_s3(world):
    body = world.upload(CORRECTED)
    world.faults.clear()
    world.notify(body)
    assert (world.faults.count("head"), world.telemetry.counts["Duplicate"]) == (0, 1)


def test_deduplication_by_content_still_loads_an_overwritten_version(tmp_path):
    world = PartnerWorld(tmp_path, "content", versioned=True, handler=keep_file)
    world.notify(world.put(b"a"), world.put(b"b"))
    assert sorted(contents(world)) == [b"a", b"b"]


def test_a_paused_load_does_not_resume_after_its_file_is_overwritten(world):
    pause_after_five_rows(world)
    world.put(csv_file(12))
    world.work()
    assert (world.written(), world.reasons()) == (COMMITTED, [])
    assert "overwritten" in world.telemetry.events("info")[-1]


def test_the_notification_for_an_empty_file_is_ignored_when_the_file_has_been_deleted(world):
    body = world.put(b"")
    world.objects.delete(DROPS, KEY)
    world.notify(body)
    assert (world.table.rows, world.reasons()) == ({}, [])


def test_an_empty_file_that_its_handler_has_moved_is_not_acknowledged_after_a_failure(world):
    def move_and_fail(*_):
        world.objects.delete(DROPS, KEY)
        raise RuntimeError

    world.handler = move_and_fail
    world.upload(b"")
    assert len(world.reasons()) == 1


def test_retries_of_the_same_content_do_not_reset_the_attempt_count(world):
    def failing(*_):
        raise RuntimeError

    world.handler = failing
    world.upload(CORRECTED)
    assert (world.reasons(), event_row(world).attempts_spent) == (["HandlerFailed"], 5)


def give_up(world):
    body = world.upload(BROKEN)
    world.inbox().mark_deleted(event_row(world), note="undone")
    world.queue._queue(world.dlq_url).messages.clear()
    world.handler = ignoring_amounts
    return body


def test_an_abandoned_load_continues_only_after_a_redrive(world):
    body = give_up(world)
    world.notify(body)
    assert (world.written(), world.reasons()) == (COMMITTED, ["Conflict"])
    send_again(world, body)
    world.assert_loaded()


def test_a_deleted_upload_is_reported_as_deleted_even_if_the_load_was_abandoned(world):
    give_up(world)
    body = world.put(CORRECTED)
    world.objects.delete(DROPS, KEY)
    world.notify(body)
    assert "was deleted before" in world.telemetry.events("error")[-1]


def test_an_s3_permission_error_does_not_change_the_inbox_row_of_an_abandoned_load(world):
    body = give_up(world)
    row = event_row(world)
    deny(world)
    world.notify(body)
    assert (world.reasons(), event_row(world)) == (["AccessDenied"], row)


def test_denied_access_leaves_an_earlier_uploads_row_unchanged(tmp_path):
    world = PartnerWorld(tmp_path, None)
    body = world.upload(b"")
    row = event_row(world)
    world.deploy("content")
    deny(world)
    world.notify(body)
    assert (world.reasons()[-1], event_row(world)) == ("AccessDenied", row)


def test_an_s3_outage_fails_the_message_without_using_an_attempt(world):
    world.faults.fail("head", Unavailable("no response"))
    world.send_body(world.put(CORRECTED))
    with expect_outage():
        world.deliver(world.consumer(world.handler, **world.options))
    assert (world.table.rows, world.telemetry.counts["Unavailable"]) == ({}, 1)


@pytest.mark.parametrize("before", ["name", None])
def test_a_row_written_by_a_newer_release_is_left_unchanged(tmp_path, before):
    world = PartnerWorld(tmp_path, before, versioned=True)
    world.upload(BROKEN)
    row = replace(event_row(world), state="PARKED")
    world.table.rows[row.key] = row
    world.deploy("name")
    world.upload(CORRECTED)
    assert (world.reasons()[-1], event_row(world), world.written()) == ("UnsupportedVersion", row, COMMITTED)


@pytest.mark.parametrize("leased", ["earlier upload", "name"])
def test_a_reuploaded_file_is_not_processed_while_an_inbox_row_for_the_file_is_leased(tmp_path, leased):
    world = PartnerWorld(tmp_path, None, versioned=True)
    world.upload(BROKEN)
    world.deploy("name")
    deny(world, "versions")
    body = world.upload(CORRECTED)
    world.faults.clear()
    row = rows_by_size(world)[len(CORRECTED if leased == "name" else BROKEN)]
    world.table.rows[row.key] = replace(row, state="IN_PROGRESS", lease_until=world.clock.now() + 60)
    before = dict(world.table.rows)
    world.send_body(body)
    world.deliver(world.consumer(load, **world.options))
    assert world.table.rows == before
    world.work()
    world.assert_loaded()


def test_only_the_last_loaded_upload_gets_a_permanent_inbox_row_when_deduplication_is_enabled(tmp_path):
    world = PartnerWorld(tmp_path, None, versioned=True)
    uploads = [csv_file(2), csv_file(3), csv_file(4, row1=-1)]
    older, newer, failing = (world.put(content) for content in uploads)
    for body in (newer, older, failing):
        world.clock.advance(1)
        world.notify(body)
    world.deploy("name")
    world.upload(csv_file(5))
    assert [size for size, row in rows_by_size(world).items() if row.ttl == NEVER] == [len(uploads[0])]


@pytest.mark.parametrize("once_per, other_key", [("name", "acme/other.csv"), ("content", KEY)])
def test_an_upload_is_not_linked_to_the_inbox_row_of_a_file_with_another_name_or_content(world, once_per, other_key):
    world.deploy(None)
    world.upload(BROKEN, other_key)
    world.deploy(once_per)
    world.upload(CORRECTED)
    assert (world.written()[1], rows_by_size(world)[len(BROKEN)].ttl == NEVER) == (2, False)


def test_a_file_is_not_reloaded_when_the_deduplication_mode_changes_from_content_to_name(world):
    world.deploy("content")
    world.upload(CORRECTED)
    world.deploy("name")
    world.upload(CORRECTED)
    world.assert_loaded()


def test_the_consumer_queries_the_inbox_for_unfinished_loads_at_most_once_a_minute(world):
    consumer = world.consumer(load, **world.options)
    for name, seconds in enumerate([0, 0, 61]):
        world.clock.advance(seconds)
        world.send_body(world.put(CORRECTED, f"acme/{name}.csv"))
        world.deliver(consumer)
    assert (world.faults.count("query"), world.faults.count("versions")) == (
        2 * tables.OPEN_SHARDS,
        3 * world.objects.versioned,
    )


def test_an_s3_permission_error_is_recorded_on_an_inbox_row_that_predates_deduplication(tmp_path):
    world = PartnerWorld(tmp_path, None, versioned=True)
    body = world.upload(BROKEN)
    world.deploy("name")
    world.catch_up()
    deny(world)
    world.notify(body)
    assert (event_row(world).last_code, event_row(world).position.items) == ("AccessDenied", BAD - 1)


def test_a_duplicate_notification_removes_the_expiry_from_a_completed_inbox_row(world):
    body = world.upload(CORRECTED)
    row = event_row(world)
    world.table.rows[row.key] = replace(row, ttl=NEVER - 1)
    world.notify(body)
    assert event_row(world) == row


def test_an_empty_file_loaded_before_the_once_per_option_was_set_is_not_loaded_again(world):
    world.handler = keep_file
    world.deploy(None)
    world.upload(b"")
    world.deploy("name")
    world.upload(b"")
    assert contents(world) == [b""]


def test_a_corrected_upload_reuses_the_event_id_when_the_first_upload_was_empty(world):
    world.deploy(None)
    world.upload(b"")
    identity = event_row(world).message_id
    world.deploy("name")
    world.upload(CORRECTED)
    assert (event_row(world).message_id, event_row(world).state) == (identity, "COMPLETED")


def test_an_upload_does_not_change_the_inbox_row_of_a_published_event_with_the_same_s3_key(world):
    key = tables.inbox_key(consumer=CONSUMER, tenant_id="acme", idempotency_key="m-1")
    place = {"tenant_id": "acme", "payload_bucket": DROPS, "payload_key": KEY}
    published = world.table.rows[key] = row_of("FAILED", key=key, consumer=CONSUMER, **place)
    world.upload(CORRECTED)
    assert world.table.rows[key] == published


def test_checking_for_repeated_uploads_makes_no_unnecessary_requests(tmp_path):
    world = PartnerWorld(tmp_path, "content", handler=keep_file)
    world.upload(b"a")
    assert world.faults.count("replace") == 1, "one look at its own row"

    world = PartnerWorld(tmp_path)
    older = world.put(b"a")
    world.upload(BROKEN)
    world.faults.clear()
    world.notify(older)
    assert world.faults.count("head") == 1, "there is no version to ask for"
    world.upload(CORRECTED)
    assert world.faults.count("query") == 0, "a load that has begun has no earlier event"
