"""Commands, options and JSON keys of version 0.1 work, or fail with the name of their replacement."""

import json
import os
import socket
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest
import typer.cli
from typer.testing import CliRunner

from claim_check.testing.clock import START
from claim_check_ops import reconcile
from claim_check_ops.cli import app
from claim_check_ops.discovery import deployments
from claim_check_ops.discovery.inventory import Inventory
from claim_check_ops.dlq.queue import DeadLetterQueue
from claim_check_ops.local import EmbeddedAws, wait_until
from tests.support import dlq_command, status_world
from tests.support.dlq_world import DlqWorld
from tests.support.status_world import row
from tests.support.stored_data import Pipeline, event

SAMPLES = Path(__file__).parent / "0.1" / "stored"
SETTING = "CLAIM_CHECK_COMPATIBILITY"
FORMER = {SETTING: "0.1"}


def run(line, *, code=0, env=None, typed=None):
    result = CliRunner().invoke(app, line.split(), env=env, input=typed)
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    assert result.exit_code == code, result.output
    return result


def printed(line, **options):
    return json.loads(run(f"{line} --json", **options).stdout)


def set_variables(monkeypatch, variables):
    for name in [name for name in os.environ if name.startswith("CLAIM_CHECK_")]:
        monkeypatch.delenv(name)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)


# --- What today's users see -----------------------------------------------------------------------------------------


def test_help_and_reference_omit_deprecated_commands_and_options():
    root = typer.main.get_command(app)
    texts = [typer.cli.get_docs_for_click(obj=root, ctx=typer.Context(root), name="claim-check")]
    commands = ("dlq", "dlq show", "dlq redrive", "local", "reconcile", "ingest reconcile", "inbox list", "outbox list")
    texts += [run(f"{command} --help").stdout for command in commands]
    for former in ("Deprecated", "--reveal-key ", "--journal", "--delete", "--looks", "--anew", "PARK", "drill"):
        assert not [text for text in texts if former in text], former
    assert "--max-rows" not in run("status --help").stdout


@pytest.mark.parametrize(
    "line, replacement",
    [("reconcile --delete", "lifecycle rule"), ("dlq redrive --go --journal redrive.log", "same command again")],
)
def test_a_removed_option_fails_immediately_and_names_its_replacement(line, replacement, monkeypatch):
    monkeypatch.setattr(reconcile, "reconciler_settings", pytest.fail)
    monkeypatch.setattr("claim_check_ops.shell.aws.client", pytest.fail)
    assert replacement in run(line, code=2).stderr


@pytest.mark.slow
def test_the_0_1_entry_points_start_the_cli():
    for start in (["-m", "claim_check_ops.cli"], ["-c", "from claim_check_ops.cli import main; main()"]):
        output = subprocess.check_output([sys.executable, *start, "--version"], text=True)
        assert output.startswith("claim-check-sqs ")


# --- Dead-lettered messages -----------------------------------------------------------------------------------------


@pytest.fixture
def world(monkeypatch):
    world = DlqWorld()
    set_variables(monkeypatch, status_world.VARIABLES)
    monkeypatch.setattr(DeadLetterQueue, "of", lambda *_, **__: world.dlq())
    return world


def test_dlq_check_reports_each_payload_and_changes_nothing(world):
    kept, lost = world.dead(2)
    world.lose_payload(lost)
    result = run("dlq check --json", code=1)
    assert "`dlq redrive` without --go" in result.stderr
    document = json.loads(result.stdout)
    assert document["counts"] == {"readable": 1, "missing": 1}
    sizes = {message["messageId"]: message["bytes"] for message in document["messages"]}
    assert sizes == {kept.envelope.message_id: kept.envelope.payload.content_length, lost.envelope.message_id: None}
    assert "readable" in run(f"dlq check --id {kept.envelope.message_id}").stdout
    assert printed("dlq check --tenant nobody") == {"counts": {}, "messages": []}
    assert len(world.dead_ids()) == 2
    assert world.all_visible()


def test_the_reveal_key_option_shows_the_s3_key_without_the_message_body(world):
    stored = world.send()
    inline = world.send(world.envelope(b"confidential", inline=True))
    world.die(stored, inline)
    claim = stored.envelope.payload
    (hidden,) = printed(f"dlq show {stored.envelope.message_id}")["messages"]
    assert (hidden["envelope"]["payload"]["key"], hidden["envelope"]["payload"]["sha256"]) == (None, None)
    (shown,) = printed(f"dlq show {stored.envelope.message_id} --reveal-key")["messages"]
    assert (shown["envelope"]["payload"]["key"], shown["envelope"]["payload"]["sha256"]) == (claim.key, claim.sha256)
    assert shown["body"] is None
    result = run(f"dlq show {stored.envelope.message_id} --reveal-key")
    assert claim.key in result.stdout
    assert "Use --reveal" in result.stderr
    assert printed(f"dlq show {inline.envelope.message_id} --reveal-key")["messages"][0]["body"] is None
    assert "is not among" in run("dlq show other --reveal-key", code=1).stderr


def test_dlq_show_keeps_its_0_1_json_keys(world):
    (sent,) = world.dead()
    result = run(f"dlq show {sent.envelope.message_id} --json")
    assert result.stderr == ""
    (message,) = json.loads(result.stdout)["messages"]
    assert message["lifeLeftDays"] == message["retentionLeftDays"] > 0
    assert message["attributes"]["parked"] == message["attributes"]["deadLettered"]
    assert message["envelope"].keys() >= {"correlationId", "occurredAt", "publishedAt", "domainRef"}
    assert message["inbox"]["state"] == "DEAD_LETTERED"
    assert printed(f"dlq show {sent.envelope.message_id}", env=FORMER)["messages"][0]["inbox"]["state"] == "PARKED"


def test_compatibility_mode_groups_dlq_list_by_tenant_and_type(world):
    for tenant in ("a", "b", "b"):
        world.put_dead("no envelope", tenantId=tenant, eventType="Order")
    (group,) = printed("dlq list")["groups"]
    assert (group["tenantId"], group["eventType"], group["source"]) == (None, "Order", "queue")
    document = printed("dlq list", env=FORMER)
    assert [(group["tenantId"], group["messages"]) for group in document["groups"]] == [("b", 2), ("a", 1)]
    assert document["groups"][0].keys() >= {"oldestSeconds", "lifeLeftDays", "movedBySqs", "payloadBytes"}
    assert document["hiddenUntilTheirTimeIsUp"] == []


def one_of_two_is_completed(world):
    completed, _ = world.dead(2)
    world.send(completed.envelope)
    world.settle()
    world.work_with()


REDRIVE = f"dlq redrive --go {' '.join(dlq_command.FAST)}"


@pytest.mark.parametrize("option, env", [("", None), ("--delete-completed", None), ("--delete-completed", FORMER)])
def test_redrive_deletes_completed_messages_and_keeps_its_0_1_json_keys(world, option, env):
    one_of_two_is_completed(world)
    assert sorted(step["does"] for step in printed(f"dlq redrive {option}", env=env)["plan"]) == ["done", "send"]
    report = printed(f"{REDRIVE} {option}", env=env)
    assert (len(report["completed"]), world.dead_ids()) == (1, [])
    former = {"journal": None, "sentBefore": [], "sentButStillThere": [], "notMeant": 0, "neverSeen": 0}
    assert {key: report[key] for key in former} == former


# --- Inbox and status -----------------------------------------------------------------------------------------------


@pytest.fixture
def consumer(monkeypatch):
    command = status_world.Command(monkeypatch)
    command.rows(
        row("IN_PROGRESS", "a", lease_until=START - 7200),
        row("FAILED", "b", last_code="HandlerFailed"),
        row("DEAD_LETTERING", "c"),
        row("DEAD_LETTERED", "d", last_code="Rejected"),
        row("DEAD_LETTERED", "e", last_code="Rejected"),
    )
    return command


@pytest.mark.usefixtures("consumer")
@pytest.mark.parametrize("separator", [" ", "="])
@pytest.mark.parametrize("former, today, count", [("PARKING", "DEAD_LETTERING", 1), ("PARKED", "DEAD_LETTERED", 2)])
def test_the_inbox_list_command_still_supports_the_old_state_names(separator, former, today, count):
    result = run(f"inbox list --state{separator}{former} --json")
    assert result.stderr == f"--state {former} is deprecated. Use --state {today}.\n"
    rows = json.loads(result.stdout)["rows"]
    assert [shown["state"] for shown in rows] == [today] * count
    assert rows[0]["forgottenAt"] == rows[0]["expiresAt"]
    assert [shown["state"] for shown in printed(f"inbox list --state {today}", env=FORMER)["rows"]] == [former] * count


@pytest.mark.usefixtures("consumer")
def test_old_state_names_are_translated_only_for_the_state_option():
    assert run("inbox list --code PARKED --json").stderr == ""


@pytest.mark.usefixtures("consumer")
def test_an_unknown_compatibility_value_is_rejected():
    assert f"{SETTING} = '0.2': must be 0.1" in run("inbox list", code=2, env={SETTING: "0.2"}).stderr


def test_the_status_command_still_reports_the_consumer_fields_of_release_0_1(consumer):
    consumer.services.sqs.queues[status_world.DLQ] = status_world.VISIBLE
    (shown,) = printed("status", code=1)["consumers"]
    assert (shown["consumer"], shown["problems"]) == ("documents", ["dead letters", "stuck work"])
    assert shown["dlq"] == {"visible": 1, "inFlight": 0, "delayed": 0, "oldestSeconds": None}
    assert shown["inbox"] == {
        "inProgress": 1,
        "overdue": 1,
        "stuck": 1,
        "blocked": 0,
        "failed": {"HandlerFailed": 1},
        "parking": 1,
        "parked": {"Rejected": 2},
        "oldestSeconds": 120,
        "complete": True,
    }
    inbox = printed("status --max-rows 1", code=1)["consumers"][0]["inbox"]
    assert (inbox["parked"], inbox["complete"]) == ({"Rejected": 1}, False)


@pytest.mark.parametrize("state, problems", [("Enabled", []), ("Disabled", ["not polling"])])
def test_status_says_whether_lambda_polls(consumer, monkeypatch, state, problems):
    consumer.rows()
    consumer.services.functions.functions = {"function": status_world.VARIABLES}
    consumer.services.functions.mappings = [state]
    set_variables(monkeypatch, {})
    (shown,) = printed("status --function function", code=len(problems))["consumers"]
    assert (shown["polling"], shown["problems"]) == ([state], problems)


def test_status_reports_null_for_a_queue_that_cannot_be_read(consumer):
    consumer.rows()
    consumer.services.sqs.missing = status_world.QUEUE
    (shown,) = printed("status", code=2)["consumers"]
    assert (shown["queue"], shown["dlq"]["visible"]) == (None, 0)


# --- Outbox and reconciliations, with what version 0.1 has stored ---------------------------------------------------


def with_sample(name):
    def mark(test):
        return pytest.mark.integration(
            pytest.mark.slow(pytest.mark.parametrize("pipeline", [name], indirect=True)(test))
        )

    return mark


@pytest.fixture
def pipeline(request, embedded_aws, monkeypatch):
    sample = json.loads((SAMPLES / f"{request.param}.json").read_text(encoding="utf-8"))
    with Pipeline(embedded_aws, sample["name"], fifo=sample["fifo"]) as restored:
        set_variables(monkeypatch, embedded_aws.environment() | restored.variables(handler="orders:handle"))
        restored.restore(sample)
        yield restored


@with_sample("fifo_outbox")
@pytest.mark.usefixtures("pipeline")
def test_compatibility_mode_discards_all_outbox_rows_without_asking():
    assert [shown["state"] for shown in printed("outbox list --state PARKED")["rows"]] == ["FAILED"]
    assert "add --yes" in run("outbox discard --all", code=1, typed="").stderr
    (failed,) = printed("outbox list", env=FORMER)["rows"]
    assert failed["state"] == "PARKED"
    assert printed("outbox discard --all", env=FORMER) == {"rows": {failed["key"]: "discarded"}}
    assert printed(f"outbox retry {failed['key']}", code=1, env=FORMER) == {"rows": {failed["key"]: "not parked"}}


@with_sample("ledger")
@pytest.mark.usefixtures("pipeline")
def test_ingest_show_keeps_its_0_1_json_keys():
    shown = json.loads(run("ingest show kept").stdout)
    assert shown["applied_at"] == shown["appliedAt"].replace("Z", "+00:00")
    assert json.loads(run("ingest show removed", env=FORMER).stdout)["ttl"].endswith("+00:00")


@with_sample("ledger_checkpoint")
@pytest.mark.usefixtures("pipeline")
@pytest.mark.parametrize("option, resumed, listed", [("", True, 1), ("--anew", False, 2)])
def test_the_deprecated_anew_option_restarts_a_reconciliation(option, resumed, listed):
    report = printed(f"ingest reconcile --queue {option}")
    assert (report["resumed"], report["complete"], report["skipped"]) == (resumed, True, False)
    assert report["listed"] == listed


@with_sample("reconciler_checkpoint")
def test_reconcile_keeps_its_0_1_json_keys_and_accepts_deprecated_options(pipeline, tmp_path):
    line = f"reconcile --checkpoint {tmp_path / 'checkpoint'}"
    result = run(f"{line} --rate 2.5 --looks 0 --json")
    assert "--rate is deprecated" in result.stderr
    assert "--looks is deprecated" in result.stderr
    report = json.loads(result.stdout)
    assert report["classes"] == {"completed": 1, "unknown": 1, "open": 0, "unpublished": 0, "foreign": 0, "young": 0}
    assert report["bytes"]["unknown"] == report["unknown_bytes"] > 0
    assert (report["status"], report["unknown_percent"], report["unknown_growth"]) == ("finished", 50, 0)
    pipeline.publish(event("x"), event("y"), inline="never")
    assert printed(line)["unknown_growth"] == 25


# --- On this machine ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "line, passed",
    [
        ("run --enforce-iam --sabotage pdf --json", "run --all --enforce-iam --sabotage=pdf --json"),
        ("drill --claims 3", "drill --claims=3 --rate=20.0 --max-mib-per-second=32.0"),
    ],
)
def test_old_run_and_drill_subcommands_start_the_demo_only_in_a_source_checkout(tmp_path, line, passed):
    (tmp_path / "demo").mkdir()
    (tmp_path / "demo" / "__init__.py").touch()
    program = "import pathlib, sys; pathlib.Path('arguments').write_text(' '.join(sys.argv[1:])); sys.exit(7)"
    (tmp_path / "demo" / "__main__.py").write_text(program, encoding="utf-8")
    assert "claim-check local up" in run(f"local {line} --project {tmp_path}", code=2).stderr
    assert not (tmp_path / "arguments").exists()
    (tmp_path / "ops" / "claim_check_ops").mkdir(parents=True)
    assert "python -m demo" in run(f"local {line} --project {tmp_path}", code=7).stderr
    assert (tmp_path / "arguments").read_text(encoding="utf-8") == passed


@pytest.mark.integration
@pytest.mark.slow
def test_the_emulator_takes_a_port_and_can_be_reset():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    with EmbeddedAws(port=port) as aws:
        assert aws.endpoint_url == f"http://127.0.0.1:{port}"
        aws.s3.create_bucket(Bucket="documents")
        aws.reset()
        assert aws.s3.list_buckets()["Buckets"] == []


def test_deprecated_emulator_options_are_accepted_with_a_warning(monkeypatch, capsys):
    for name in ("start_timeout", "stop_timeout"):
        with pytest.warns(DeprecationWarning, match=name) as warned:
            EmbeddedAws(**{name: 5})
        assert warned[0].filename == __file__
    with pytest.raises(TypeError, match="timeout"):
        EmbeddedAws(timeout=5)
    monkeypatch.setenv("CLAIM_CHECK_LOCAL_PYTHON", sys.executable)
    EmbeddedAws()
    assert "python=" in capsys.readouterr().err


def test_wait_until_returns_the_first_true_value_or_times_out():
    assert wait_until(iter([None, 0, 3]).__next__, what="a number", interval=0) == 3
    with pytest.raises(TimeoutError, match="nothing"):
        wait_until(lambda: None, what="nothing", timeout=0)


# --- Deployments and redrives of version 0.1 ------------------------------------------------------------------------


def test_in_compatibility_mode_redrive_keeps_completed_messages(world):
    one_of_two_is_completed(world)
    report = printed(REDRIVE, env=FORMER)
    assert (report["succeeded"], len(report["moved"]), report["completed"]) == (True, 1, [])
    assert [stayed["why"] for stayed in report["stayed"]] == ["AlreadyCompleted"]
    assert len(world.dead_ids()) == 1
    assert len(printed(REDRIVE)["completed"]) == 1


@pytest.fixture
def functions(consumer):
    """The functions of the example application, as version 0.1 has deployed them."""
    functions = json.loads((SAMPLES.parent / "function_variables.json").read_text(encoding="utf-8"))
    consumer.services.functions.functions = functions
    return functions


def test_the_cli_finds_every_function_that_0_1_deployed(functions):
    for variables in functions.values():  # what today's settings refuse
        variables["CLAIM_CHECK_TRACING"] = "true"
        variables["CLAIM_CHECK_RECONCILER_DELETE"] = "true"
    found = [kind.from_environment(members[0].variables) for kind, members in deployments.deployed(Inventory(), {})]
    assert Counter(type(settings).__name__ for settings in found) == {
        "ConsumerSettings": 3,
        "IngestSettings": 2,
        "RelaySettings": 1,
        "DeadLetterSettings": 1,
        "ReconciliationSettings": 2,
        "ReconcilerSettings": 2,
    }
    assert list(deployments.relay_settings(Inventory(), {}, outbox="orders").destinations) == ["invoices"]
    assert deployments.ingest_settings(Inventory(), {}, ingest="inventory", rate=7).rate == 7


@with_sample("fifo_outbox")
def test_the_cli_finds_an_outbox_from_0_1_environment_variables(pipeline, monkeypatch):
    destination = {
        "name": "orders",
        "BUCKET": pipeline.name,
        "QUEUE_URL": pipeline.queue_url,
        "BEFORE_SEND_SECONDS": "60",
    }
    monkeypatch.delenv("CLAIM_CHECK_OUTBOX_NAME")
    monkeypatch.delenv("CLAIM_CHECK_OUTBOX_DESTINATIONS")
    monkeypatch.setenv("CLAIM_CHECK_OUTBOX", "outbox")
    monkeypatch.setenv("CLAIM_CHECK_OUTBOX_DESTINATION_1", json.dumps(destination))
    result = run("outbox retry --all --json")
    assert "Use CLAIM_CHECK_OUTBOX_NAME" in result.stderr
    assert list(json.loads(result.stdout)["rows"].values()) == ["retried"]
