"""A redrive's advice names an option only if the command that prints it has that option."""

from collections import Counter

from claim_check import RetryLater
from claim_check_ops.operations.dlq.planner import RedrivePlanner
from claim_check_ops.operations.dlq.report import Report
from claim_check_ops.operations.dlq.summaries import report_lines
from tests.support.dlq_command import Command
from tests.support.dlq_world import DlqWorld


def test_only_dlq_redrive_is_told_to_increase_the_canary_timeout(tmp_path, monkeypatch):
    world = DlqWorld()
    world.dead(2)
    stopped = world.redriver().run().stopped
    assert "not completed within 120 s" in stopped
    assert "--" not in stopped
    assert "increase --canary-timeout" in Command(world, tmp_path, monkeypatch).run("redrive", "--go", code=1)


def test_a_message_without_a_group_is_not_blamed_on_its_source_queue():
    world = DlqWorld()
    world.dead()
    world.described.others.append("https://sqs/0/ordered.fifo")
    dlq = world.dlq()
    (step,) = RedrivePlanner(dlq, to="ordered.fifo").plan(dlq.sample().messages)
    assert step.code == "NoDestination"
    assert "no message group" in step.text


def test_a_rerun_does_not_suggest_a_source_queue():
    report = Report(run="1", other_queues=Counter(former=1))
    assert "--source-queue" in report_lines(report)[-1]
    assert report_lines(report, "rerun")[-1].endswith("former (1).")


def test_a_canary_that_waits_is_not_blamed_on_the_consumer():
    def wait(_message, _tx):
        raise RetryLater("not yet", seconds=300, waiting=True)

    world = DlqWorld()
    world.dead()
    stopped = world.redrive_with(wait).stopped
    assert ("what it's waiting for" in stopped, "consumer is running" in stopped) == (True, False)
