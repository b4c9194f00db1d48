"""A function with Lambda's longest timeout keeps its leases and messages, and its failures keep paging."""

import pytest
from aws_cdk import Duration

from claim_check_cdk import FifoOptions
from tests.support.paging import apps, causes
from tests.support.paging.scene import Scene
from tests.support.simulation.clock import MINUTE
from tests.support.simulation.modes import MODES, ONE_MESSAGE

LONGEST = Duration.minutes(30)


@pytest.fixture
def mode():
    return ONE_MESSAGE


def pipeline(stack):
    apps.pipeline(stack, timeout=LONGEST)


def blocking(stack):
    apps.pipeline(stack, timeout=LONGEST, fifo=FifoOptions(on_poison="block"))


def blocking_ingest(stack):
    apps.ingest(stack, timeout=LONGEST, fifo=FifoOptions(on_poison="block"), reconcile=False)


@pytest.mark.parametrize("mode", MODES)
def test_a_handler_keeps_its_lease_and_its_message_for_29_minutes(account, monkeypatch):
    seen = []

    def work(*_):
        account.clock.advance(29 * MINUTE)
        (row,) = account.aws.dynamodb.scan(TableName=scene.shop.settings.inbox_table)["Items"]
        seen.append((float(row["leaseUntil"]["N"]) > account.clock.now(), list(scene.queue.receivable())))

    scene = Scene(account, monkeypatch, pipeline)
    scene.work = work
    scene.send()
    account.wait(hours=2)
    assert seen == [(True, [])]
    assert (scene.queue.messages, scene.shop.dlq.messages, scene.pager.pages()) == ([], [], [])


def test_a_message_reaches_the_dlq_before_it_expires_if_the_function_never_runs(account, shop):
    shop.deploy(pipeline)
    account.function("consumer").enabled = False
    shop.publish("order")
    while shop.queue.messages:
        shop.queue.receive(1)
        account.wait(seconds=shop.queue.properties["VisibilityTimeout"])
    assert len(shop.dlq.messages) == 1


def handler_fails_late(scene):
    def work(*_):
        scene.account.clock.advance(29 * MINUTE)
        raise KeyError

    scene.work = work


@pytest.mark.parametrize("app", [blocking, blocking_ingest])
@pytest.mark.parametrize(
    "cause, alarms",
    [
        (causes.handler_hangs, ["Failing", "FunctionErrors", "GroupBlocked", "WorkAge"]),
        (handler_fails_late, ["Failing", "GroupBlocked", "WorkAge"]),
    ],
)
def test_a_message_that_keeps_failing_pages_and_sends_no_all_clear(account, monkeypatch, app, cause, alarms):
    scene = Scene(account, monkeypatch, app)
    cause(scene)
    scene.send()
    account.wait(hours=10)
    assert sorted(page[1:3] for page in scene.pager.pages(only=alarms)) == [(name, "ALARM") for name in alarms]
