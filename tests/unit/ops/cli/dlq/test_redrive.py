"""``claim-check dlq redrive``: its dry run, its report, and its exit codes."""

from unittest.mock import Mock

import pytest
from botocore.exceptions import ClientError

from claim_check.errors import AccessDenied, ErrorCode
from claim_check_ops.operations.dlq.role import ConsumerRole
from tests.support.dlq_command import FAST, Command
from tests.support.dlq_world import broken
from tests.support.harness import documents

DENIED = ClientError({"Error": {"Code": "AccessDenied"}}, "any")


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


def test_redrive_reports_no_unmatched_ids_when_the_limit_option_leaves_a_message_out(command: Command) -> None:
    ids = [word for sent in command.world.dead(2) for word in ("--id", sent.sqs_message_id)]
    command.world.work_with()
    assert command.run("redrive", "--go", "--limit", "1", *FAST, *ids, "--json")["unmatchedIds"] == []


def test_a_redrive_shows_its_progress_without_a_terminal(command: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    command.world.dead(3)
    monkeypatch.setattr("claim_check_ops.shell.terminal.time.monotonic", command.world.clock.now)
    printed = command.run("redrive", "--go", "--canary-timeout", "30s", code=1)
    line = "Sent 1 of about 3 messages (waiting for the first message to finish)"
    assert 5 <= printed.count(line) <= 7, "one line every five seconds"
