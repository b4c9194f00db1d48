"""``claim-check catch-up``: which files it enqueues, and that none is loaded twice."""

import json
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from botocore.exceptions import ClientError

from claim_check.errors import ReadRefused
from claim_check.messages.delivery import SendResult
from claim_check.spec.limits import DAY_SECONDS
from claim_check_ops.discovery.catalog import Catalog
from claim_check_ops.operations.catch_up import findings
from claim_check_ops.operations.events.advice import IF_FILES_ARE_SHARED
from tests.support.cli import run_cli
from tests.support.drop_world import DROPS, LOCATIONS, DropWorld, locations, notification
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.harness import TTL_SECONDS, settings
from tests.support.replacements import BROKEN, load


@pytest.fixture
def world():
    return DropWorld()


@pytest.fixture
def catch_up(world, monkeypatch):
    def run(*options, exit_code=0, load_from=LOCATIONS, **fields):
        of_consumer = settings(load_from=load_from, **fields)
        monkeypatch.setattr(Catalog, "one", lambda *_: SimpleNamespace(settings=of_consumer))
        result = run_cli("catch-up", *options)
        assert result.exit_code == exit_code, result.output
        return json.loads(result.stdout) if "--json" in options else " ".join(result.output.split())

    monkeypatch.setattr(findings, "shared", lambda: SimpleNamespace(s3=world.objects, sqs=None))
    monkeypatch.setattr(findings, "SqsQueue", lambda _: world.queue)
    monkeypatch.setattr(findings, "Runtime", world.clock.runtime)
    monkeypatch.setattr(findings.inbox_stores, "inbox_table", lambda _: SimpleNamespace(rows=rows))

    def rows(keys):
        return {key: world.table.rows[key] for key in keys if key in world.table.rows}

    return run


def now(world):
    return datetime.fromtimestamp(world.clock.now(), UTC).isoformat()


def keys(world):
    return [key for key, _ in world.loaded()]


@pytest.mark.parametrize("versioned", [False, True])
def test_repeated_runs_and_a_late_notification_load_a_missed_file_once(world, catch_up, versioned):
    world.objects.versioned = versioned
    world.receive(notification(world.drop("acme/loaded")))
    late = world.drop("globex/missed.csv")
    printed = catch_up()
    assert "1 loaded, 1 missed. To enqueue the missed files, add --go" in printed
    assert ("missed.csv" in printed, world.queued()) == (False, [])
    assert [catch_up("--go", "--json")["missed"] for _ in range(2)] == [1, 1]
    world.receive(notification(late))
    assert (keys(world), world.reasons()) == (["acme/loaded", "globex/missed.csv"], [])
    assert catch_up("--go", "--json")["missed"] == 0


def test_only_the_current_versions_of_selected_files_are_enqueued(world, catch_up):
    world.objects.versioned = True
    world.drop("acme/earlier")
    world.clock.advance(60)
    after = now(world)
    for key in ("acme/replaced", "acme/deleted", "globex/a.csv", "globex/a.txt", "other/a.csv"):
        world.drop(key)
    world.drop("acme/folder/", b"")
    world.drop("acme/replaced", b"newer")
    world.objects.delete(DROPS, "acme/deleted")
    catch_up("--go", "--prefix", "ac", "--since", after)
    world.receive()
    assert world.loaded() == [("acme/replaced", b"newer")]
    found = catch_up("--json", exit_code=1)
    assert (found["missed"], found["overwritten"]) == (2, 2)


@pytest.mark.parametrize("former", ["name", "content"])
def test_after_once_per_changes_an_overwritten_version_is_reported_only_if_it_was_not_loaded(world, catch_up, former):
    world.objects.versioned = True
    world.receive(notification(world.drop("acme/a.csv", b"id\n1\n")), load_from=locations(former))
    world.clock.advance(3600)
    world.receive(notification(world.drop("acme/a.csv", b"id\n2\n")), load_from=locations("upload"))
    assert catch_up("--json", load_from=locations("upload"))["overwritten"] == 0
    world.drop("acme/a.csv", b"id\n1\n")  # an event of its own now, but its notification is lost
    world.receive(notification(world.drop("acme/a.csv", b"id\n3\n")), load_from=locations("upload"))
    assert catch_up("--json", load_from=locations("upload"), exit_code=1)["overwritten"] == 1


@pytest.mark.parametrize("former", ["name", "content"])
def test_after_once_per_changes_an_overwritten_version_that_failed_is_still_reported(world, catch_up, former):
    world.objects.versioned = True
    world.receive(notification(world.drop("acme/b.csv")), load_from=locations("upload"))
    failing = notification(world.drop("acme/a.csv", b"id\n1\n"))
    world.receive(failing, load_from=locations(former), handler=lambda *_: 1 / 0)
    world.clock.advance(3600)
    world.receive(notification(world.drop("acme/a.csv", b"id\n2\n")), load_from=locations("upload"))
    assert catch_up("--json", load_from=locations("upload"), exit_code=1)["overwritten"] == 1


def test_after_once_per_changes_a_loaded_file_is_recognized_and_since_leaves_out_its_duplicates(world, catch_up):
    world.objects.versioned = True
    for content in (b"id\n1\n", b"id\n1\n", b"id\n2\n"):
        world.receive(notification(world.drop("acme/a.csv", content)), load_from=locations("content"))
        world.clock.advance(3600)
    changed = now(world)
    world.receive(notification(world.drop("acme/b.csv")), load_from=locations("upload"))
    found = catch_up("--json", load_from=locations("upload"))
    assert (found["loaded"], found["missed"], found["overwritten"]) == (2, 0, 1)
    found = catch_up("--json", "--since", changed, load_from=locations("upload"))
    assert (found["loaded"], found["missed"], found["overwritten"]) == (1, 0, 0)


def test_a_file_whose_row_has_expired_is_reported_and_not_loaded_again(world, catch_up):
    deployed = now(world)
    world.receive(notification(world.drop("acme/old")))
    world.clock.advance(TTL_SECONDS + 1)
    world.table.rows.clear()
    assert "1 was written before" in catch_up("--go", exit_code=1)
    assert "may have been loaded" in catch_up("--go", "--loading-since", deployed, exit_code=2)
    assert world.queued() == []


def test_the_loading_since_option_enqueues_files_older_than_the_deployment_only_once(world, catch_up):
    world.drop("acme/history")
    world.clock.advance(400 * DAY_SECONDS)
    deployed = now(world)
    assert catch_up("--go", "--json", exit_code=1)["tooOld"] == 1
    catch_up("--go", "--loading-since", deployed, "--prefix", "acme/")
    world.receive()
    assert catch_up("--go", "--loading-since", deployed, "--prefix", "acme/", "--json")["loaded"] == 1
    assert (keys(world), world.reasons(), world.queued()) == (["acme/history"], [], [])
    assert "PayloadRetentionLeftDays" not in world.telemetry.counts


def test_a_dead_lettered_file_is_reported_but_not_enqueued(world, catch_up):
    world.receive(notification(world.drop("acme/bad")), handler=lambda *_: 1 / 0)
    assert "1 is in progress or has failed" in catch_up("--go")
    assert world.queued() == []


def test_a_queue_that_rejects_the_events_fails_the_run(world, catch_up, monkeypatch):
    def reject(_, messages):
        return [SendResult(error_code="AccessDenied", sender_fault=True)] * len(messages)

    world.drop("acme/a")
    monkeypatch.setattr(world.queue, "send_batch", reject)
    assert "AccessDenied" in catch_up("--go", exit_code=1)


@pytest.mark.parametrize(
    "options, load_from, error",
    [
        ((), (), "loads no files"),
        (("--prefix", "initech/"), LOCATIONS, "use one of acme/, globex/"),
        (("--prefix", ""), LOCATIONS, "must not be empty"),
        (("--loading-since", "2999-01-01"), LOCATIONS, "in the future"),
    ],
)
def test_invalid_options_exit_with_2(catch_up, options, load_from, error):
    assert error in catch_up(*options, load_from=load_from, exit_code=2)


def test_catch_up_rejects_a_start_date_when_a_file_was_received_before_that_date(world, catch_up):
    world.receive(notification(world.drop("acme/old")))
    world.clock.advance(TTL_SECONDS + 1)
    world.table.rows.clear()
    world.receive(notification(world.drop("acme/recent")))
    world.clock.advance(DAY_SECONDS)
    assert "would apply to 2 locations" in catch_up("--go", "--loading-since", now(world), exit_code=2)
    for prefix in ("acme/", "acme/old"):
        assert "already received" in catch_up("--go", "--loading-since", now(world), "--prefix", prefix, exit_code=2)
    assert world.queued() == []


def test_catch_up_does_not_count_a_file_as_missed_after_its_dead_letter_is_deleted(world, catch_up):
    world.receive(notification(world.drop("acme/bad")), handler=lambda *_: 1 / 0)
    (row,) = world.table.rows.values()
    world.inbox().mark_deleted(row, note="sent again")
    assert [deleted.ttl for deleted in world.table.rows.values()] == [row.ttl]
    assert catch_up("--go", "--json")["missed"] == 0


def test_the_command_warns_that_files_older_than_every_inbox_row_may_already_be_loaded(world, catch_up):
    world.drop("acme/before-the-rename")
    world.clock.advance(DAY_SECONDS)
    assert catch_up("--json")["warnings"] == []
    first_row = now(world)
    world.receive(notification(world.drop("acme/after")))
    assert "may have been loaded" in catch_up("--prefix", "acme/before")
    world.drop("acme/lost")
    assert catch_up("--json", "--since", first_row)["warnings"] == []


def test_an_overwritten_version_that_was_never_received_is_reported(world, catch_up):
    world.objects.versioned = True
    world.drop("acme/daily", b"")
    world.drop("acme/daily", b"monday")
    tuesday = world.drop("acme/daily", b"tuesday")
    assert catch_up("--json")["overwritten"] == 1  # a new pipeline
    world.receive(notification(tuesday))
    found = catch_up("--go", "--json", exit_code=1)
    assert (found["missed"], found["overwritten"], world.queued()) == (0, 1, [])


def test_catch_up_loads_only_the_latest_version_of_an_overwritten_file(world, catch_up):
    world.objects.versioned = True
    for content in (b"monday", b"tuesday"):
        world.drop("acme/daily", content)
        world.clock.advance(DAY_SECONDS)
    catch_up("--go")
    world.receive()
    assert world.loaded() == [("acme/daily", b"tuesday")]
    catch_up()


def test_a_deleted_version_is_reported_when_its_delete_marker_is_on_the_previous_page(world, catch_up, monkeypatch):
    world.objects.versioned = True
    world.drop("acme/a")
    world.objects.delete(DROPS, "acme/a")
    marker = {"Key": "acme/a", "VersionId": "m", "IsLatest": True, "LastModified": datetime.fromisoformat(now(world))}
    world.clock.advance(DAY_SECONDS)
    world.receive(notification(world.drop("acme/b")))
    pages = world.objects.paginate
    monkeypatch.setattr(world.objects, "paginate", lambda **request: [{"DeleteMarkers": [marker]}, *pages(**request)])
    assert catch_up("--json")["overwritten"] == 1


@pytest.mark.parametrize("created_after, exit_code", [(-DAY_SECONDS, 1), (5, 0), (None, 1)])
def test_catch_up_fails_on_a_missed_version_unless_it_was_overwritten_before_the_queue_existed(
    world, catch_up, monkeypatch, created_after, exit_code
):
    world.objects.versioned = True
    world.drop("acme/daily", b"monday")
    tuesday = world.drop("acme/daily", b"tuesday")
    overwritten_at = world.clock.now()

    def get_queue(*_):
        if created_after is None:
            raise ReadRefused("denied")
        return SimpleNamespace(created_at=overwritten_at + created_after)

    monkeypatch.setattr(findings, "get_queue", get_queue)
    world.clock.advance(10)
    world.receive(notification(tuesday))
    assert catch_up("--json", exit_code=exit_code)["overwritten"] == 1


def test_catch_up_exits_with_1_if_an_unreceived_version_was_overwritten_after_deployment(world, catch_up):
    world.objects.versioned = True
    world.drop("acme/daily", b"monday")
    world.clock.advance(DAY_SECONDS)
    world.receive(notification(world.drop("acme/other")))
    world.clock.advance(DAY_SECONDS)
    world.receive(notification(world.drop("acme/daily", b"wednesday")))
    assert catch_up("--json", exit_code=1)["overwritten"] == 1


def test_catch_up_applies_one_start_date_to_both_watched_s3_prefixes(world, catch_up):
    world.drop("acme/history")
    world.drop("globex/history.csv")
    world.clock.advance(400 * DAY_SECONDS)
    assert "applies to 2 locations" in catch_up("--go", "--loading-since", now(world))
    world.receive()
    assert sorted(keys(world)) == ["acme/history", "globex/history.csv"]


def test_the_command_reports_a_partly_loaded_file_after_an_operator_skips_it(world, catch_up):
    world.receive(notification(world.drop("acme/half", BROKEN)), handler=load)
    (row,) = world.table.rows.values()
    world.inbox().skip(row, note="given up")
    assert "1 was given up when only partly loaded" in catch_up(exit_code=1)


def test_catch_up_removes_the_expiry_from_old_inbox_rows_only_with_the_go_flag(world, catch_up, monkeypatch):
    monkeypatch.setattr(findings.inbox_stores, "inbox_table", lambda _: FakeInboxReader(world.table.rows))
    world.receive(notification(world.drop("acme/loaded")))
    options = [(), ("--go",), ()]
    assert [catch_up("--json", *go, load_from=locations("name"))["expiring"] for go in options] == [1, 1, 0]


def test_the_command_warns_when_files_are_too_old_for_duplicate_detection(world, catch_up):
    world.receive(*(notification(world.drop(f"acme/{name}")) for name in "ab"))
    world.clock.advance(TTL_SECONDS + 1)
    world.table.rows.clear()
    assert "cannot recognize 2 old files" in catch_up(load_from=locations("name"), exit_code=1)
    assert len(catch_up("--json", load_from=locations("content"), exit_code=1)["warnings"]) == 1
    assert "cannot recognize" not in catch_up(exit_code=1)


def store_as(world, monkeypatch, *, listed, head):
    """Add fields to every listed version, and to HEAD responses. With ``head=None``, S3 denies HEAD requests."""
    paginate = type(world.objects).paginate

    def with_fields(**request):
        asked = {"StorageClass", *request.get("OptionalObjectAttributes", ())}
        fields = {name: value for name, value in listed.items() if name in asked}
        for page in paginate(world.objects, **request):
            yield {"Versions": [version | fields for version in page["Versions"]]}

    def head_object(**request):
        assert "ChecksumMode" not in request
        if head is None:
            raise ClientError({"Error": {"Code": "403"}}, "HeadObject")
        return {"ContentLength": 5, "StorageClass": listed["StorageClass"], **head}

    monkeypatch.setattr(world.objects, "paginate", with_fields)
    monkeypatch.setattr(world.objects, "head_object", head_object, raising=False)


def test_an_archived_file_is_reported_and_enqueued_only_after_its_restore(world, catch_up, monkeypatch):
    world.receive(notification(world.drop("acme/loaded")))
    world.drop("acme/cold")
    store_as(world, monkeypatch, listed={"StorageClass": "GLACIER"}, head={})
    printed = catch_up("--go", "--reveal", exit_code=1)
    assert "1 loaded, 0 missed, 1 as follows. 1 is archived" in printed
    assert printed.count("archived ") == 2
    assert world.queued() == []
    store_as(world, monkeypatch, listed={"StorageClass": "GLACIER"}, head={"Restore": 'ongoing-request="false"'})
    catch_up("--go")
    world.receive()
    assert keys(world) == ["acme/loaded", "acme/cold"]


@pytest.mark.parametrize(
    "listed, head, archived",
    [
        ({"StorageClass": "INTELLIGENT_TIERING"}, {"ArchiveStatus": "ARCHIVE_ACCESS"}, 1),
        ({"StorageClass": "INTELLIGENT_TIERING"}, {}, 0),
        ({"StorageClass": "INTELLIGENT_TIERING"}, None, 0),
        ({"StorageClass": "GLACIER_IR"}, None, 0),
        ({"StorageClass": "DEEP_ARCHIVE"}, None, 1),
        ({"StorageClass": "GLACIER", "RestoreStatus": {"IsRestoreInProgress": True}}, None, 1),
        ({"StorageClass": "GLACIER", "RestoreStatus": {"IsRestoreInProgress": False}}, None, 0),
    ],
    ids=str,
)
def test_the_listing_decides_what_is_archived_if_head_is_denied(
    world, catch_up, monkeypatch, *, listed, head, archived
):
    world.drop("acme/file")
    store_as(world, monkeypatch, listed=listed, head=head)
    assert catch_up("--go", "--json", exit_code=archived)["archived"] == archived
    assert len(world.queued()) == 1 - archived


def test_an_archived_file_is_enqueued_for_a_consumer_that_reads_no_content(world, catch_up, monkeypatch):
    world.drop("acme/cold")
    store_as(world, monkeypatch, listed={"StorageClass": "GLACIER"}, head={})
    catch_up("--go", payload_access="none")
    assert len(world.queued()) == 1


def test_a_since_in_the_future_is_pointed_out(world, catch_up):
    world.drop("acme/missed")
    assert "--since is in the future" in catch_up("--since", "2999-01-01T00:00")
    assert "--since is in the future" in catch_up("--since", "2999-01-01T00:00", "--json")["warnings"][0]
    assert "future" not in catch_up("--since", now(world))


def test_the_advice_to_upload_old_files_again_allows_for_other_consumers(world, catch_up):
    world.receive(notification(world.drop("acme/loaded")))
    for deployed in ("2000-01-01", now(world)):
        assert IF_FILES_ARE_SHARED in catch_up("--loading-since", deployed, exit_code=2)
