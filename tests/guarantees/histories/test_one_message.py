"""With one message for each invocation, order and loads survive outages and timeouts."""

import threading
from collections import Counter
from random import Random

import pytest

from claim_check import Unavailable
from claim_check.spec.limits import DEFAULT_MAX_ATTEMPTS, LEASE_SLACK_SECONDS
from claim_check_cdk import FifoOptions
from tests.support.effort import effort
from tests.support.paging import apps, causes
from tests.support.paging.scene import Scene
from tests.support.simulation.hangs import Hangs
from tests.support.simulation.modes import ONE_MESSAGE, THREADS
from tests.support.simulation.shop import BATCH_ROWS, HANDLER, csv_file, inline, pipeline


@pytest.fixture
def mode():
    return ONE_MESSAGE


def fifo(stack, **options):
    pipeline(stack, fifo=FifoOptions(on_poison="dead-letter"), **options)


def batch_sizes(account, function):
    return [len(one.event["Records"]) for one in account.invocations if one.function == function.name]


def timeouts(account):
    return sum(isinstance(invocation.error, TimeoutError) for invocation in account.invocations)


@pytest.mark.parametrize("app", [apps.pipeline, apps.blocking, apps.ingest, apps.blocking_ingest])
@pytest.mark.parametrize("mode, sizes", [(THREADS, [3]), (ONE_MESSAGE, [1, 1, 1])])
def test_the_template_decides_the_batch_size_and_the_thread(account, monkeypatch, app, mode, sizes):
    scene = Scene(account, monkeypatch, app)
    is_on_calling_thread = []
    scene.work = lambda *_: is_on_calling_thread.append(threading.current_thread() is threading.main_thread())
    for _ in range(3):
        scene.send()
    account.wait(seconds=1)
    assert batch_sizes(account, scene.consumer) == sizes
    assert is_on_calling_thread == [mode == ONE_MESSAGE] * 3


@pytest.mark.parametrize("app", [apps.pipeline, apps.ingest])
def test_a_handler_that_hangs_pages_after_its_second_timeout(account, monkeypatch, app):
    scene = Scene(account, monkeypatch, app)
    causes.handler_hangs(scene)
    scene.send()
    account.wait(minutes=8)
    assert scene.pager.pages() == [(7, "FunctionErrors", "ALARM", True)]


@pytest.mark.parametrize("app", [apps.pipeline, apps.ingest])
def test_a_message_that_always_hangs_is_dead_lettered_once_after_its_retries(account, monkeypatch, app):
    scene = Scene(account, monkeypatch, app)
    causes.handler_hangs(scene)
    scene.send()
    account.wait(hours=1)

    messages = 2 if app is apps.ingest else 1  # the reconciliation queues the missing object again
    hung = [one.event["Records"][0]["messageId"] for one in account.invocations if isinstance(one.error, TimeoutError)]
    assert list(Counter(hung).values()) == [6 if app is apps.ingest else 7] * messages  # three minutes each
    assert scene.queue.messages == []
    (dlq_url,) = (value for name, value in scene.consumer.variables.items() if name.endswith("_DLQ_URL"))
    dead_letters = account.sqs.queue(dlq_url).messages
    assert len(dead_letters) == messages
    # The period starts at the first timeout, and the last attempt starts after it ends.
    latest = 15 * 60 + 3 * (scene.consumer.timeout + LEASE_SLACK_SECONDS)
    assert dead_letters[0].arrived_at - account.started_at <= latest


@pytest.mark.parametrize("seed", range(effort(3, sample=1)))
def test_fifo_groups_keep_their_order_through_failures_outages_and_timeouts(
    account, shop, monkeypatch, store_url, seed
):
    random = Random(seed)
    hangs = Hangs(account, monkeypatch)
    names = [f"{group}-{number}" for number in range(5) for group in "abc"]
    faults = {name: random.sample(["bug", "outage", "hang"], random.randint(0, 3)) for name in names}
    expected_timeouts = sum("hang" in kinds for kinds in faults.values())
    calls = []

    def handle(message, tx):
        calls.append(message.message_id)
        shop.handle(message, tx)
        left = faults[message.message_id]
        match left and left.pop():
            case "bug":
                raise KeyError
            case "outage":
                raise Unavailable("no response")
            case "hang":
                hangs.hang(account.function("consumer"))

    monkeypatch.setattr(HANDLER.replace(":", "."), handle)
    shop.deploy(fifo, database_url=store_url)
    for name in names:
        shop.publish(name, inline(), group_id=name[0])
    account.wait(hours=2)

    assert timeouts(account) == expected_timeouts > 0
    assert sorted(calls, key=lambda name: name[0]) == sorted(calls)
    assert shop.applied() == Counter(names)
    assert shop.queue.messages == shop.dlq.messages == []


@pytest.mark.parametrize("interruption", ["is slow", "hangs", "meets an outage"])
def test_a_load_that_is_interrupted_more_often_than_it_has_attempts_applies_each_row_once(
    account, shop, monkeypatch, store_url, interruption
):
    hangs = Hangs(account, monkeypatch)
    rows = 16 * BATCH_ROWS
    due = {f"file/{number}" for number in range(BATCH_ROWS + 5, rows, 2 * BATCH_ROWS)}
    apply = shop._apply

    def apply_and_interrupt(tx, name):
        apply(tx, name)
        if name not in due:
            return
        due.remove(name)
        if interruption == "hangs":
            hangs.hang(account.function("consumer"))
        if interruption == "meets an outage":
            raise Unavailable("no response")
        account.clock.advance(0.9 * account.function("consumer").remaining_seconds())

    monkeypatch.setattr(shop, "_apply", apply_and_interrupt)
    shop.deploy(database_url=store_url)
    shop.publish("file", csv_file(rows))
    account.wait(hours=1)

    assert len(account.invocations) > DEFAULT_MAX_ATTEMPTS
    assert shop.applied() == Counter(f"file/{number}" for number in range(rows))
    assert shop.queue.messages == shop.dlq.messages == []


def test_a_timeout_in_a_batch_from_before_the_mapping_is_updated_costs_only_its_own_message(account, shop, monkeypatch):
    hangs = Hangs(account, monkeypatch)

    def handle(message, tx):
        if message.message_id == "hangs":
            hangs.hang(account.function("consumer"))
        shop.handle(message, tx)

    monkeypatch.setattr(HANDLER.replace(":", "."), handle)
    shop.deploy(fifo)
    (mapping,) = account.mappings
    mapping._properties["BatchSize"] = 10
    for name in ("before", "hangs", "after"):
        shop.publish(name, inline(), group_id="group")
    account.wait(hours=1)

    assert batch_sizes(account, mapping.function)[0] == 3
    assert shop.applied() == {"before": 1, "after": 1}
    assert (len(shop.queue.messages), len(shop.dlq.messages)) == (0, 1)
