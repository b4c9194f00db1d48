"""The CLI's and the runbook's advice gives the right result during a backlog, and leaves a second consumer alone."""

import json
from pathlib import Path

import pytest
from aws_cdk import aws_s3 as s3

from claim_check import InvalidPayload, RetryLater
from claim_check.settings import IngestSettings
from claim_check_cdk import ArchiveOptions, DlqMonitor, FifoOptions, ForeignMessages, S3Ingest
from claim_check_ops.shell.text import iso
from tests.support.runbook import ERASE, commands_in, erasure_commands, row_about, section
from tests.support.simulation.shop import APPLY_DELETE, APPLY_PUT, HANDLER_PACKAGE, TENANT, Broken, csv_file, inline
from tests.support.simulation.subscribers import CONSUMERS, Subscribers

ONLY_HERE = "to this consumer's queue only"
SEND_THE_FILE = "`claim-check send` with this consumer as --pipeline"


@pytest.fixture
def system(account, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    return Subscribers(account, monkeypatch)


def numbers(*limits):
    return [str(number) for number in range(*limits)]


def file_of(rows):
    return "\n".join(["number", *rows, ""]).encode()


def send_to_billing(system, rows, *options):
    """Send a new event with the runbook's command."""
    Path("new.csv").write_bytes(file_of(rows))
    (command,) = [line for line in commands_in(section("Republish an event")) if " send " in line]
    values = {"FILE": "new.csv", "NAME": "billing", "TENANT": TENANT, "TYPE": "FileDropped"}
    result = system.account.cli(" ".join(values.get(word, word) for word in command.split()), *options)
    assert result.exit_code == 0, result.output


def dead_letter_id(system):
    (message,) = system.account.sqs.queue(system.settings("billing").dlq_url).messages
    return message.id


def results(system):
    system.drain()
    return [system.applied(name) for name in CONSUMERS]


@pytest.mark.parametrize("source", ["topic", "topic, with a key", "bucket"])
def test_a_completed_event_is_processed_again_by_one_consumer_only(account, system, source):
    system.deploy(once_per="name", keep_messages=False)
    system.pause("shipping")
    if source == "bucket":
        system.upload(csv_file(3))
    else:
        system.publish("a", payload=csv_file(3), idempotency_key="order-1" if "key" in source else None)

    advice = system.run("inbox rerun --since 1h --before", iso(account.clock.now()), code=1)
    assert (SEND_THE_FILE if source == "bucket" else ONLY_HERE) in advice
    send_to_billing(system, numbers(3))
    assert results(system) == [numbers(3) * 2, numbers(3)]


@pytest.mark.parametrize("source, advice", [("topic", ONLY_HERE), ("bucket", "#start-a-load-over")])
def test_one_consumer_starts_a_load_over_while_the_other_has_yet_to_read_the_file(system, source, advice):
    system.deploy(once_per="name", versioned=False)
    system.pause("shipping")
    system.errors = {"25": Broken("a bug")}
    if source == "bucket":
        system.upload(csv_file(30))
    else:
        system.publish("a", payload=csv_file(30))
    system.errors = {}
    (event,) = system.report("find --tenant", TENANT)["events"]
    system.run("dlq delete --go --id", event["eventId"])

    assert advice in system.run("inbox rerun --id", event["eventId"], code=1)
    undone = system.applied("billing")
    send_to_billing(system, numbers(30))
    assert results(system) == [undone + numbers(30), numbers(30)]


def test_the_rest_of_a_skipped_load_is_applied_once_although_a_row_was_filtered_out(system, store_url):
    system.deploy(store_url, on_poison="block")
    system.ignored_rows = {"0"}
    system.errors = {"25": Broken("a bug")}
    system.publish("file", payload=csv_file(30))
    system.publish("later")

    assert ONLY_HERE in system.run("dlq redrive", code=2)
    assert "check your tables for the last row" in system.run("inbox skip file --note wrong --go")
    system.errors = {}
    last_row = int(system.applied("billing")[-1])
    send_to_billing(system, numbers(last_row + 1, 30), "--group", "group")
    assert results(system) == [[*numbers(1, 25), "later", *numbers(25, 30)], [*numbers(1, 30), "later"]]


@pytest.mark.parametrize("is_lost", [False, True], ids=["queued", "lost"])
def test_an_overwritten_version_is_sent_again_only_if_it_is_still_missing_after_the_backlog(account, system, is_lost):
    system.deploy(once_per="upload")
    system.upload(file_of("0"), "earlier.csv")
    system.pause("billing")
    system.upload(file_of("12"))
    if is_lost:
        account.sqs.queue(system.settings("billing").queue_url).purge()
    system.upload(file_of("34"))
    account.wait(minutes=30)

    advice = system.run("catch-up --go", code=1)
    assert "wait until the queue is empty" in advice
    assert "Wait until the queue is empty" in row_about("OVERWRITTEN")
    system.drain()
    if system.report("catch-up")["overwritten"]:
        assert SEND_THE_FILE in advice
        send_to_billing(system, "12")
    assert [sorted(rows) for rows in results(system)] == [numbers(5)] * 2


def test_a_file_that_was_given_up_can_be_removed_from_the_report_of_a_versioned_bucket(account, system):
    system.deploy(once_per="upload")
    system.errors = {"25": Broken("a bug")}
    system.upload(csv_file(30))
    system.run("dlq delete --go --id", dead_letter_id(system))
    after_the_upload = iso(account.clock.now())
    account.wait(minutes=30)

    assert "exclude the old file with --since" in system.run("catch-up", code=1)
    system.run("catch-up --since", after_the_upload)


def test_fifo_dead_letters_with_several_causes_keep_their_order(system):
    system.deploy(on_poison="dead-letter")
    system.errors = {"a": Broken("a bug"), "b": InvalidPayload("another"), "c": Broken("a bug")}
    system.publish(*"abc")
    system.errors = {}
    system.pause(*CONSUMERS)
    system.publish("queued")

    assert "GroupWaits" in system.run("dlq redrive --reason Broken", code=1)
    step = row_about("**[Redrive]")
    assert "leave out `--reason`" in step
    system.function("billing").enabled = True
    system.run(commands_in(step)[0].replace("--reason CODE", ""))
    assert results(system) == [["queued", *"abc"], [*"abc", "queued"]]


@pytest.mark.parametrize("once_per", ["upload", "content"])
@pytest.mark.parametrize("is_correction", [True, False], ids=["a correction", "new rows"])
def test_an_overwritten_file_is_restored_only_if_the_newer_upload_does_not_correct_it(system, once_per, is_correction):
    system.deploy(once_per=once_per, versioned=False)
    system.pause(*CONSUMERS)
    system.upload(file_of("01"))
    newer_rows = "012" if is_correction else "2"
    system.upload(file_of(newer_rows))
    system.drain()

    message_id = dead_letter_id(system)
    error, _, next_steps = system.run("dlq show", message_id).partition("It cannot be redriven")
    assert "newer upload corrects" in error
    assert "newer upload" in next_steps
    assert "newer upload corrects" in section("MissingPayload")
    if is_correction:
        system.run("dlq delete --go --id", message_id)
    else:
        Path("restored.csv").write_bytes(file_of("01"))
        system.run("dlq replace --go", message_id, "restored.csv")
    assert [sorted(rows) for rows in results(system)] == [numbers(3), list(newer_rows)]


def test_an_outbox_message_whose_payload_is_gone_keeps_its_place_in_its_group(account, system, store_url):
    system.deploy(store_url, on_poison="block", outbox=True, inline="auto")
    end_outage = account.fail("sns", code="AuthorizationError", status=403)
    system.stage("a")
    account.wait(hours=2)
    system.stage("b", inline())
    end_outage()
    for bucket, key in list(account.buckets.objects):
        account.aws.s3.delete_object(Bucket=bucket, Key=key)

    assert "Only then discard" in " ".join(account.cli("outbox retry --all").output.split())
    system.publish("a")
    assert account.cli("outbox discard --all --go").exit_code == 0
    assert results(system) == [["a", "b"]] * 2


def test_erasing_a_file_in_a_versioned_bucket_removes_its_content_and_keeps_other_uploads(account, system):
    system.deploy(once_per="upload")
    system.upload(file_of("1"))
    (event,) = system.report("find --tenant", TENANT)["events"]
    system.upload(file_of("2"))
    (row,) = system.report("inbox show --tenant", TENANT, event["eventId"])["rows"]

    report = json.loads(account.cli("erase --go --reveal --json --tenant", TENANT, "--id", event["eventId"]).stdout)
    bucket, _, key = report["sendersObjects"][0].removeprefix("s3://").partition("/")
    version = {"VersionId": row["payloadVersion"]} if "the versions that hold" in report["notDeleted"][0] else {}
    s3_client = account.aws.s3
    s3_client.delete_object(Bucket=bucket, Key=key, **version)
    assert len(s3_client.list_object_versions(Bucket=bucket)["Versions"]) == 1
    assert s3_client.get_object(Bucket=bucket, Key=key)["Body"].read() == file_of("2")


def test_a_tenant_that_is_erased_after_its_backlog_blocks_no_group_and_leaves_nothing(account, system, store_url):
    system.deploy(store_url, on_poison="block")
    system.pause("billing")
    system.publish("a", "b")
    system.publish("inline", payload=inline())

    if "wait for its messages to be processed" in ERASE:
        system.drain()
    check, fix = (command.replace("acme", TENANT) for command in erasure_commands())
    assert [account.cli(command).exit_code for command in (check, fix)] == [0, 0]
    system.drain()
    assert account.cli("status").exit_code == 0
    assert not any(json.loads(account.cli(fix, "--json").stdout)["deleted"].values())


@pytest.mark.parametrize("store_url", ["postgres"], indirect=True)
def test_a_fifo_group_keeps_its_order_through_a_long_database_outage(account, system, store_url):
    system.deploy(store_url, on_poison="dead-letter")
    system.execute("ALTER SCHEMA claim_check RENAME TO unreachable")
    system.publish("a")

    if "--no-enabled" in section("The database is unavailable"):
        system.pause(*CONSUMERS)
    account.wait(hours=24)
    system.publish("b")
    system.execute("ALTER SCHEMA unreachable RENAME TO claim_check")
    assert results(system) == [["a", "b"]] * 2


def test_events_that_sns_wrapped_are_recovered_from_the_dlq_and_the_backlog(account, system):
    def publish_wrapped(message_id):
        system.pause("billing")
        system.publish(message_id)
        (message,) = account.sqs.queue(system.settings("billing").queue_url).messages
        topic = "arn:aws:sns:us-east-1:000000000000:Topic"
        wrapper = {"Type": "Notification", "MessageId": message.id, "TopicArn": topic, "Message": message.body}
        message.body = json.dumps(wrapper)
        message.attributes = {}

    system.deploy(on_poison="dead-letter")
    publish_wrapped("a")
    system.drain()
    publish_wrapped("queued")

    assert "foreign=ForeignMessages()" in system.run("dlq list")
    assert "foreign=ForeignMessages()" in row_about("InvalidEnvelope")
    system.deploy(on_poison="dead-letter", foreign=ForeignMessages())
    system.run("dlq redrive --go")
    assert results(system) == [["queued", "a"], ["a", "queued"]]


def test_a_waiting_message_is_healthy_until_sqs_dead_letters_it_and_can_then_be_redriven(account, system):
    system.deploy(once_per="upload")
    system.errors = {"export-1": RetryLater("the export is running", seconds=60, waiting=True)}
    system.publish("export-1")
    account.wait(minutes=20)

    status = system.run("status")
    assert "1 message is waiting at the handler's request" in status
    assert "failed" not in status
    assert "export-1" in system.run(commands_in(row_about("Waiting"))[0])
    account.wait(hours=2)
    system.errors = {}
    system.run("dlq redrive --reason Waiting --go")
    assert results(system) == [["export-1"]] * 2


def blocking_ingest(stack):
    S3Ingest(
        stack,
        "mirror",
        bucket=s3.Bucket(stack, "Objects"),
        through="eventbridge",
        fifo=FifoOptions(on_poison="block"),
        apply_put=APPLY_PUT,
        apply_delete=APPLY_DELETE,
        handler_package=HANDLER_PACKAGE,
    )


def test_the_operator_of_a_blocked_ingest_is_not_sent_to_an_inbox(account):
    account.deploy(blocking_ingest)
    result = account.cli("dlq list --ingest mirror")
    assert result.exit_code == 2
    assert "deploy a handler" in " ".join(result.output.split())
    assert "inbox" not in result.output


def archived_ingest(stack):
    handlers = {"apply_put": APPLY_PUT, "apply_delete": APPLY_DELETE, "handler_package": HANDLER_PACKAGE}
    ingest = S3Ingest(stack, "mirror", bucket=s3.Bucket(stack, "Objects"), **handlers)
    DlqMonitor(stack, "Monitor", queue=ingest.queue, consumer_name="mirror", archive=ArchiveOptions())


def test_the_operator_of_an_ingest_can_redrive_its_archived_notifications(account):
    account.deploy(archived_ingest)
    ingester = account.function("ingester")
    ingester.enabled = False
    settings = IngestSettings.from_environment(ingester.variables)
    queue, dlq = map(account.sqs.queue, (settings.queue_url, settings.dlq_url))
    detail = {"bucket": {"name": settings.bucket}, "object": {"key": "a.csv", "sequencer": "01"}}
    queue.send({"MessageBody": json.dumps({"source": "aws.s3", "detail-type": "Object Deleted", "detail": detail})})
    queue._move(queue.messages[-1], dlq)
    account.wait(days=13)
    assert dlq.messages == []
    assert "No messages" in account.cli("dlq list --ingest mirror --no-archive").output
    (note,) = (one for one in json.loads(account.cli("status --json").stdout)["findings"] if one["severity"] == "note")
    assert json.loads(account.cli(f"{note['command'].removeprefix('claim-check ')} --json").stdout)["seen"] == 1
    assert "sent 1 message" in account.cli("dlq redrive --ingest mirror --go").output
    assert "No messages" in account.cli("dlq list --ingest mirror").output
