"""Brief failures page nobody, and lasting ones still page within half an hour."""

from collections import Counter
from functools import partial

import pytest
from aws_cdk import Duration
from aws_cdk import aws_s3 as s3

from claim_check.errors import CommitFailed, RetryLater, Unavailable
from tests.support.paging import apps, causes
from tests.support.paging.scene import Scene
from tests.support.simulation.modes import MODES, ONE_MESSAGE, THREADS, in_both_modes
from tests.support.simulation.shop import TENANT

PROCESSES = [1, 5, None]
"""How many processes share the messages. None stands for idle ones that Lambda replaces."""


def loading_once_per_name(stack):
    drop = s3.Bucket(stack, "Drop", bucket_name="drop")
    pipeline = apps.pipeline(stack)
    pipeline.load_from(drop, prefix="in/", tenant_id=TENANT, event_type="OrderPlaced", once_per="name")


def with_a_long_timeout(stack):
    apps.pipeline(stack, timeout=Duration.minutes(15))


def first_page(scene):
    return scene.pager.pages()[0][:2]


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("app", [apps.pipeline, apps.ingest, apps.worker])
def test_an_outage_of_two_minutes_pages_nobody(account, monkeypatch, app):
    scene = Scene(account, monkeypatch, app)
    account.wait(seconds=30)  # so that it touches three minutes
    stop_traffic = account.every(20, scene.send)
    end_outage = account.fail("dynamodb", code="InternalServerError", status=500)
    account.wait(minutes=2)
    end_outage()
    stop_traffic()
    account.wait(minutes=10)
    assert (scene.queue.messages, scene.pager.pages()) == ([], [])


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("error", [Unavailable, CommitFailed])
def test_an_hour_of_errors_that_each_succeed_on_a_retry_pages_nobody(account, monkeypatch, error):
    deliveries = Counter()

    def work(message, _):
        deliveries[message.message_id] += 1
        if deliveries[message.message_id] == 1:
            raise error("no response")

    scene = Scene(account, monkeypatch, apps.pipeline)
    scene.work = work
    stop_traffic = scene.start_traffic("one a minute")
    account.wait(minutes=60)
    stop_traffic()
    account.wait(minutes=5)
    assert list(deliveries.values()) == [2] * 61
    assert (scene.queue.messages, scene.pager.pages()) == ([], [])


@pytest.mark.parametrize("mode", [ONE_MESSAGE])
@pytest.mark.parametrize("processes", PROCESSES)
def test_three_outages_of_half_a_minute_page_nobody(account, monkeypatch, processes):
    scene = Scene(account, monkeypatch, apps.pipeline)
    scene.use_processes(processes)
    account.every(28, scene.send)
    for _ in range(3):
        end_outage = account.fail("dynamodb", code="InternalServerError", status=500)
        account.wait(seconds=30)
        end_outage()
        account.wait(minutes=3, seconds=10)
    assert any(datum.name == "Unavailable" for datum in account.metrics)
    assert scene.pager.pages() == []


@pytest.mark.parametrize("mode, processes", in_both_modes(PROCESSES, every=1))
def test_an_outage_pages_before_a_short_retention_ends(account, monkeypatch, processes):
    scene = Scene(account, monkeypatch, apps.with_short_retention)
    scene.use_processes(processes)
    causes.database_is_down(scene)
    scene.send()
    account.wait(minutes=6)
    assert (scene.queue.messages, first_page(scene)) == ([], (2, "FrequentFailures"))


@pytest.mark.parametrize("mode", [ONE_MESSAGE])
@pytest.mark.parametrize("processes", PROCESSES)
def test_messages_that_sqs_moves_page_although_the_dlq_is_not_empty_and_others_succeed(account, monkeypatch, processes):
    def work(message, _):
        if message.message_id == "stuck":
            raise Unavailable("no response")

    scene = Scene(account, monkeypatch, apps.pipeline)
    scene.use_processes(processes)
    scene.queue.properties["RedrivePolicy"]["maxReceiveCount"] = 5  # as an imported queue may have
    scene.shop.dlq.send({"MessageBody": "an old dead letter"})
    account.wait(minutes=100)
    scene.work = work
    account.every(10, scene.send)
    scene.publish(message_id="stuck")
    account.wait(minutes=4)
    assert len(scene.shop.dlq.messages) == 2
    assert [page[:3] for page in scene.pager.pages() if page.minute > 100] == [(103, "NewDeadLetters", "ALARM")]


def test_listing_the_dlq_is_not_taken_for_new_dead_letters(account, monkeypatch):
    scene = Scene(account, monkeypatch, apps.pipeline)
    scene.shop.dlq.send({"MessageBody": "an old dead letter"})
    account.wait(minutes=5)
    assert scene.shop.dlq.receive(1, visibility_seconds=150)
    account.wait(minutes=5)
    assert scene.pager.pages(only=["NewDeadLetters"]) == []


@pytest.mark.parametrize("mode", [ONE_MESSAGE])
def test_a_new_dead_letter_pages_while_a_listing_hides_the_earlier_ones(account, monkeypatch):
    scene = Scene(account, monkeypatch, apps.pipeline)
    causes.handler_rejects(scene)
    scene.send()
    account.wait(minutes=5)
    assert scene.shop.dlq.receive(1, visibility_seconds=150)
    account.wait(seconds=90)
    scene.send()
    account.wait(minutes=5)
    assert [page.alarm for page in scene.pager.pages()] == ["DeadLetters", "NewDeadLetters"]


@pytest.mark.parametrize("mode", [ONE_MESSAGE])
@pytest.mark.parametrize(
    "app, processes, seconds",
    [(apps.pipeline, 1, 13), (apps.pipeline, 5, 60), (apps.pipeline, None, 60), (apps.ingest, 5, 60)],
)
def test_a_database_that_is_down_for_50_of_every_120_seconds_pages(account, monkeypatch, app, processes, seconds):
    scene = Scene(account, monkeypatch, app)
    scene.use_processes(processes)
    causes.database_is_unstable(scene)
    account.every(seconds, scene.send)
    account.wait(minutes=30)
    assert [(page.alarm, page.state) for page in scene.pager.pages()] == [("FrequentFailures", "ALARM")]


@pytest.mark.parametrize("mode", [ONE_MESSAGE])
@pytest.mark.parametrize("app, processes", [*((apps.pipeline, count) for count in PROCESSES), (apps.ingest, None)])
def test_a_handler_that_turns_failures_into_waits_pages(account, monkeypatch, app, processes):
    failed = set()

    def work(message, _):
        name = message.key if app is apps.ingest else message.message_id
        if name in failed:
            raise RetryLater("the partner is down", seconds=300, waiting=True)
        failed.add(name)
        raise Unavailable("no response")

    scene = Scene(account, monkeypatch, app)
    scene.use_processes(processes)
    scene.work = work
    account.every(10 * 60, scene.send)
    account.wait(minutes=12)
    assert first_page(scene) == (11, "Failing")


@pytest.mark.parametrize("mode", [ONE_MESSAGE])
@pytest.mark.parametrize("error, seconds, minutes", [(Unavailable, 45, 7), (KeyError, 295, 11)])
def test_a_dropped_file_that_is_uploaded_again_before_its_message_is_old_still_pages(
    account, monkeypatch, error, seconds, minutes
):
    def work(message, _):
        if message.message_id.startswith("file-"):
            raise error("no response")

    scene = Scene(account, monkeypatch, loading_once_per_name)
    scene.work = work
    put = partial(account.aws.s3.put_object, Bucket="drop", Key="in/latest.csv")
    account.every(seconds, lambda: put(Body=str(account.clock.now())))
    account.every(30, scene.send)
    account.wait(minutes=minutes)
    assert "Failing" in [page.alarm for page in scene.pager.pages()]


@pytest.mark.parametrize("mode", [ONE_MESSAGE])
@pytest.mark.parametrize("quick_failures, job_seconds, minute", [(0, 480, 17), (1, 720, 26)])
def test_retries_that_wait_behind_slow_work_page_within_half_an_hour(
    account, monkeypatch, quick_failures, job_seconds, minute
):
    def work(message, _):
        if message.message_id == "stuck":
            raise Unavailable("no response")
        account.clock.advance(job_seconds)

    scene = Scene(account, monkeypatch, apps.worker)
    scene.work = work
    (mapping,) = account.mappings
    mapping._properties["BatchSize"] = 1
    account.clock.advance(59.5 * quick_failures)  # so that the first two failures are in different minutes
    scene.publish(message_id="stuck")
    for _ in range(quick_failures):
        mapping.run()
        account.clock.advance(scene.queue.messages[0].visible_at - account.clock.now())
    for _ in range(4):
        scene.publish()
        mapping.run()
        mapping.run()
    assert scene.pager.pages() == [(minute, "Failing", "ALARM", True)]


@pytest.mark.parametrize("mode", [ONE_MESSAGE])
def test_a_wait_is_never_counted_as_a_failure(account, monkeypatch):
    errors = [RetryLater("not yet", seconds=400, waiting=True), CommitFailed("no response")]

    def work(*_):
        if errors:
            raise errors.pop(0)

    scene = Scene(account, monkeypatch, apps.worker)
    scene.work = work
    scene.publish()
    account.wait(minutes=15)
    assert [datum.value for datum in account.metrics if datum.name.endswith("CommitFailed")] == [1, 1]
    assert scene.pager.pages() == []


@pytest.mark.parametrize(
    "mode, app, cause, page",
    in_both_modes(
        [
            (apps.pipeline, causes.import_is_broken, (2, "FunctionErrors")),
            (apps.pipeline, causes.handler_crashes, (4, "FunctionErrors")),
            (apps.pipeline, causes.handler_raises, (9, "Failing")),
            (apps.pipeline, causes.condition_fails, (9, "Failing")),
            (apps.pipeline, causes.database_is_down, (9, "Failing")),
            (apps.pipeline, causes.database_is_throttled, (9, "Failing")),
            (apps.worker, causes.database_is_down, (9, "Failing")),
        ]
    ),
)
def test_a_lasting_failure_pages_in_time_and_sends_no_all_clear(account, monkeypatch, app, cause, page):
    scene = Scene(account, monkeypatch, app)
    cause(scene)
    scene.start_traffic("one an hour")
    account.wait(minutes=130)
    minutes, alarm = page
    assert scene.pager.pages(only=[alarm]) == [(minutes, alarm, "ALARM", True)]


@pytest.mark.parametrize("mode", MODES)
def test_brief_failures_do_not_hide_a_message_that_keeps_crashing(account, monkeypatch):
    deliveries = Counter()

    def work(message, tx):
        if message.message_id == "stuck":
            crash(message, tx)
        deliveries[message.message_id] += 1
        if deliveries[message.message_id] < 3:
            raise Unavailable("no response")

    scene = Scene(account, monkeypatch, apps.pipeline)
    causes.handler_crashes(scene)
    crash, scene.work = scene.work, work
    scene.publish(message_id="stuck")
    account.wait(seconds=10)
    scene.start_traffic("one a minute")
    account.wait(minutes=5)
    assert any(datum.name == "BriefFailures" for datum in account.metrics)
    assert [page.alarm for page in scene.pager.pages()] == ["FunctionErrors"]


def test_an_object_that_keeps_being_overwritten_pages_although_others_succeed(account, monkeypatch):
    def work(change, _):
        if change.key.text == "latest":
            raise Unavailable("no response")

    scene = Scene(account, monkeypatch, apps.ingest)
    scene.work = work
    put = partial(account.aws.s3.put_object, Bucket="ingest", Key="latest")
    account.every(20, lambda: put(Body=str(account.clock.now())))
    scene.start_traffic("one a minute")
    account.wait(minutes=8)
    assert [page.alarm for page in scene.pager.pages()] == ["Failing"]


@pytest.mark.parametrize(
    "mode, app, traffic, minutes",
    [
        (ONE_MESSAGE, apps.pipeline, "one a minute", 2),
        (ONE_MESSAGE, with_a_long_timeout, "one a minute", 2),
        (THREADS, apps.pipeline, "a single message", 19),
    ],
)
def test_a_consumer_that_cannot_reach_sqs_either_pages_at_its_second_failure(
    account, monkeypatch, app, traffic, minutes
):
    scene = Scene(account, monkeypatch, app)
    causes.database_is_down(scene)
    account.fail("sqs", "ChangeMessageVisibilityBatch", code="InternalError", status=500)
    scene.start_traffic(traffic)
    account.wait(minutes=minutes)
    assert scene.pager.pages()
