"""Each incident triggers its alarm in time, and no alarm returns to OK while the incident lasts."""

import re
from collections.abc import Callable
from dataclasses import dataclass

import pytest

from tests.support.effort import EVERYTHING
from tests.support.pages import DOCS
from tests.support.paging import apps, causes
from tests.support.paging.scene import TRAFFIC, Scene
from tests.support.serial_executor import HereAndNow
from tests.support.simulation.modes import MODES, THREADS, in_both_modes

HOUR = 60
DAY = 24 * HOUR


@dataclass
class Incident:
    """A cause, and the alarm that pages first.

    Attributes:
        minutes: From the first message until that page, for each kind of `TRAFFIC`. None means that nobody is paged.
        also: Other alarms that are in ALARM by the end, at one message an hour.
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


INCIDENTS = [
    Incident(
        apps.pipeline,
        causes.handler_raises,
        "LongRetries",
        (5, 5, 5),
        ("NewDeadLetters", "DeadLetters"),
        row="Your handler fails",
    ),
    Incident(apps.without_retry_period, causes.handler_raises, "NewDeadLetters", (1, 1, 1), ("DeadLetters",)),
    Incident(
        apps.pipeline, causes.handler_raises_after_an_old_dead_letter, "LongRetries", (5, 5, 5), ("NewDeadLetters",)
    ),
    Incident(
        apps.without_retry_period,
        causes.handler_raises_after_an_old_dead_letter,
        "NewDeadLetters",
        (1, 1, 1),
        row="A message is dead-lettered, even if the DLQ already has messages",
    ),
    Incident(
        apps.retrying_for_a_day,
        causes.handler_raises,
        "LongRetries",
        (63, 63, 63),
        row="Your handler fails, with a `retry_for` of one day",
    ),
    Incident(apps.blocking, causes.handler_rejects, "GroupBlocked", (1, 1, 1), row="A message blocks its FIFO group"),
    Incident(apps.pipeline, causes.handler_crashes, "FunctionErrors", (2, 4, 4), ("HandlerCrashed",)),
    Incident(apps.pipeline, causes.import_is_broken, "FunctionErrors", (2, 2, 2), row="Your handler can't be imported"),
    Incident(apps.retrying_for_a_day, causes.condition_fails, "CommitFailed", (6, 9, 9)),
    Incident(
        apps.pipeline,
        causes.consumer_stops,
        "ConsumerStopped",
        (26, 26, 26),
        ("QueueAge",),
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
        apps.pipeline,
        causes.function_is_throttled,
        "FunctionThrottles",
        (3, 37, 37),
        row="Lambda throttles the consumer",
    ),
    Incident(
        apps.pipeline,
        causes.database_is_down,
        "Unavailable",
        (6, 9, 9),
        ("WorkAge",),
        row="The database is down",
    ),
    Incident(apps.pipeline, causes.database_is_denied, "Unavailable", (6, 9, 9)),
    Incident(apps.pipeline, causes.database_is_throttled, "Unavailable", (6, 9, 9)),
    Incident(apps.worker, causes.database_is_down, "Unavailable", (6, 9, 9)),
    Incident(apps.pipeline, causes.bucket_is_denied, "AccessDenied", (1, 1, 1)),
    Incident(apps.pipeline, causes.payloads_are_deleted, "MissingPayload", (1, 1, 1), row="Payloads are deleted"),
    Incident(apps.pipeline, causes.payloads_are_overwritten, "ChecksumMismatch", (1, 1, 1)),
    Incident(apps.pipeline, causes.lifecycle_is_shortened, "PayloadRetention", (1, 1, 1)),
    Incident(apps.pipeline, causes.handler_finds_another_claim, "ClaimMismatch", (1, 1, 1)),
    Incident(apps.pipeline, causes.claims_name_another_bucket, "UntrustedReference", (1, 1, 1)),
    Incident(apps.pipeline, causes.last_years_messages_are_replayed, "Stale", (1, 1, 1)),
    Incident(apps.pipeline, causes.an_id_is_reused, "Conflict", (1, 1, 1)),
    Incident(apps.pipeline, causes.a_stranger_sends_text, "InvalidEnvelope", (1, 1, 1)),
    Incident(apps.pipeline, causes.producer_is_deployed_first, "UnsupportedVersion", (1, 1, 1)),
    Incident(
        apps.producers,
        causes.producer_function_is_denied,
        "PublishFailed",
        (2, 61, None),
        row="A producer function can't publish",
    ),
    Incident(apps.producers, causes.producer_function_does_not_start, "FunctionErrors", (2, 61, None)),
    Incident(apps.own_producer, causes.own_function_is_denied, "PublishFailed", (2, 61, None)),
    Incident(apps.producers, causes.uploads_do_not_start, "FunctionErrors", (2, 61, None)),
    Incident(apps.producers, causes.uploads_cannot_reach_s3, "ApiErrors", (2, 61, None)),
    Incident(
        apps.routes,
        causes.key_is_disabled,
        "SubscriptionTopicLostEvents",
        (1, 1, 1),
        ("SubscriptionBusLostEvents", "LoadFromDropLostEvents"),
    ),
    Incident(apps.outbox, causes.relay_is_denied, "OutboxLag", (7, 7, 7), row="An outbox can't send", lasts=20),
    Incident(apps.ingest, causes.handler_raises, "LongRetries", (5, 5, 5), ("NewDeadLetters", "IngestDeadLetters")),
    Incident(apps.ingest, causes.consumer_stops, "ConsumerStopped", (26, 26, 26), ("QueueAge",)),
    Incident(apps.blocking_ingest, causes.handler_rejects, "GroupBlocked", (1, 1, 1), ("IngestAge",)),
    Incident(apps.ingest, causes.bucket_is_denied, "IngestAccessDenied", (1, 1, 1)),
    Incident(apps.ingest, causes.database_is_down, "Unavailable", (6, 9, 9)),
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
        causes.schedules_are_disabled,
        "ReconciliationStopped",
        (56, 56, 56),
        row="An `S3Ingest` no longer reconciles",
    ),
]

SLOW_INCIDENTS = [
    (apps.pipeline, causes.queue_fills_with_hidden_messages, {"InFlight": 3}),
    (apps.blocking, causes.handler_rejects, {"HalfOfRetention": 3 * HOUR + 16}),
    (apps.webhooks, causes.endpoint_is_down, {"NewDeadLetters": 80}),
    (apps.producers, causes.asynchronous_requests_fail, {"UndeliveredRequests": 3}),
    (apps.outbox, causes.schedules_are_disabled, {"OutboxLag": 5}),
    (apps.outbox, causes.relay_is_denied, {"OutboxLag": 7, "OutboxFailed": 44}),
    (apps.outbox, causes.relay_falls_behind, {"OutboxStreamAge": 3}),
    (apps.monitored, causes.failing_message_is_purged, {"StuckWork": 3 * HOUR}),
    (apps.monitored, causes.handler_rejects, {"DeadLetterRetention": 11 * DAY + HOUR}),
    (apps.archived, causes.schedules_are_disabled, {"ArchiveNotRunning": 3 * HOUR}),
    (apps.archived, causes.archive_is_denied, {"ArchiveFailed": 13 * DAY + HOUR, "ArchiveBehind": 13 * DAY + HOUR}),
    (apps.reconciled, causes.payloads_are_deleted, {"DeadPointers": DAY}),
    (apps.reconciled, causes.messages_are_purged, {"UnknownPayloads": 4 * DAY + 4 * HOUR}),
    (apps.reconciled, causes.schedules_are_disabled, {"ReconciliationOverdue": 5 * HOUR}),
    (apps.ingest, causes.handler_rejects, {"DeadLettersExpiring": 7 * DAY + HOUR}),
    (apps.ingest, causes.notifications_are_off, {"IngestDifferences": DAY}),
    (apps.with_short_retention, causes.database_is_down, {"FrequentFailures": 2}),
    (apps.ingest, causes.reconciliation_does_not_start, {"ReconcilerUndeliveredRuns": 20}),
    (apps.ingest, causes.queue_fills_with_hidden_messages, {"InFlight": 3}),
    (apps.ingest, causes.s3_sends_a_new_kind_of_event, {"UnknownEvents": 1}),
    (apps.ingest, causes.ingesters_compete, {"LedgerConflicts": 5}),
    (apps.blocking_ingest, causes.handler_rejects, {"HalfOfRetention": 3 * HOUR + 16}),
]
"""Run with a single message, because they take days or don't depend on traffic. Each alarm has its latest minute."""


BUSY_INCIDENTS = [
    (apps.pipeline, causes.database_is_throttled, {"FrequentFailures": 6, "InboxThrottles": 10}),
    (apps.ingest, causes.database_is_throttled, {"LedgerThrottles": 10, "Unavailable": 12}),
]
"""Run with one message a minute, because these alarms need steady traffic. Each alarm has its minute."""


def name_of(value):
    if isinstance(value, Incident):
        return f"{value.app.__name__}-{value.cause.__name__}"
    return getattr(value, "__name__", None)


def run(scene, cause, traffic, minutes, only=None):
    """The changes since the incident's first message, which comes after every schedule has run."""
    longest_interval = max((schedule.seconds for schedule in scene.account._schedules), default=0)
    scene.account.wait(seconds=longest_interval, minutes=5)
    cause(scene)
    start = scene.pager.minute
    scene.start_traffic(traffic)
    if minutes > 3 * DAY:  # Schedules run only once a day, until the last hours.
        scene.pager.sample_hourly()
        scene.account.wait(days=(minutes - 4 * HOUR) / DAY)
    scene.account.wait(minutes=start + minutes - scene.pager.minute)
    changes = scene.pager.changes(only=only)
    return [change._replace(minute=change.minute - start) for change in changes if change.minute > start]


def check(scene, incident, traffic):
    expected = incident.minutes[list(TRAFFIC).index(traffic)]
    minutes = expected + 2 if traffic == "one a minute" else incident.lasts
    pages = [change for change in run(scene, incident.cause, traffic, minutes) if change.notifies]

    assert min((page.minute for page in pages), default=None) == expected, pages
    if expected:
        assert (expected, incident.alarm, "ALARM", True) in pages
    if traffic == "one an hour":
        assert {page.alarm for page in pages} >= set(incident.also)
    is_over = traffic == "a single message" and not scene.queue.messages
    if not is_over:
        assert [page for page in pages if page.state == "OK"] == []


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


@pytest.mark.parametrize("mode, traffic", in_both_modes(TRAFFIC))
@pytest.mark.parametrize("store_url", ["postgres"], indirect=True)
def test_read_only_postgres_database_triggers_the_unavailable_alarm(account, monkeypatch, store_url, traffic):
    incident = Incident(apps.pipeline, causes.postgres_is_read_only, "Unavailable", (6, 9, 9))
    check(Scene(account, monkeypatch, incident.app, database_url=store_url), incident, traffic)


@pytest.mark.parametrize("mode, app, cause, deadlines", in_both_modes(SLOW_INCIDENTS, every=10), ids=name_of)
def test_incident_with_only_one_message_triggers_each_expected_alarm_within_its_time_limit(
    account, monkeypatch, app, cause, deadlines
):
    changes = run(Scene(account, monkeypatch, app), cause, "a single message", max(deadlines.values()), only=deadlines)
    in_time = {one.alarm for one in changes if one.state == "ALARM" and one.minute <= deadlines[one.alarm]}
    assert in_time == set(deadlines), changes


@pytest.mark.parametrize("mode, app, cause, deadlines", in_both_modes(BUSY_INCIDENTS), ids=name_of)
def test_incident_with_steady_traffic_triggers_each_expected_alarm(account, monkeypatch, app, cause, deadlines):
    if account.mode == THREADS:  # each throttled thread advances the one clock, so their order would change the minutes
        monkeypatch.setattr("claim_check.consume.batch.ThreadPoolExecutor", HereAndNow)
    changes = run(Scene(account, monkeypatch, app), cause, "one a minute", max(deadlines.values()), only=deadlines)
    assert [(one.alarm, one.minute) for one in changes] == list(deadlines.items())


@pytest.mark.parametrize("mode", MODES)
def test_a_six_hour_outage_pages_once_per_alarm(account, monkeypatch):
    scene = Scene(account, monkeypatch, apps.retrying_for_a_day)
    end_outage = account.fail("dynamodb", code="InternalServerError", status=500)
    for _ in range(3):
        scene.send()
        account.wait(minutes=2)
    account.wait(hours=6)
    # FrequentFailures covers only young messages. By the time it returns to OK, Unavailable has taken over.
    during = [("FrequentFailures", "ALARM"), ("Unavailable", "ALARM"), ("FrequentFailures", "OK")]
    for look_back in (0, 2, 5):
        assert [(page.alarm, page.state) for page in scene.pager.pages(look_back=look_back)] == during

    end_outage()
    account.wait(minutes=80)
    assert {page.alarm: page.state for page in scene.pager.pages()} == {"FrequentFailures": "OK", "Unavailable": "OK"}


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
    tested = {re.sub(r"^\w+(?=Function|Undelivered)", "", alarm) for alarm in tested}  # without a function's prefix
    untested = set(kinds.values()) - {kinds.get(alarm) for alarm in tested}
    healthy = {"redriverunning"}  # a redrive is no incident
    assert untested == healthy, "Fix: add an incident that fires the alarm to INCIDENTS or SLOW_INCIDENTS."


def test_the_monitoring_page_documents_the_tested_alarm_delays():
    page = (DOCS / "operate" / "monitoring.md").read_text(encoding="utf-8")
    rows = [line for line in page.splitlines() if line.startswith("| ") and "#alarm-" in line]
    cells = [(one.row, one.alarm, *(f"{minutes} min" for minutes in one.minutes[:2])) for one in INCIDENTS if one.row]
    cells.append(("Dead letters are left to expire", "DeadLettersExpiring", "7 days", "7 days"))
    assert rows == [
        f"| {incident} | [{alarm}](../runbook.md#alarm-{alarm.lower()}) | {busy} | {quiet} |"
        for incident, alarm, busy, quiet in cells
    ]
