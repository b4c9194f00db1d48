"""The output and exit codes of the ``claim-check dlq`` commands, on fakes."""

import re
import shlex
import signal
from pathlib import Path
from unittest.mock import Mock

import pytest
from botocore.exceptions import ClientError

from claim_check.dead_letters.archive import decode_archived
from claim_check.dead_letters.bucket import S3DeadLetterArchive
from claim_check.errors import AccessDenied, ErrorCode, ReceiveRefused, Unavailable
from claim_check.settings import ConsumerSettings
from claim_check_ops.operations.dlq.announcement import Running, stop_all
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.dlq.role import ConsumerRole
from claim_check_ops.shell.text import iso, operator
from tests.support.dlq_command import FAST, Command
from tests.support.dlq_world import DlqWorld, broken
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.harness import documents

DENIED = ClientError({"Error": {"Code": "AccessDenied"}}, "any")


@pytest.fixture
def command(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Command:
    return Command(DlqWorld(), tmp_path, monkeypatch)


def test_list_prints_a_table_or_json_with_a_working_redrive_command(command: Command) -> None:
    command.world.dead(3)
    table = command.run("list", "--messages")
    assert "HandlerFailed" in table
    assert "Read 3 messages." in table
    document = command.run("list", "--json")
    assert (document["seen"], document["about"], document["complete"]) == (3, {"queue": 3}, True)
    assert document["groups"][0]["next"] in " ".join(table.split())
    url = ("--dlq-url", command.world.dlq_url)
    following = shlex.split(command.run("list", "--json", *url)["groups"][0]["next"])
    assert following[:3] == ["claim-check", "dlq", "redrive"]
    assert "3 messages" in command.run(*following[2:])


def test_list_with_a_limit_says_how_many_messages_were_not_read(command: Command) -> None:
    command.world.dead(5)
    assert "About 3 more" in command.run("list", "--limit", "2")
    assert command.run("list", "--limit", "2", "--all", "--json")["seen"] == 5


@pytest.mark.parametrize(
    "fifo, limit, expected", [(True, 100, (10, 15, True)), (False, 100, (25, 0, True)), (False, 20, (20, 5, False))]
)
def test_list_counts_the_unseen_messages_in_json(fifo, limit, expected, tmp_path, monkeypatch) -> None:
    command = Command(DlqWorld(fifo=fifo), tmp_path, monkeypatch)
    command.world.dead(25)
    document = command.run("list", "--limit", str(limit), "--json")
    assert (document["seen"], document["unseen"], document["complete"]) == expected


def test_dlq_list_exits_with_1_when_it_cannot_make_a_listed_message_visible_again(
    command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    command.world.dead()
    monkeypatch.setattr(command.world.queue, "change_visibility", lambda _, changes: list(changes))
    monkeypatch.setattr(command.world, "all_visible", lambda: True)
    assert "1 message stays hidden" in command.run("list", code=1)


@pytest.mark.parametrize("error", [Unavailable("no"), ReceiveRefused("no")], ids=["no answer", "refused"])
def test_list_exits_with_1_if_the_queue_cannot_be_read(command: Command, error: Exception) -> None:
    command.world.dead()
    command.world.faults.fail("receive_batch", error, times=99)
    assert type(error).__name__ in command.run("list", code=1)


@pytest.fixture
def _without_nohup():
    """Under ``nohup``, SIGHUP is ignored, and the command leaves it so."""
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGHUP, before)


@pytest.mark.usefixtures("_without_nohup")
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_list_exits_with_130_if_interrupted(
    command: Command, monkeypatch: pytest.MonkeyPatch, number: signal.Signals
) -> None:
    command.world.dead(20)
    monkeypatch.setattr(FakeInboxReader, "rows", lambda *_: signal.raise_signal(number))
    assert "Interrupted" in command.run("list", code=130)


def test_show_finds_a_message_by_its_sqs_id_or_event_id(command: Command) -> None:
    (sent,) = command.world.dead()
    assert sent.envelope.message_id in command.run("show", sent.sqs_message_id)
    (shown,) = command.run("show", sent.envelope.message_id, "--json")["messages"]
    assert shown["envelope"]["payload"]["keyHash"]
    command.run("show", "nobody", code=1)


def test_delete_backs_up_the_messages_to_a_private_file(command: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(command.folder)
    command.world.dead(12)
    spoiled = command.world.put_dead("{")
    command.run("delete", "--go", code=2)
    for option in ("--error", "--reason", "--tenant", "--type", "--id"):
        assert "must not be empty" in command.run("delete", option, "", "--go", code=2)
    assert "add --go" in command.run("delete", "--reason", "HandlerFailed")
    assert "No message matches your filters (13 messages searched)" in command.run(
        "delete", "--reason", "handlerfailed", "--go", code=2
    )
    assert len(command.world.dead_ids()) == 13
    assert list(command.folder.iterdir()) == []
    bodies = [one.message.body for one in command.world.queue.messages(command.world.dlq_url)][:12]
    with monkeypatch.context() as patched:
        patched.setattr(Path, "touch", Mock(side_effect=PermissionError("read-only")))
        assert "read-only" in command.run("delete", "--reason", "HandlerFailed", "--go", code=1)
        assert len(command.world.dead_ids()) == 13
    report = command.run("delete", "--reason", "HandlerFailed", "--go", "--json")
    copies = command.folder / report["copies"]
    assert [decode_archived(line).delivery.body for line in copies.read_bytes().splitlines()] == bodies
    assert copies.stat().st_mode & 0o077 == 0
    assert command.world.dead_ids() == [spoiled]


def test_redrive_is_a_dry_run_by_default_and_sends_nothing(command: Command) -> None:
    command.world.dead(2)
    printed = command.run("redrive")
    assert "Nothing was sent. 2 messages" in printed
    assert "add --go" in printed
    assert command.run("redrive", "--dry-run", "--json")["dryRun"] is True
    assert command.world.queued() == []


@pytest.mark.parametrize("go", [(), ("--go", *FAST)], ids=["dry run", "go"])
def test_redrive_exits_with_2_and_lists_existing_values_if_no_filter_matches(
    command: Command, go: tuple[str, ...]
) -> None:
    command.world.dead(2)
    command.world.put_dead("{")
    printed = command.run("redrive", "--reason", "handlerfailed", *go, code=2)
    assert "(reason, tenant, type): HandlerFailed, t-1, DocumentUploaded; InvalidEnvelope, -, -" in printed
    assert "(3 messages searched)" in command.run("redrive", "--older-than", "9d", *go, code=2)


def test_a_dry_run_exits_with_1_if_a_message_cannot_be_redriven(command: Command) -> None:
    command.world.lose_payload(command.world.dead()[0])
    assert "MissingPayload" in command.run("redrive", code=1)


def test_redrive_with_the_go_flag_sends_the_messages_and_reports_their_outcomes(command: Command) -> None:
    sent = command.world.dead(12)
    command.world.work_with(documents)
    printed = command.run("redrive", "--go", *FAST)
    assert "sent 12 messages" in printed
    assert "12 completed" in printed
    assert [command.world.effects(one) for one in sent] == [1] * 12
    assert command.run("redrive", "--go", "--json", *FAST)["moved"] == []


def test_a_stopped_redrive_exits_with_1_and_can_be_run_again(command: Command) -> None:
    command.world.dead(3)
    command.world.work_with(broken, max_attempts=1)
    assert "failed: HandlerFailed" in command.run("redrive", "--go", *FAST, code=1)
    command.world.work_with(documents)
    printed = command.run("redrive", "--go", "--tenant", "t-1", *FAST)
    assert "3 completed" in printed


def test_an_interrupted_redrive_exits_with_130_and_prints_its_report(command: Command) -> None:
    command.world.dead(30)
    command.world.faults.fail("send_batch", KeyboardInterrupt(), skip=1)
    assert "sent 10 messages" in command.run("redrive", "--go", "--no-canary", *FAST, code=130)


def test_redrive_reports_why_a_message_was_not_sent(command: Command) -> None:
    lost, _ = command.world.dead(2)
    command.world.lose_payload(lost)
    command.world.work_with(documents)
    printed = command.run("redrive", "--go", *FAST, code=1)
    assert ErrorCode.MISSING_PAYLOAD in printed
    assert "sent 1 message " in printed


@pytest.mark.parametrize(
    "arguments, words",
    [
        (("redrive", "--to", "nowhere"), "there is no such queue"),
        (("redrive", "--to", "documents-dlq"), "is the dead-letter queue itself"),
        (("redrive", "--older-than", "soon"), "--older-than"),
        (("redrive", "--max-bytes-per-second", "lots"), "--max-bytes-per-second"),
        (("list", "--consumer", "another"), "functions of this account cannot be listed"),
    ],
)
def test_invalid_arguments_exit_with_2(
    command: Command, monkeypatch: pytest.MonkeyPatch, arguments: tuple[str, ...], words: str
) -> None:
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:9")
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-east-1")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    assert words in command.run(*arguments, code=2)


def test_a_consumer_without_a_dlq_is_rejected_with_a_hint_about_dlq_url() -> None:
    settings = ConsumerSettings(
        consumer="c", bucket="b", queue_url="q", inbox_table="t", inbox_ttl_seconds=1, handler="h:h"
    )
    with pytest.raises(ValueError, match="--dlq-url"):
        DeadLetterQueue.of(settings)


def test_the_no_archive_flag_overrides_the_archive_bucket_option(command: Command) -> None:
    command.run("list", "--no-archive", "--archive-bucket", "b")
    command.run("list", "--archive-bucket", "b")
    assert command.archive_buckets == [None, "b"]


def test_list_counts_a_message_once_if_it_is_in_both_queue_and_archive(command: Command) -> None:
    command.world.dead(2)
    command.world.archive_all()
    document = command.run("list", "--json")
    assert document["about"] == {"archive": 2, "queue": 2}
    assert document["seen"] == 2, "both are in both places"


def test_an_unreadable_archived_message_is_listed_and_does_not_block_others(command: Command) -> None:
    sent = command.world.dead(3)
    objects = command.world.archive_all().objects
    command.world.queue._queue(command.world.dlq_url).messages.clear()
    spoiled = min(objects)
    objects[spoiled] = b"secret"
    rows = command.run("list", "--json")["messages"]
    name = spoiled.rpartition("/")[2]
    assert [one["reason"] for one in rows] == ["Unreadable", *[ErrorCode.HANDLER_FAILED] * 2]
    assert rows[0]["sqsMessageId"] == name
    assert rows[0]["ageSeconds"] == rows[1]["ageSeconds"]
    assert "content is no JSON" in command.run("show", name, "--json")["messages"][0]["refusal"]["text"]
    assert "dlq delete" not in command.run("show", name)
    assert "content is no JSON" in command.run("redrive", "--json", code=1)["plan"][0]["text"]
    command.world.work_with(documents)
    report = command.run("redrive", "--go", "--json", *FAST, code=1)
    assert [(one["sqsMessageId"], one["why"]) for one in report["stayed"]] == [(name, "Unreadable")]
    assert sum(command.world.effects(one) for one in sent) == 2
    assert objects == {spoiled: b"secret"}


def test_another_operator_sees_and_stops_a_redrive(command: Command) -> None:
    world, seen = command.world, list[Running]()
    world.dead(30)
    world.described.tags = {"team": "shop", "claim-check:redrive:killed": "ann@host sent=3 at=1"}
    assert command.run("stop") == "No redrive is running.\n"
    world.busy.meanwhile = lambda: seen.extend(stop_all(world.dlq()))
    report = command.run("redrive", "--go", "--no-canary", "--rate", "1", "--json", code=1)
    assert {(one.run, one.operator) for one in seen} == {(report["run"], operator())}
    assert report["stopped"] == f"requested by {operator()}"
    assert len(world.dead_ids()) == 30 - len(report["moved"]) > 25
    assert world.described.tags == {"team": "shop"}


@pytest.mark.parametrize("by_id", [False, True])
def test_a_redrive_is_stopped_during_a_long_read_of_a_fifo_archive(tmp_path, monkeypatch, by_id):
    world = DlqWorld(fifo=True)
    for number in range(20):
        world.moved_by_sqs(sent := world.send(group=f"g-{number}"))
    stored = world.archive_all()
    world.archive = DeadLetterQueue.of(world.dlq().settings, archive_bucket="archive", clients=Mock()).archive
    read = []

    def read_slowly(_archive, listed):
        for message in stored._read_all(listed):
            world.clock.sleep(60)
            read.append(message)
            if len(read) == 10:
                assert stop_all(world.dlq())
            yield message

    monkeypatch.setattr(S3DeadLetterArchive, "_listed", lambda *_: ([key] for key in sorted(stored.objects)))
    monkeypatch.setattr(S3DeadLetterArchive, "_read_all", read_slowly)
    options = ["--id", sent.envelope.message_id] if by_id else []
    report = Command(world, tmp_path, monkeypatch).run("redrive", "--go", "--json", *options, code=1)
    assert (report["stopped"], report["moved"], len(read)) == (f"requested by {operator()}", [], 10)


def test_a_redrive_is_stopped_while_it_searches_a_standard_queue_for_an_id(command, monkeypatch):
    world = command.world
    for _ in range(3):
        world.moved_by_sqs(sent := world.send())
    decode = DeadLetterQueue._decode

    def decode_slowly(*arguments):
        world.clock.sleep(10)
        stop_all(world.dlq())
        return decode(*arguments)

    monkeypatch.setattr("claim_check_ops.operations.dlq.queue.WINDOW", 1)
    monkeypatch.setattr(DeadLetterQueue, "_decode", decode_slowly)
    report = command.run("redrive", "--go", "--json", "--id", sent.envelope.message_id, code=1)
    assert (report["stopped"], report["moved"], world.described.tags) == (f"requested by {operator()}", [], {})


def test_an_infinite_rate_means_no_limit(command: Command) -> None:
    command.world.dead(12)
    command.world.work_with()
    assert "At 1 byte/s," in command.run("redrive", "--rate", "inf", "--max-bytes-per-second", "1B")
    assert command.run("redrive", "--rate", "inf", "--json")["rate"] is None
    assert command.run("redrive", "--rate", "inf", "--go", "--json")["outcomes"] == {"completed": 12}


def test_a_redrive_that_may_not_tag_its_queue_warns_once(command: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    command.world.dead(3)
    command.world.work_with()
    monkeypatch.setattr(command.world.described, "tag_queue", Mock(side_effect=DENIED))
    assert command.run("redrive", "--go", "--rate", "0.01").count("sqs:TagQueue") == 1
    assert command.world.dead_ids() == []


@pytest.mark.parametrize(
    "simulated, operator_may, sent, text",
    [
        ({"EvalDecision": "implicitDeny"}, True, False, "the consumer's role may not read"),
        ({"EvalDecision": "implicitDeny", "MissingContextValues": ["s3:prefix"]}, True, True, "Warning: The policies"),
        ({"EvalDecision": "allowed"}, False, True, "NotChecked"),
        ({"EvalDecision": "explicitDeny", "MissingContextValues": ["aws:SourceVpc"]}, True, True, "have conditions"),
        (None, True, True, "iam:SimulatePrincipalPolicy failed with AccessDenied"),
        (None, False, False, "S3 denies you access"),
    ],
)
def test_a_dry_run_checks_whether_the_consumers_role_can_read_the_payloads(
    command: Command, monkeypatch: pytest.MonkeyPatch, simulated: object, text: str, *, operator_may: bool, sent: bool
) -> None:
    command.world.dead(3)
    simulate = Mock(side_effect=[[{"EvaluationResults": [simulated]}] if simulated else DENIED])  # one call is enough
    monkeypatch.setattr(
        "claim_check_ops.shell.aws.client", lambda _: Mock(get_paginator=lambda _: Mock(paginate=simulate))
    )
    monkeypatch.setattr(
        "claim_check_ops.operations.dlq.queue.ConsumerRole", lambda _: ConsumerRole("arn:aws:iam::0:role/r")
    )
    if not operator_may:
        monkeypatch.setattr(command.world.objects, "head", Mock(side_effect=AccessDenied("denied")))
    assert text in command.run("redrive", code=0 if sent else 1)
    command.run("redrive", "--no-check-role", code=0 if operator_may else 1)


@pytest.mark.parametrize(
    "decision, missing_keys, warns",
    [
        ("implicitDeny", ["s3:prefix", "dynamodb:LeadingKeys", "kms:ViaService"], True),
        ("implicitDeny", ["s3:prefix", "aws:SourceVpc"], False),  # the role may read from its VPC
        ("allowed", ["s3:prefix"], False),
    ],
)
def test_the_json_of_a_dry_run_warns_if_no_policy_of_the_role_can_allow_the_read(
    command, monkeypatch, decision, missing_keys, warns
):
    command.world.dead()
    simulated = {"EvalDecision": decision, "MissingContextValues": missing_keys}
    monkeypatch.setattr("claim_check_ops.shell.aws.client", Mock())
    monkeypatch.setattr("claim_check_ops.shell.aws.listed", lambda *_, **__: [simulated])
    monkeypatch.setattr(
        "claim_check_ops.operations.dlq.queue.ConsumerRole", lambda _: ConsumerRole("arn:aws:iam::0:role/r")
    )
    plan = command.run("redrive", "--json")
    assert (plan["messages"], ["role/r" in warning for warning in plan["warnings"]]) == (1, [True] * warns)


def test_delete_marks_inbox_rows_as_deleted_and_reports_unseen_messages(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    command = Command(world := DlqWorld(fifo=True), tmp_path, monkeypatch)
    monkeypatch.chdir(tmp_path)
    first, *_, last = (one.envelope for one in world.dead(15))
    ids = ("--id", first.message_id, "--id", last.message_id)
    assert command.run("delete", *ids, "--note", "why", "--go", "--json", code=1)["unseen"] == 5
    (row,) = (one for one in world.table.rows.values() if one.last_code == "Deleted")
    assert row.message_id == first.message_id
    assert row.last_message == f"deleted by {operator()} at 2026-07-06T10:15:30Z: why"
    assert row.ttl <= world.clock.now() + 86_400
    world.clock.sleep(301)  # SQS would drop the same event as a duplicate
    world.send(first, group="g-0")
    world.settle(lambda: world.consumer(documents))
    assert world.table.rows[row.key].state == "COMPLETED"


def test_list_applies_filters_and_includes_them_in_the_suggested_redrive(command: Command) -> None:
    (old,) = command.world.dead()
    command.world.clock.advance(7200)
    first, _ = command.world.dead(2)
    command.world.put_dead("no envelope")
    for filters, expected in (
        (("--older-than", "60 min"), 1),
        (("--since", "1.5 h", "--reason", "HandlerFailed"), 2),
        (("--since", iso(command.world.clock.now() - 3600), "--reason", "HandlerFailed"), 2),
        (("--id", first.envelope.message_id, "--id", old.sqs_message_id), 2),
        (("--tenant", "t-1", "--type", "DocumentUploaded", "--error", "RuntimeError"), 3),
    ):
        listed = command.run("list", "--json", *filters)
        (group,) = listed["groups"]
        assert (listed["seen"], listed["selected"], len(listed["messages"])) == (4, expected, expected)
        assert command.run(*shlex.split(group["next"])[2:], "--json")["messages"] == expected
    assert "0 messages match. Read 4 messages." in command.run("list", "--tenant", "nobody")


def test_show_prints_a_summary_unless_details_or_reveal_is_passed(command: Command) -> None:
    (sent,) = command.world.dead()
    lines = command.run("show", sent.sqs_message_id).splitlines()
    assert lines[0].startswith("HandlerFailed: builtins.RuntimeError at dlq_world.py:")
    assert len(lines) < 20
    assert "inbox: state" in command.run("show", sent.sqs_message_id, "--details")
    assert "payloadRef" not in "".join(lines)
    assert "payloadRef" in command.run("show", sent.sqs_message_id, "--reveal")


@pytest.mark.parametrize("tenant", [(), ("--tenant", "t-1")])
@pytest.mark.parametrize("words", [("redrive",), ("redrive", "--go", *FAST), ("delete",), ("delete", "--go")])
def test_an_id_that_matches_no_message_is_reported(command: Command, monkeypatch, words, tenant) -> None:
    monkeypatch.chdir(command.folder)
    (sent,) = command.world.dead()
    command.world.work_with()
    output = command.run(*words, *tenant, "--id", sent.envelope.message_id, "--id", "typo", code=1)
    assert output.count("no selected message has this ID") == 1
    assert "--id typo: " in output
    assert len(command.world.dead_ids()) == (0 if "--go" in words else 1)


def test_redrive_reports_no_unmatched_ids_when_the_limit_option_leaves_a_message_out(command: Command) -> None:
    ids = [word for sent in command.world.dead(2) for word in ("--id", sent.sqs_message_id)]
    command.world.work_with()
    assert command.run("redrive", "--go", "--limit", "1", *FAST, *ids, "--json")["unmatchedIds"] == []


def test_list_flags_the_message_whose_payload_is_missing(command):
    lost, kept = command.world.dead(2)
    command.world.lose_payload(lost)
    assert command.run("list", "--messages").count("payload missing") == 1
    listed = command.run("list", "--messages", "--json")["messages"]
    days = {message["messageId"]: message["retentionLeftDays"] for message in listed}
    assert days[lost.envelope.message_id] == 0 < days[kept.envelope.message_id]


def test_a_missing_payload_gets_a_replace_suggestion_and_no_retention_date(command):
    (sent,) = command.world.dead()
    commands = [("list",), ("show", sent.sqs_message_id, "--details")]
    for words in commands:
        printed = command.run(*words)
        assert "retention ends" in printed.lower()
        assert "dlq redrive" in printed
        assert "stateIsKnown" not in printed
    command.world.lose_payload(sent)
    for words in commands:
        printed = command.run(*words)
        assert "retention ends" not in printed.lower()
        assert "dlq redrive" not in printed
        assert re.search(r"^ +claim-check dlq replace \S+ FILE$", printed, re.MULTILINE)


def test_a_redrive_shows_its_progress_without_a_terminal(command: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    command.world.dead(3)
    monkeypatch.setattr("claim_check_ops.shell.terminal.time.monotonic", command.world.clock.now)
    printed = command.run("redrive", "--go", "--canary-timeout", "30s", code=1)
    line = "Sent 1 of about 3 messages (waiting for the first message to finish)"
    assert 5 <= printed.count(line) <= 7, "one line every five seconds"
