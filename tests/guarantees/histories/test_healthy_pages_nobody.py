"""A healthy stack triggers no alarm, however far back CloudWatch looks for missing data."""

import random
from functools import partial

import pytest

from claim_check import Unavailable
from claim_check.metrics import Metric
from tests.support.effort import effort
from tests.support.paging import apps, causes
from tests.support.paging.scene import TRAFFIC, Scene
from tests.support.simulation.modes import MODES, ONE_MESSAGE, in_both_modes


@pytest.fixture
def deploy(account, monkeypatch):
    return partial(Scene, account, monkeypatch)


def pages(scene):
    return scene.pager.pages(look_back=2) or scene.pager.pages(look_back=5)


def total(account, metric):
    return sum(datum.value for datum in account.metrics if datum.name == metric)


@pytest.mark.parametrize("mode, app", in_both_modes([apps.pipeline, apps.ingest, apps.archived]))
def test_no_alarm_notification_is_sent_after_a_first_deployment_or_an_idle_weekend(account, deploy, app):
    scene = deploy(app)
    account.wait(hours=60 if app is apps.pipeline else effort(60, sample=8))
    scene.send()
    account.wait(hours=1)
    assert total(account, Metric.PROCESSED) == 1
    assert pages(scene) == []


@pytest.mark.parametrize("app, hours", [(apps.outbox, 1), (apps.reconciled, 5)])
def test_a_new_outbox_or_reconciler_pages_nobody(account, deploy, app, hours):
    scene = deploy(app)
    account.wait(hours=hours)
    assert pages(scene) == []


@pytest.mark.parametrize(
    "app, alarm, minute", [(apps.outbox, "OutboxLag", 33), (apps.ingest, "ReconciliationStopped", 90)]
)
def test_a_job_that_never_runs_pages_after_the_wait_for_its_first_data(account, deploy, app, alarm, minute):
    scene = deploy(app)
    causes.schedules_are_disabled(scene)
    account.wait(minutes=minute + 5)
    assert pages(scene) == [(minute, alarm, "ALARM", True)]


@pytest.mark.parametrize("mode", [ONE_MESSAGE])
def test_days_of_random_traffic_with_occasional_retries_page_nobody(account, deploy):
    scene = deploy(apps.pipeline)
    chance = random.Random(0)

    def fail_sometimes(*_):
        if chance.random() < 0.05:
            raise chance.choice([Unavailable, TimeoutError])("no response")

    scene.work = fail_sometimes
    scene.start_traffic("random arrivals")
    account.wait(days=effort(30, sample=1))
    assert total(account, Metric.RETRIED) > 0
    assert pages(scene) == []


def test_a_hidden_message_that_sqs_reports_for_an_empty_dlq_pages_nobody(account, deploy):
    scene = deploy(apps.pipeline)
    account.wait(minutes=5)
    scene.pager.put("AWS/SQS", "ApproximateNumberOfMessagesNotVisible", QueueName=scene.shop.dlq.name)
    account.wait(minutes=5)
    assert pages(scene) == []


def take_minutes(scene, minutes):
    """Give the handler one message at a time, and let SQS report while it works."""

    def work(*_):
        for _ in range(minutes):
            scene.account.clock.advance(60)
            scene.pager.sample_queues()

    scene.work = work
    (mapping,) = scene.account.mappings
    mapping._properties["BatchSize"] = 1


@pytest.mark.parametrize("mode", MODES)
def test_nobody_is_paged_when_a_backlog_of_messages_takes_almost_an_hour_to_process(account, deploy):
    scene = deploy(apps.pipeline)
    take_minutes(scene, 2)
    for _ in range(25):
        scene.send()
    account.wait(hours=2)
    assert total(account, Metric.PROCESSED) == 25
    assert pages(scene) == []


@pytest.mark.parametrize("mode", MODES)
def test_a_message_waiting_behind_a_long_handler_pages_nobody(account, deploy):
    scene = deploy(apps.worker)
    take_minutes(scene, 4 * 60)
    scene.send()
    scene.send()
    account.wait(hours=9)
    assert total(account, Metric.PROCESSED) == 2
    assert pages(scene) == []


@pytest.mark.parametrize("mode, traffic", in_both_modes(TRAFFIC))
def test_no_alarm_fires_if_every_message_is_retried_once(account, deploy, traffic):
    scene = deploy(apps.pipeline)
    seen = set()

    def fail_once(message, _):
        if message.message_id not in seen:
            seen.add(message.message_id)
            raise TimeoutError

    scene.work = fail_once
    scene.start_traffic(traffic)
    account.wait(minutes=62, seconds=30)
    assert total(account, Metric.RETRIED) == total(account, Metric.PROCESSED) > 0
    assert pages(scene) == []


@pytest.mark.parametrize("app", [apps.pipeline, apps.ingest])
@pytest.mark.parametrize("mode", MODES)
def test_a_busy_consumer_pages_nobody_if_a_request_fails_twice_in_an_hour(account, deploy, app):
    scene = deploy(app)
    failures = []

    def fail_if_due(*_):
        if failures:
            raise failures.pop()

    scene.work = fail_if_due
    for _ in range(2):
        failures.append(Unavailable("no response"))
        for _ in range(3):
            scene.send()
        account.wait(minutes=30)
    assert total(account, Metric.RETRIED) == 2
    assert total(account, Metric.PROCESSED) == 6
    assert pages(scene) == []


@pytest.mark.parametrize("mode", MODES)
def test_a_redrive_clears_the_dead_letter_alarm_and_raises_no_paging_alarm(account, deploy):
    scene = deploy(apps.pipeline)
    causes.handler_rejects(scene)
    for _ in range(3):
        scene.send()
    account.wait(hours=5)
    start = scene.pager.minute
    scene.work = lambda *_: None
    for _ in range(3):
        account.cli("dlq redrive --limit 1 --go")
        account.wait(minutes=5)

    account.wait(minutes=20)
    assert total(account, Metric.PROCESSED) == 3
    changes = [change[1:] for change in scene.pager.changes() if change.minute > start]
    assert changes == [("DeadLetters", "OK", True)]


@pytest.mark.parametrize("mode", MODES)
def test_a_worker_scaling_from_zero_after_an_idle_night_pages_nobody(account, deploy):
    scene = deploy(apps.worker)
    (add_tasks,) = [name for name in account.stack.of_type("AWS::CloudWatch::Alarm") if "Backlog" in name]
    causes.consumer_stops_long_before(scene)
    scene.send()
    account.wait(minutes=17)
    assert [change.state for change in scene.pager.changes(only=[add_tasks])] == ["ALARM"]

    account.wait(minutes=5)  # to pull the image and start
    scene.consumer.enabled = True
    account.wait(hours=1)
    assert total(account, Metric.PROCESSED) == 1
    assert pages(scene) == []
