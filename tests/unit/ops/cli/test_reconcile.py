"""The command ``claim-check reconcile``: its output, arguments and exit codes."""

import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from claim_check.errors import ReadRefused, Unavailable
from claim_check.reconciliation import PayloadReconciliation
from claim_check.settings import ReconcilerSettings, RelaySettings
from claim_check.spec.object_keys import key_hash
from claim_check_ops.discovery.catalog import Catalog
from claim_check_ops.discovery.inventory import DeploymentNotFound, Inventory
from claim_check_ops.operations import reconcile as operation
from claim_check_ops.operations.reconcile import CheckpointFile, find_scope
from claim_check_ops.shell import aws, terminal
from tests.support.cli import run_cli
from tests.support.fakes.aws_clients import FakeLambda, FakeSts
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.reconciliation_world import BUCKET, DAY, ReconciliationFakes, key_of
from tests.support.status_world import VARIABLES

DATABASE = "postgresql://shop@127.0.0.1:9/shop"
DEPLOYED = {
    "CLAIM_CHECK_RECONCILER_NAME": "nightly",
    "CLAIM_CHECK_RECONCILER_BUCKET": BUCKET,
    "CLAIM_CHECK_RECONCILER_INBOXES": '{"documents":"Inbox","search":"Inbox"}',
    "CLAIM_CHECK_RECONCILER_OUTBOXES": '{"documents":"Outbox"}',
    "CLAIM_CHECK_RECONCILER_GRACE_SECONDS": str(DAY),
}


class Command:
    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.world = ReconciliationFakes()
        self.settings: list[ReconcilerSettings] = []
        monkeypatch.setattr(operation, "payload_reconciliation", self._make)

    def _make(self, settings: ReconcilerSettings, **options: Any) -> PayloadReconciliation:
        self.settings.append(settings)
        assert options.pop("dry_run"), "the command deletes nothing"
        world = self.world
        return PayloadReconciliation(
            settings,
            listing=world.listing,
            objects=world.objects,
            inboxes={"documents": FakeInboxReader(world.inbox, world.faults)},
            outboxes=dict.fromkeys(settings.outboxes, world.outbox),
            **{**options, "runtime": world.runtime},
        )

    def run(self, *arguments: str, variables: Mapping[str, str] = DEPLOYED) -> Any:
        return run_cli("reconcile", *arguments, settings=variables)


@pytest.fixture
def command(monkeypatch: pytest.MonkeyPatch) -> Command:
    return Command(monkeypatch)


def test_the_table_shows_every_payload_class_and_hides_object_keys(command: Command) -> None:
    command.world.put("e")
    result = command.run()
    for word in ("open", "completed", "unknown", "foreign", "young", key_hash(key_of("e"))):
        assert word in result.output
    assert "payloads/tenants" not in result.output
    assert key_of("e")[:60] in command.run("--reveal").output


def test_a_clean_report_names_the_only_bucket_that_it_covers(command: Command) -> None:
    assert f"only the bucket {BUCKET}" in " ".join(command.run().stdout.split())


def test_a_missing_payload_is_listed_and_exits_with_1(command: Command) -> None:
    command.world.received("lost", "DEAD_LETTERED")
    result = command.run("--json")
    assert result.exit_code == 1
    document = json.loads(result.stdout)
    assert document["dead_pointers"] == 1
    assert document["samples"] == [
        {
            "kind": "dead pointer",
            "payloadKeyHash": key_hash(key_of("lost")),
            "consumer": "documents",
            "messageId": "lost",
        }
    ]
    shown = json.loads(command.run("--json", "--reveal").stdout)
    assert shown["samples"][0]["key"] == key_of("lost")


def test_options_override_the_deployed_settings(command: Command) -> None:
    for number in range(30):
        command.world.put(f"e{number}")
    result = command.run("--grace", "2h", "--prefix", "payloads/tenants/t-1/", "--json")
    assert result.exit_code == 0
    (settings,) = command.settings
    assert (settings.grace_seconds, settings.payload_prefix) == (7200, "payloads/tenants/t-1/")
    document = json.loads(result.stdout)
    assert (document["unknown"], len(document["samples"])) == (30, 20)


def test_dry_run_with_the_keep_completed_option_reports_how_many_payloads_would_be_deleted(command: Command) -> None:
    command.world.put("e")
    command.world.completed("e", "documents")
    assert "would be deleted" not in command.run().output
    assert "1 payload (1 byte) would be deleted" in " ".join(command.run("--keep-completed", "7d").output.split())
    assert json.loads(command.run("--keep-completed", "9d", "--json").stdout)["deleted"] == 0


@pytest.mark.parametrize(
    "arguments",
    [["--grace", "soon"], ["--prefix", "other/"]],
    ids=["grace", "prefix"],
)
def test_invalid_arguments_exit_with_2_before_anything_is_read(command: Command, arguments: list[str]) -> None:
    result = command.run(*arguments)
    assert result.exit_code == 2
    assert command.settings == []


def test_a_failed_run_resumes_from_its_checkpoint_file(command: Command, tmp_path: Path) -> None:
    for number in range(250):
        command.world.put(f"e{number}")
    path = tmp_path / "progress"
    command.world.faults.fail("get_rows", Unavailable("DynamoDB: no answer"), skip=2)
    result = command.run("--checkpoint", str(path))
    assert result.exit_code == 2
    assert "Run the same command again to resume." in result.output
    assert path.stat().st_mode & 0o777 == 0o600
    command.world.faults.clear()
    result = command.run("--checkpoint", str(path), "--json")
    assert [json.loads(result.stdout)[key] for key in ("unknown", "resumed")] == [250, True]
    assert command.world.faults.count("get_rows") == 1


@pytest.mark.parametrize("content, code", [("notes", 2), ("[]", 2), ('{"started_at": 1}', 2), ("", 0), ("\n", 0)])
def test_an_unrelated_file_is_not_used_as_a_checkpoint(command, tmp_path, content, code):
    path = tmp_path / "file"
    path.write_text(content, encoding="utf-8")
    assert command.run("--checkpoint", str(path)).exit_code == code
    assert (path.read_text(encoding="utf-8") == content) is bool(code)


def test_an_interrupted_run_suggests_a_checkpoint_file(command: Command) -> None:
    command.world.put("e")
    command.world.faults.fail("get_rows", KeyboardInterrupt())
    result = command.run()
    assert result.exit_code == 130
    assert "--checkpoint FILE" in result.output


def test_an_unreadable_or_unwritable_checkpoint_file_is_an_error(command: Command, tmp_path: Path) -> None:
    assert command.run("--checkpoint", str(tmp_path)).exit_code == 2
    kept = CheckpointFile(tmp_path / "no" / "folder")
    with pytest.raises(Exception, match="cannot be written"):
        kept.save("s", owner="o", until=0)


# --- Which reconciliation is meant ------------------------------------------------------------------------------------


def consumer(name: str, bucket: str = BUCKET) -> dict[str, str]:
    return {
        "CLAIM_CHECK_CONSUMER": name,
        "CLAIM_CHECK_INBOX_TABLE": f"{name}-inbox",
        "CLAIM_CHECK_BUCKET": bucket,
        "X": "y",
    }


def find(*functions: Mapping[str, str], **options: Any) -> ReconcilerSettings:
    """Settings that are found where these functions are deployed."""
    deployed = FakeLambda({str(place): one for place, one in enumerate(functions)})
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(aws, "client", lambda service: FakeSts() if service == "sts" else deployed)
        return find_scope(Catalog(Inventory(), {}), on_skipped=terminal.warn, **options).settings


def test_the_deployed_reconciler_is_found_or_selected_by_bucket_or_function() -> None:
    other = {**DEPLOYED, "CLAIM_CHECK_RECONCILER_NAME": "other", "CLAIM_CHECK_RECONCILER_BUCKET": "elsewhere"}
    assert find(consumer("a"), DEPLOYED).name == "nightly"
    assert find(DEPLOYED, other, bucket="elsewhere").name == "other"
    assert find(DEPLOYED, other, function="1").name == "other"
    assert find_scope(Catalog(Inventory(), DEPLOYED), on_skipped=pytest.fail).settings.name == "nightly"


def test_reconcile_takes_inbox_tables_from_the_consumers_if_no_reconciler_is_deployed() -> None:
    found = find(consumer("b"), consumer("a"), {"OTHER": "x"})
    assert found.inboxes == {"a": "a-inbox", "b": "b-inbox"}
    assert (found.name, found.bucket) == ("by-hand", BUCKET)


@pytest.mark.parametrize(
    "functions, problem",
    [
        ([], "No payload bucket is deployed"),
        ([consumer("a"), consumer("b", "elsewhere")], "2 payload buckets"),
        (
            [consumer("a"), {**consumer("a"), "CLAIM_CHECK_INBOX_TABLE": "another"}],
            "share a name but have different inboxes: a. Fix",
        ),
        (
            [DEPLOYED, {**DEPLOYED, "CLAIM_CHECK_RECONCILER_NAME": "other"}],
            "more than one reconciler. Fix: name one with --reconciler or --function",
        ),
    ],
    ids=["none", "two buckets", "two inboxes of one name", "two reconcilers"],
)
def test_an_ambiguous_or_missing_deployment_is_an_error(functions: list[dict[str, str]], problem: str) -> None:
    with pytest.raises(DeploymentNotFound, match=problem.replace("(", ".").replace(")", ".")):
        find(*functions)


def test_a_function_that_is_not_a_reconciler_is_rejected() -> None:
    with pytest.raises(DeploymentNotFound, match="is not part of any reconciler"):
        find(consumer("a"), function="0")


@pytest.mark.parametrize("arguments, fix", [("--consumer serach", "search"), ("--reveal --consumer serach", "search")])
def test_a_consumer_option_that_would_list_nothing_is_an_error(command: Command, arguments: str, fix: str) -> None:
    result = command.run(*arguments.split())
    assert (result.exit_code, command.settings) == (2, [])
    assert fix in result.output.partition("Fix:")[2]


def relay(table: str, **buckets: str) -> dict[str, str]:
    """Variables of an outbox's function, given the bucket of each destination."""
    destinations = {
        name: {"producer": {"bucket": bucket, "queue_url": "https://sqs/0/q", "before_send_seconds": DAY}}
        for name, bucket in buckets.items()
    }
    return RelaySettings.to_environment(name="shop", table=table, destinations=destinations, ttl_seconds=DAY)


def test_only_the_buckets_outboxes_are_used_and_each_one_left_out_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    first = relay("First", documents=BUCKET, invoices="elsewhere")
    unreadable = relay("Third", search=BUCKET) | {RelaySettings.variable("destinations"): "{"}
    found = find(consumer("a"), first, first, relay("Second", documents=BUCKET), unreadable)
    assert found.outboxes == {"documents": "First"}
    assert re.findall(r"function (\d) is not covered", capsys.readouterr().err) == ["3", "4"]


def test_outboxes_with_the_same_name_and_database_are_all_used() -> None:
    found = find(consumer("a"), relay(DATABASE, invoices=BUCKET), relay(DATABASE, documents=BUCKET))
    assert found.outboxes == {"invoices": DATABASE, "documents": DATABASE}


@pytest.fixture
def without_reconciler(command: Command, monkeypatch: pytest.MonkeyPatch) -> Command:
    """The command, in an account that has only a consumer and an outbox."""
    deploy(monkeypatch, relay("Outbox", documents=BUCKET))
    monkeypatch.setattr(Inventory, "workers", lambda *_: [])
    monkeypatch.setattr(operation, "outbox_table", lambda _: command.world.outbox)
    return command


def test_pending_outbox_events_are_checked_if_no_reconciler_is_deployed(without_reconciler: Command) -> None:
    world = without_reconciler.world
    world.put("waiting")
    world.staged("waiting", "PENDING")
    world.staged("gone", "PENDING")
    result = without_reconciler.run("--reveal", "--json", variables={})
    document = json.loads(result.stdout)
    assert (result.exit_code, document["dead_pointers"], document["open"]) == (1, 1, 1)
    assert document["unreceived"] == document["mayHaveBeenProcessed"] == []


@pytest.mark.parametrize("denied", ["rows", "open_rows"])
def test_an_outbox_that_may_not_be_read_is_named_and_the_inboxes_are_still_checked(
    without_reconciler: Command, monkeypatch: pytest.MonkeyPatch, denied: str
) -> None:
    world = without_reconciler.world
    world.put("unknown")
    monkeypatch.setattr(world.outbox, denied, Mock(side_effect=ReadRefused("AccessDeniedException")))
    result = without_reconciler.run("--json", variables={})
    assert (result.exit_code, json.loads(result.stdout)["unknown"]) == (0, 1)
    assert "destination documents is not covered" in result.stderr
    assert "incomplete" in closing_summary(without_reconciler.run(variables={}))


def closing_summary(result: Any) -> str:
    """What follows the number of dead pointers."""
    return " ".join(result.stdout.split()).rpartition("dead pointer")[2]


def deploy(monkeypatch: pytest.MonkeyPatch, *relays: Mapping[str, str]) -> None:
    deployed = FakeLambda({"consumer": consumer("documents"), **{str(n): one for n, one in enumerate(relays)}})
    monkeypatch.setattr(aws, "client", lambda service: FakeSts() if service == "sts" else deployed)


@pytest.mark.parametrize("throttled", ["rows", "open_rows"])
def test_a_throttled_outbox_fails_the_command(
    without_reconciler: Command, monkeypatch: pytest.MonkeyPatch, throttled: str
) -> None:
    error = Unavailable("DynamoDB: ThrottlingException")
    monkeypatch.setattr(without_reconciler.world.outbox, throttled, Mock(side_effect=error))
    result = without_reconciler.run("--json", variables={})
    assert (result.exit_code, result.stdout) == (2, "")
    assert "ThrottlingException" in result.stderr


def test_an_unreachable_postgresql_outbox_only_makes_the_report_incomplete(
    without_reconciler: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    deploy(monkeypatch, relay(DATABASE, documents=BUCKET))
    monkeypatch.setattr(without_reconciler.world.outbox, "rows", Mock(side_effect=Unavailable("PostgreSQL: timeout")))
    result = without_reconciler.run(variables={})
    assert result.exit_code == 0
    assert "destination documents is not covered" in result.stderr
    assert "incomplete" in closing_summary(result)


@pytest.mark.parametrize(
    "second, is_skipped",
    [
        (relay("Second", invoices=BUCKET), False),
        (relay("Second", documents=BUCKET), True),
        (relay("Second", invoices=BUCKET) | {RelaySettings.variable("destinations"): "{"}, True),
    ],
    ids=["covered", "same destination", "invalid settings"],
)
def test_the_summary_says_whether_an_outbox_was_skipped(
    without_reconciler: Command, monkeypatch: pytest.MonkeyPatch, second: dict[str, str], *, is_skipped: bool
) -> None:
    deploy(monkeypatch, relay("First", documents=BUCKET), second)
    result = without_reconciler.run(variables={})
    assert (result.exit_code, "incomplete" in closing_summary(result)) == (0, is_skipped)
    assert json.loads(without_reconciler.run("--json", variables={}).stdout)["complete"] is not is_skipped


def test_the_row_of_unchecked_payloads_names_the_option_that_includes_them(command: Command) -> None:
    command.world.put("e")
    assert re.search(r"young +1 .*--grace", command.run("--keep-completed", "7d", "--grace", "999d").stdout)
    assert re.search(r"young +0 ", command.run("--keep-completed", "7d", "--grace", "0").stdout)


@pytest.mark.parametrize("reconcilers", [{}, {"nightly": DEPLOYED}], ids=["no reconciler", "one reconciler"])
@pytest.mark.parametrize("name, bucket", [("documents", BUCKET), ("orders", "elsewhere")])
def test_a_pipeline_selects_its_bucket(command, monkeypatch, reconcilers, name, bucket):
    functions = {"a": VARIABLES | consumer("documents"), "b": VARIABLES | consumer("orders", "elsewhere")}
    deployed = FakeLambda(functions | reconcilers)
    monkeypatch.setattr(aws, "client", lambda service: FakeSts() if service == "sts" else deployed)
    result = command.run("--pipeline", name, "--json", variables={})
    assert result.exit_code == 0, result.output
    assert json.loads(result.stdout)["bucket"] == bucket


def test_a_resumed_run_says_how_to_list_the_earlier_findings(command: Command, tmp_path: Path) -> None:
    command.world.received("order-17", "DEAD_LETTERED")
    for number in range(250):
        command.world.put(f"e{number}")
    arguments = "--checkpoint", str(tmp_path / "progress")
    command.world.faults.fail("get_rows", Unavailable("DynamoDB: no answer"), skip=2)
    assert command.run(*arguments).exit_code == 2
    for is_resumed in (True, False):
        printed = command.run(*arguments).stdout
        assert ("earlier run" in printed, "order-17" not in printed) == (is_resumed, is_resumed)
