"""A dead letter has one deadline. The CLI prints it, and the monitor's alarm comes three days earlier."""

import pytest
from aws_cdk import Duration

from claim_check.metrics import Metric
from claim_check_cdk import FifoOptions
from tests.support.simulation.clock import DAY
from tests.support.simulation.shop import LARGE, Broken, inline, monitored, pipeline


def fifo(stack):
    pipeline(stack, fifo=FifoOptions(on_poison="dead-letter"), retention=Duration.days(4))


def day_of(account, moment):
    return round((moment - account.started_at) / DAY)


def day_of_alarm(account):
    name = Metric.DEAD_LETTER_RETENTION_LEFT
    alarms = account.stack.of_type("AWS::CloudWatch::Alarm").values()
    (threshold,) = [alarm["Threshold"] for alarm in alarms if alarm.get("MetricName") == name]
    breaches = [datum.at for datum in account.metrics if datum.name == name and datum.value <= threshold]
    return day_of(account, breaches[0]) if breaches else None


@pytest.mark.parametrize(
    "archive, payload, day",
    [(False, LARGE, 14), (False, inline(100), 14), (True, LARGE, 42)],
    ids=["claim", "inline", "archive"],
)
def test_the_alarm_fires_three_days_before_a_dead_letter_expires(account, shop, archive, payload, day):
    shop.deploy(monitored, archive=archive)
    shop.dead_letter("order", payload)
    deadline = shop.invariants.outlive_printed_deadline()
    assert (day_of_alarm(account), day_of(account, deadline)) == (day - 3, day)


def test_the_cli_prints_the_correct_deadline_for_a_dead_letter_after_a_failed_redrive(account, shop):
    shop.deploy(monitored)
    shop.dead_letter("order")
    account.wait_until(day=10)
    shop.error = Broken("still a bug")
    account.cli("dlq redrive --go")
    deadline = shop.invariants.outlive_printed_deadline()
    assert (day_of_alarm(account), day_of(account, deadline)) == (18, 21)
    assert "ShortLived" in account.cli("dlq list").output


@pytest.mark.parametrize("build, spare_days", [(pipeline, 0), (fifo, 3)], ids=["standard", "fifo"])
def test_the_deadline_of_a_message_that_sqs_moved_counts_from_when_it_was_sent(account, shop, build, spare_days):
    """A FIFO queue restarts the retention, but the message doesn't say when."""
    shop.deploy(build)
    account.function("consumer").enabled = False
    shop.publish("order", group_id="customer")
    account.wait_until(day=3)
    while shop.queue.messages:
        shop.queue.receive(1, visibility_seconds=0)
    assert day_of(account, shop.invariants.outlive_printed_deadline(spare_days=spare_days)) == 14


def test_the_cli_shows_the_14_day_sqs_expiry_for_a_dead_letter_when_archiving_is_stopped(account, shop):
    shop.deploy(monitored, archive=True)
    shop.dead_letter("order")
    account.function("dead_letters").enabled = False
    account.wait_until(day=13.5)
    assert day_of(account, shop.invariants.outlive_printed_deadline()) == 14


def test_an_invalid_envelope_also_triggers_the_expiry_alarm(account, shop):
    shop.deploy(monitored)
    shop.queue.send({"MessageBody": "not JSON"})
    account.wait_until(day=15)
    assert day_of_alarm(account) == 11


def test_list_and_show_report_the_same_deadline(account, shop):
    shop.deploy()
    shop.dead_letter("order")
    account.wait_until(day=13.9)
    assert "Retention ends in 2.4 h" in account.cli("dlq list").output
    assert "2.4 h" in account.cli("dlq show order").output
    assert " 0.1 d" in account.cli("dlq list --messages").output
    listed = shop.report("dlq list")
    documents = [*listed["groups"], *listed["messages"], *shop.report("dlq show order")["messages"]]
    assert [(one["redriveLeftDays"], one["retentionLeftDays"]) for one in documents] == [(0.1, 25.1)] * 3
