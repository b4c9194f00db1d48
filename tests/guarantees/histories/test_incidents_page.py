"""Each incident triggers its alarm in time, and no alarm returns to OK while the incident lasts."""

import re
from collections.abc import Callable
from dataclasses import dataclass

import pytest

from claim_check import RetryLater
from claim_check.spec.backoff import Backoff
from tests.support.effort import EVERYTHING, effort
from tests.support.pages import DOCS
from tests.support.paging import apps, causes
from tests.support.paging.evaluator import AS_BLANK, AS_ZERO, READINGS
from tests.support.paging.scene import TRAFFIC, Scene
from tests.support.serial_executor import HereAndNow
from tests.support.simulation.modes import MODES, ONE_MESSAGE, THREADS, in_both_modes

HOUR = 60
DAY = 24 * HOUR


@dataclass
class Incident:
    """A cause, and the alarm that pages first.

    Attributes:
        minutes: From the first message until that page, for each kind of `TRAFFIC`. None means that nobody is paged.
        also: All other alarms that page by the end, at one message an hour.
        row: Its description in the manual's table.
        lasts: Minutes. The default covers three hourly messages, and the longest backoff many times over.
    """

    app: Callable
    cause: Callable
    alarm: str
    minutes: tuple
    also: tuple = ()
    row: str | None = None
    lasts: int = 130


DEAD_LETTERS = ("DeadLetters", "NewDeadLetters")
OF_RECONCILIATION = ("JobFailing", "ReconciliationStopped")

INCIDENTS = [
    Incident(apps.pipeline, causes.handler_raises, "Failing", (6, 9, 9), DEAD_LETTERS, row="Your handler fails"),
    Incident(
        apps.retrying_for_a_day,
        causes.handler_raises,
        "Failing",
        (10, 18, 18),
        row="Your handler fails, with a `retry_for` of one day",
    ),
    Incident(apps.without_retry_period, causes.handler_raises, "DeadLetters", (2, 2, 2), ("NewDeadLetters",)),
    Incident(apps.pipeline, causes.handler_raises_after_an_old_dead_letter, "Failing", (6, 9, 9), ("NewDeadLetters",)),
    Incident(
        apps.pipeline,
        causes.handler_rejects_after_an_idle_night,
        "DeadLetters",
        (17, 17, 17),
        ("NewDeadLetters",),
        row="A message is dead-lettered, and the DLQ has been empty for six hours",
    ),
    Incident(
        apps.without_retry_period,
        causes.handler_raises_after_an_old_dead_letter,
        "NewDeadLetters",
        (2, 2, 2),
        row="A message is dead-lettered, and the DLQ already has messages",
    ),
    Incident(
        apps.blocking,
        causes.handler_rejects,
        "GroupBlocked",
        (1, 1, 1),
        ("Failing", "WorkAge"),
        row="A message blocks its FIFO group",
    ),
    Incident(apps.pipeline, causes.handler_crashes, "FunctionErrors", (2, 4, 4), ("Failing", *DEAD_LETTERS)),
    Incident(apps.pipeline, causes.import_is_broken, "FunctionErrors", (2, 2, 2), row="Your handler can't be imported"),
    Incident(apps.retrying_for_a_day, causes.condition_fails, "Failing", (6, 9, 9)),
    Incident(
        apps.pipeline,
        causes.consumer_stops,
        "ConsumerStopped",
        (26, 26, 26),
        ("WorkAge",),
        row="The consumer has stopped",
    ),
    Incident(apps.retrying_for_a_day, causes.consumer_stops, "ConsumerStopped", (26, 26, 26)),
    Incident(apps.blocking, causes.consumer_stops, "ConsumerStopped", (26, 26, 26)),
    Incident(apps.worker, causes.consumer_stops, "ConsumerStopped", (26, 26, 26)),
    Incident(
        apps.worker,
        causes.consumer_stops_long_before,
        "ConsumerStopped",
        (41, 41, 41),
        row="A worker doesn't start after six idle hours",
    ),
    Incident(
        apps.pipeline, causes.function_is_throttled, "FunctionErrors", (2, 19, 19), row="Lambda throttles the consumer"
    ),
    Incident(apps.pipeline, causes.database_is_down, "Failing", (6, 9, 9), ("WorkAge",), row="The database is down"),
    Incident(apps.pipeline, causes.database_is_denied, "Failing", (6, 9, 9), ("WorkAge",)),
    Incident(apps.pipeline, causes.database_is_throttled, "Failing", (6, 9, 9), ("WorkAge",)),
    Incident(apps.worker, causes.database_is_down, "Failing", (6, 9, 9)),
    Incident(apps.pipeline, causes.bucket_is_denied, "Failing", (2, 2, 2), DEAD_LETTERS),
    Incident(
        apps.pipeline, causes.payloads_are_deleted, "Failing", (6, 9, 9), DEAD_LETTERS, row="Payloads are deleted"
    ),
    Incident(
        apps.pipeline,
        causes.payloads_are_overwritten,
        "Tampering",
        (1, 1, 1),
        DEAD_LETTERS,
        row="Payloads are overwritten",
    ),
    Incident(apps.pipeline, causes.lifecycle_is_shortened, "PayloadRetention", (1, 1, 1)),
    Incident(apps.pipeline, causes.handler_finds_another_claim, "Tampering", (1, 1, 1), DEAD_LETTERS),
    Incident(apps.pipeline, causes.claims_name_another_bucket, "Tampering", (1, 1, 1), DEAD_LETTERS),
    Incident(apps.pipeline, causes.last_years_messages_are_replayed, "DeadLetters", (2, 2, 2), ("NewDeadLetters",)),
    Incident(apps.pipeline, causes.an_id_is_reused, "DeadLetters", (2, 2, 2), ("NewDeadLetters",)),
    Incident(apps.pipeline, causes.a_stranger_sends_text, "DeadLetters", (2, 2, 2), ("NewDeadLetters",)),
    Incident(apps.pipeline, causes.producer_is_deployed_first, "DeadLetters", (2, 2, 2), ("NewDeadLetters",)),
    Incident(
        apps.producers,
        causes.producer_function_is_denied,
        "PublishFailed",
        (2, 61, None),
        row="A producer function can't publish",
    ),
    Incident(apps.producers, causes.producer_function_does_not_start, "PublishFailed", (2, 61, None)),
    Incident(apps.own_producer, causes.own_function_is_denied, "PublishFailed", (2, 61, None)),
    Incident(apps.producers, causes.uploads_do_not_start, "PublishFailed", (2, 61, None)),
    Incident(apps.producers, causes.uploads_cannot_reach_s3, "PublishFailed", (2, 61, None)),
    Incident(
        apps.routes,
        causes.key_is_disabled,
        "SubscriptionTopicLostEvents",
        (1, 1, 1),
        ("SubscriptionBusLostEvents", "LoadFromDropLostEvents"),
    ),
    Incident(apps.routes, causes.queue_policy_denies_the_bucket, "UndeliveredEvents", (3, 3, 3)),
    Incident(apps.outbox, causes.relay_is_denied, "OutboxLag", (7, 7, 7), row="An outbox can't send", lasts=20),
    Incident(apps.ingest, causes.handler_raises, "Failing", (6, 9, 9), DEAD_LETTERS),
    Incident(apps.ingest, causes.consumer_stops, "ConsumerStopped", (26, 26, 26), ("WorkAge",)),
    Incident(apps.blocking_ingest, causes.handler_rejects, "GroupBlocked", (1, 1, 1), ("WorkAge",)),
    Incident(apps.ingest, causes.bucket_is_denied, "Failing", (2, 2, 2), DEAD_LETTERS),
    Incident(apps.ingest, causes.database_is_down, "Failing", (6, 9, 9), (*OF_RECONCILIATION, "WorkAge")),
    Incident(apps.ingest, causes.queue_policy_denies_rules, "UndeliveredEvents", (3, 3, 3)),
    Incident(
        apps.ingest,
        causes.key_is_disabled,
        "LostEvents",
        (1, 1, 1),
        row="SNS or EventBridge can't use the queue's KMS key",
    ),
    Incident(
        apps.ingest,
        causes.schedules_are_disabled_later,
        "ReconciliationStopped",
        (58, 58, 58),
        row="An `S3Ingest` no longer reconciles",
    ),
]

SLOW_INCIDENTS = [
    (apps.pipeline, causes.queue_fills_with_hidden_messages, {"WorkAge": 3}),
    (apps.blocking, causes.handler_rejects, {"HalfOfRetention": 3 * HOUR + 16}),
    (apps.blocking, causes.consumer_stops_after_working, {"HalfOfRetention": 3 * HOUR + 3}),
    (apps.webhooks, causes.endpoint_is_down, {"DeadLetters": 81}),
    (apps.producers, causes.asynchronous_requests_fail, {"UndeliveredRequests": 3}),
    (apps.outbox, causes.schedules_are_disabled, {"OutboxLag": 5}),
    (apps.outbox, causes.relay_is_denied, {"OutboxLag": 7, "OutboxFailed": 44}),
    (apps.outbox, causes.relay_falls_behind, {"JobFailing": 3}),
    (apps.monitored, causes.failing_message_is_purged, {"StuckWork": 3 * HOUR}),
    (apps.monitored, causes.handler_rejects, {"DeadLetterRetention": 11 * DAY + HOUR}),
    (apps.archived, causes.schedules_are_disabled, {"ArchiveNotRunning": 3 * HOUR}),
    (apps.archived, causes.archive_is_denied, {"ArchiveFailed": 13 * DAY + HOUR}),
    (apps.reconciled, causes.payloads_are_deleted, {"DeadPointers": DAY}),
    (apps.reconciled, causes.messages_are_purged, {"UnknownPayloads": 4 * DAY + 4 * HOUR}),
    (apps.reconciled, causes.schedules_are_disabled, {"ReconciliationOverdue": 5 * HOUR}),
    (apps.reconciled, causes.reconciler_does_not_start, {"UndeliveredRuns": HOUR}),
    (apps.ingest, causes.handler_rejects, {"DeadLettersExpiring": 7 * DAY + HOUR}),
    (apps.ingest, causes.notifications_are_off, {"IngestDifferences": DAY}),
    (apps.with_short_retention, causes.database_is_down, {"FrequentFailures": 2}),
    (apps.ingest, causes.reconciliation_does_not_start, {"JobFailing": 20}),
    (apps.ingest, causes.queue_fills_with_hidden_messages, {"WorkAge": 3}),
    (apps.blocking_ingest, causes.handler_rejects, {"HalfOfRetention": 3 * HOUR + 16}),
]
"""Run with a single message, because they take days or don't depend on traffic. Each alarm has its latest minute."""


BUSY_INCIDENTS = [
    (apps.pipeline, causes.database_is_throttled, {"Failing": 6}),
    (apps.ingest, causes.database_is_throttled, {"Failing": 12}),
]
"""Run with one message a minute. Each alarm has its minute."""


UNLUCKY = [
    ("Your handler fails", 7, 0.75, (9, 16)),
    ("Your handler fails, with a `retry_for` of one day", 8, 0.76, (18, 32)),
    ("The database is down", 7, 0.35, (9, 16)),
    ("Payloads are deleted", 7, 0.75, (9, 16)),
]
"""The rows whose delay depends on the backoff's jitter, with their latest page at one message a minute and one an hour.

That page comes if a retry fails just too early to count as ``Failing``, and the later backoffs are as long as they can
be. So each row has the number of backoffs before that retry, and their jitter.
"""


OUTAGES = [
    (apps.pipeline, causes.database_is_down, ["Failing", "WorkAge"]),
    (apps.ingest, causes.database_is_down, ["Failing", *OF_RECONCILIATION, "WorkAge"]),
    (apps.pipeline, causes.handler_raises, ["Failing", *DEAD_LETTERS]),
    (apps.pipeline, causes.function_is_throttled, ["FunctionErrors"]),
    (apps.pipeline, causes.consumer_stops_after_working, ["ConsumerStopped", "WorkAge"]),
]
"""Run for two hours with the `UNEVEN` traffic. Each has all of its notifications, in order."""


def name_of(value):
    if isinstance(value, Incident):
        return f"{value.app.__name__}-{value.cause.__name__}"
    return getattr(value, "__name__", None)


def run(scene, cause, traffic, minutes, *, only=None, seed=0):
    """The pages since the incident's first message, which comes after every schedule has run, for each reading."""
    longest_interval = max((schedule.seconds for schedule in scene.account._schedules), default=0)
    scene.account.wait(seconds=longest_interval, minutes=5)
    cause(scene)
    start = scene.pager.minute
    scene.start_traffic(traffic, seed=seed)
    if minutes > 3 * DAY:  # Schedules run only once a day, until the last hours.
        scene.pager.sample_hourly()
        scene.account.wait(days=(minutes - 4 * HOUR) / DAY)
    scene.account.wait(minutes=start + minutes - scene.pager.minute)
    found = {reading: scene.pager.pages(only=only, reading=reading) for reading in READINGS}
    return {
        reading: [page._replace(minute=page.minute - start) for page in pages if page.minute > start]
        for reading, pages in found.items()
    }


def check(scene, incident, traffic):
    expected = incident.minutes[list(TRAFFIC).index(traffic)]
    minutes = expected + 2 if traffic == "one a minute" else incident.lasts
    by_reading = run(scene, incident.cause, traffic, minutes)

    is_over = traffic == "a single message" and not scene.queue.messages
    for pages in by_reading.values():
        assert min((page.minute for page in pages), default=None) == expected, pages
        if expected:
            assert (expected, incident.alarm, "ALARM", True) in pages
        if not is_over:
            assert [page for page in pages if page.state == "OK"] == []
    if traffic == "one an hour":
        assert sorted(page.alarm for page in by_reading[AS_ZERO]) == sorted([incident.alarm, *incident.also])


CASES = [
    (incident, traffic)
    for incident in INCIDENTS
    for traffic in TRAFFIC
    if EVERYTHING or incident.row or traffic == "one an hour"
]


@pytest.mark.parametrize("mode, incident, traffic", in_both_modes(CASES, every=5), ids=name_of)
def test_each_incident_triggers_the_expected_alarm_first_and_after_the_expected_delay(
    account, monkeypatch, incident, traffic
):
    check(Scene(account, monkeypatch, incident.app), incident, traffic)


@pytest.mark.parametrize("mode", [ONE_MESSAGE])
@pytest.mark.parametrize("traffic", [0, 1])
@pytest.mark.parametrize("row, early, jitter, latest", UNLUCKY)
def test_the_unluckiest_backoffs_delay_a_page_until_its_latest_minute(
    account, monkeypatch, *, row, early, jitter, latest, traffic
):
    (incident,) = (one for one in INCIDENTS if one.row == row)
    delay = Backoff.delay
    monkeypatch.setattr(Backoff, "delay", lambda self, count, _: delay(self, count, jitter if count <= early else 1))
    scene = Scene(account, monkeypatch, incident.app)
    for pages in run(scene, incident.cause, list(TRAFFIC)[traffic], latest[traffic] + 2, only=["Failing"]).values():
        assert [page.minute for page in pages] == [latest[traffic]]


@pytest.mark.parametrize("mode, traffic", in_both_modes(TRAFFIC))
@pytest.mark.parametrize("store_url", ["postgres"], indirect=True)
def test_read_only_postgres_database_triggers_the_failing_alarm(account, monkeypatch, store_url, traffic):
    incident = Incident(apps.pipeline, causes.postgres_is_read_only, "Failing", (6, 9, 9), ("WorkAge",))
    check(Scene(account, monkeypatch, incident.app, database_url=store_url), incident, traffic)


@pytest.mark.parametrize("mode, app, cause, deadlines", in_both_modes(SLOW_INCIDENTS, every=10), ids=name_of)
def test_incident_with_only_one_message_triggers_each_expected_alarm_within_its_time_limit(
    account, monkeypatch, app, cause, deadlines
):
    scene = Scene(account, monkeypatch, app)
    for pages in run(scene, cause, "a single message", max(deadlines.values()), only=deadlines).values():
        in_time = {one.alarm for one in pages if one.state == "ALARM" and one.minute <= deadlines[one.alarm]}
        assert in_time == set(deadlines), pages


@pytest.mark.parametrize("mode, app, cause, deadlines", in_both_modes(BUSY_INCIDENTS), ids=name_of)
def test_incident_with_steady_traffic_triggers_each_expected_alarm(account, monkeypatch, app, cause, deadlines):
    if account.mode == THREADS:  # each throttled thread advances the one clock, so their order would change the minutes
        monkeypatch.setattr("claim_check.consume.group_pool.ThreadPoolExecutor", HereAndNow)
    scene = Scene(account, monkeypatch, app)
    for pages in run(scene, cause, "one a minute", max(deadlines.values()), only=deadlines).values():
        assert [(one.alarm, one.minute) for one in pages] == list(deadlines.items())


UNEVEN = [("one every ten minutes", 0), *(("random arrivals", seed) for seed in range(effort(10, sample=1)))]


@pytest.mark.parametrize("mode", [ONE_MESSAGE])
@pytest.mark.parametrize("traffic, seed", UNEVEN)
@pytest.mark.parametrize("app, cause, alarms", OUTAGES, ids=name_of)
def test_an_outage_pages_once_per_alarm_and_sends_no_ok(account, monkeypatch, *, app, cause, alarms, traffic, seed):
    for pages in run(Scene(account, monkeypatch, app), cause, traffic, 2 * HOUR, seed=seed).values():
        expected = [(alarm, "ALARM") for alarm in alarms]
        # A schedule times the first of these two, and the traffic times the second, so either can come first.
        is_race = traffic == "random arrivals" and alarms[-2:] == ["ReconciliationStopped", "WorkAge"]
        swapped = [*expected[:-2], *reversed(expected[-2:])]
        assert [(page.alarm, page.state) for page in pages] in ([expected, swapped] if is_race else [expected])
        assert pages[0].minute <= 30


@pytest.mark.parametrize("mode", MODES)
def test_a_six_hour_outage_pages_once(account, monkeypatch):
    scene = Scene(account, monkeypatch, apps.retrying_for_a_day)
    end_outage = account.fail("dynamodb", code="InternalServerError", status=500)
    for _ in range(3):
        scene.send()
        account.wait(minutes=2)
    account.wait(hours=6)
    for look_back in (0, 2, 5):
        assert [(page.alarm, page.state) for page in scene.pager.pages(look_back=look_back)] == [("Failing", "ALARM")]

    end_outage()
    account.wait(minutes=80)
    assert [(page.alarm, page.state) for page in scene.pager.pages()] == [("Failing", "ALARM"), ("Failing", "OK")]


@pytest.mark.parametrize("mode", [ONE_MESSAGE])
@pytest.mark.parametrize(
    "cause", [causes.handler_rejects, causes.handler_rejects_after_an_idle_night, causes.an_id_is_reused], ids=name_of
)
def test_a_message_that_is_dead_lettered_at_once_pages_once(account, monkeypatch, cause):
    for pages in run(Scene(account, monkeypatch, apps.pipeline), cause, "a single message", 2 * HOUR).values():
        assert [(page.alarm, page.state) for page in pages] == [("DeadLetters", "ALARM")]


@pytest.mark.parametrize("mode", [ONE_MESSAGE])
def test_a_message_that_sqs_moves_pages_although_the_consumer_has_never_reported(account, monkeypatch):
    scene = Scene(account, monkeypatch, apps.pipeline)
    scene.queue.properties["RedrivePolicy"]["maxReceiveCount"] = 1
    by_reading = run(scene, causes.function_is_throttled_from_the_start, "a single message", 30)
    assert account.metrics == []
    assert [page.alarm for page in by_reading[AS_BLANK]] == ["DeadLetters"]


@pytest.mark.parametrize("mode", [ONE_MESSAGE])
def test_a_function_that_has_never_run_pages_when_it_is_throttled(account, monkeypatch):
    """Under the other reading, this needs Lambda to report zero errors. `make test-aws` checks that either holds."""
    scene = Scene(account, monkeypatch, apps.pipeline)
    by_reading = run(scene, causes.function_is_throttled_from_the_start, "a single message", 30)
    assert by_reading[AS_ZERO] == [(19, "FunctionErrors", "ALARM", True)]


@pytest.mark.parametrize("mode", [ONE_MESSAGE])
def test_a_conflict_among_other_dead_letters_pages_unless_they_have_just_paged(account, monkeypatch):
    scene = Scene(account, monkeypatch, apps.pipeline)
    causes.an_id_is_reused(scene)
    scene.queue.send({"MessageBody": "hello"})
    account.wait(minutes=10)
    for minutes in (10, 70, 5):
        scene.send()
        account.wait(minutes=minutes)

    pages = [(page.alarm, page.state) for page in scene.pager.pages()]
    new = [("NewDeadLetters", state) for state in ("ALARM", "OK", "ALARM")]
    assert pages == [("DeadLetters", "ALARM"), *new]
    assert re.search(r"\b3\b.*Conflict|Conflict.*\b3\b", account.cli("dlq list").output)


@pytest.mark.parametrize("mode", [ONE_MESSAGE])
def test_a_consumer_that_stops_during_a_long_wait_pages_although_work_age_is_on(account, monkeypatch):
    def wait(*_):
        raise RetryLater("not yet", seconds=15 * 60, waiting=True)

    scene = Scene(account, monkeypatch, apps.pipeline)
    scene.work = wait
    scene.send()
    account.wait(hours=2)
    assert [page.alarm for page in scene.pager.pages()] == ["WorkAge"]

    causes.consumer_stops(scene)
    scene.start_traffic("one every ten minutes")
    account.wait(minutes=15 + 26)  # the rest of the wait, and the alarm's window
    assert scene.pager.pages(only=["ConsumerStopped"]) != []


def test_the_dlq_expiry_alarm_fires_three_days_ahead_even_for_an_old_message(account, monkeypatch):
    scene = Scene(account, monkeypatch, apps.pipeline)
    scene.pager.sample_hourly()
    dlq = scene.shop.dlq
    scene.send()
    (message,) = scene.queue.messages
    message.sent_at -= scene.queue.retention - 60
    message.receives = scene.queue.properties["RedrivePolicy"]["maxReceiveCount"]
    for _ in range(3):
        account.wait(days=1)
        assert dlq.receive(1, visibility_seconds=3 * 3600) == [message]
    account.wait(days=4)

    assert message.sent_at + dlq.retention - account.clock.now() >= 3 * 86_400
    assert scene.pager.pages(only=["DeadLettersExpiring"]) == [(7 * DAY, "DeadLettersExpiring", "ALARM", True)]


def test_every_kind_of_failure_alarm_is_tested_with_a_simulated_incident():
    """The reference's table is generated from the constructs."""
    reference = (DOCS / "reference" / "metrics.md").read_text(encoding="utf-8")
    kinds = dict(re.findall(r"^\| \[(\w+)\]\(\.\./runbook\.md#alarm-(\w+)\)", reference, re.MULTILINE))
    tested = {alarm for incident in INCIDENTS for alarm in (incident.alarm, *incident.also)}
    tested |= {alarm for *_, deadlines in SLOW_INCIDENTS + BUSY_INCIDENTS for alarm in deadlines}
    untested = set(kinds.values()) - {kinds.get(alarm) for alarm in tested}
    assert untested == set(), "Fix: add an incident that fires the alarm to INCIDENTS or SLOW_INCIDENTS."


def test_the_monitoring_page_documents_the_tested_alarm_delays():
    page = (DOCS / "operate" / "monitoring.md").read_text(encoding="utf-8")
    rows = [line for line in page.splitlines() if line.startswith("| ") and "#alarm-" in line]
    latest = {one.row: one.minutes[:2] for one in INCIDENTS} | {row: minutes for row, *_, minutes in UNLUCKY}
    cells = [(one.row, one.alarm, *(f"{minutes} min" for minutes in latest[one.row])) for one in INCIDENTS if one.row]
    cells.append(("Dead letters are left to expire", "DeadLettersExpiring", "7 days", "7 days"))
    assert rows == [
        f"| {incident} | [{alarm}](../runbook.md#alarm-{alarm.lower()}) | {busy} | {quiet} |"
        for incident, alarm, busy, quiet in cells
    ]
