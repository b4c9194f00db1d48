"""With ``retry_for``, the queue has enough retention and receives for a message to survive each kind of outage."""

import json
import re
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk import Duration
from aws_cdk import aws_sqs as sqs
from aws_cdk.assertions import Annotations, Match, Template
from aws_cdk.aws_lambda_event_sources import SqsEventSource

from claim_check.spec.limits import DEFAULT_RETRY_SECONDS
from claim_check.testing.world import queue_limits
from claim_check_cdk import (
    ClaimCheckPipeline,
    FifoOptions,
    InvalidSettingsError,
    MessageQueue,
    S3Ingest,
    WebhookDelivery,
)
from stacks.settings import Settings
from tests.support import ingest_world
from tests.support.harness import Fakes, documents
from tests.support.outages import KINDS, LONGEST, SHORTEST, Outage, poll_until_empty
from tests.support.pages import EXAMPLES, template_of
from tests.support.templates import (
    all_errors_of,
    errors_of,
    flags,
    imported_queue,
    make_function,
    make_stack,
    only,
    resources,
    warnings_of,
    without_function,
)

pytestmark = pytest.mark.slow

DAY = 86_400
HANDLER = "invoices.handler:handle"
PACKAGE = EXAMPLES / "first_pipeline" / "invoices"
FIFO = FifoOptions(on_poison="dead-letter")
LONGEST_TIMEOUT = Duration.minutes(30)


def pipeline(stack: cdk.Stack, **arguments: Any) -> ClaimCheckPipeline:
    return ClaimCheckPipeline(stack, "Tested", handler=HANDLER, handler_package=PACKAGE, **arguments)


@dataclass(frozen=True)
class Deployed:
    """What a template says about a consumer and its queue."""

    queue: dict[str, Any]
    timeout: int
    variables: dict[str, Any]
    work_age: str

    def create_queue(self, world: Any, url: str, dlq: str) -> None:
        count = self.queue["RedrivePolicy"]["maxReceiveCount"]
        world.queue.create(dlq)
        world.queue.create(url, visibility_timeout=self.queue["VisibilityTimeout"], dlq=dlq, max_receive_count=count)

    def settings(self, prefix: str = "CLAIM_CHECK_") -> dict[str, Any]:
        names = ("retry_for_seconds", "max_attempts", "visibility_seconds")
        return {name: int(self.variables.get(prefix + name.upper(), 0)) for name in names}

    def world(self) -> Fakes:
        world = Fakes(fifo=self.queue.get("FifoQueue", False))
        self.create_queue(world, world.queue_url, world.dlq_url)
        return world


@cache
def deployed(minutes: int | None, *, fifo: bool = False, timeout: int = 180, ingest: bool = False) -> Deployed:
    stack = make_stack(bare=True)
    arguments: dict[str, Any] = {
        "retry_for": None if minutes is None else Duration.minutes(minutes),
        "timeout": Duration.seconds(timeout),
        "fifo": FIFO if fifo else None,
        "retention": Duration.days(6) if (minutes or 0) > 60 else None,
    }
    if ingest:
        handlers: dict[str, Any] = {"apply_put": HANDLER, "apply_delete": HANDLER, "handler_package": PACKAGE}
        S3Ingest(stack, "Tested", reconcile=False, **handlers, **arguments)
    else:
        pipeline(stack, **arguments)
    template = Template.from_stack(stack)
    (queue,) = (one for one in resources(template, "AWS::SQS::Queue").values() if "RedrivePolicy" in one)
    (function,) = (one for one in resources(template, "AWS::Lambda::Function").values() if "Environment" in one)
    alarms = resources(template, "AWS::CloudWatch::Alarm")
    (work_age,) = (alarm["Metrics"][0]["Expression"] for name, alarm in alarms.items() if "WorkAge" in name)
    return Deployed(queue, function["Timeout"], function["Environment"]["Variables"], work_age)


def effects_after_outage(deployment: Deployed, kind: str, seconds: int, fraction: float) -> list[int]:
    world = deployment.world()
    sent = [world.send() for _ in range(3)]
    outage = Outage(world, kind, seconds, timeout=deployment.timeout)
    consumer = world.consumer(outage.handle, random=lambda: fraction, **deployment.settings())
    poll_until_empty(world, consumer, timeout=deployment.timeout)
    assert world.clock.now() > outage.ends_at or world.queue.messages(world.dlq_url)
    effects = [world.effects(one) for one in sent]
    assert len(world.queue.messages(world.dlq_url)) == effects.count(0)
    return effects


@pytest.mark.parametrize("fraction", [SHORTEST, LONGEST])
@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("kind", KINDS)
def test_an_outage_of_ten_minutes_dead_letters_nothing(kind: str, fraction: float, *, fifo: bool) -> None:
    assert effects_after_outage(deployed(10, fifo=fifo, timeout=30), kind, 600, fraction) == [1, 1, 1]


@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("kind", KINDS)
def test_by_default_an_outage_as_long_as_retry_for_dead_letters_nothing(kind: str, *, fifo: bool) -> None:
    assert effects_after_outage(deployed(None, fifo=fifo), kind, DEFAULT_RETRY_SECONDS, SHORTEST) == [1, 1, 1]


def test_a_ten_minute_outage_dead_letters_every_message_when_the_retry_period_is_zero() -> None:
    assert effects_after_outage(deployed(0), "dependency", 600, LONGEST) == [0, 0, 0]


@pytest.mark.parametrize("kind", ["dependency", "retry-after", "inbox", "crash", "inbox after the gate"])
def test_every_message_is_processed_exactly_once_after_a_12_hour_outage(kind: str) -> None:
    assert effects_after_outage(deployed(12 * 60), kind, 12 * 3600, SHORTEST) == [1, 1, 1]


def test_a_fifo_message_behind_nine_poison_messages_still_survives_an_outage() -> None:
    deployment = deployed(60, fifo=True)
    world = deployment.world()
    *poison, good = (world.send() for _ in range(10))
    outages: list[Outage] = []

    def handle(message: Any, tx: Any) -> None:
        if message.message_id != good.envelope.message_id:
            raise ValueError
        if not outages:
            outages.append(Outage(world, "dependency", 3600))
        outages[0].strike()
        documents(message, tx)

    poll_until_empty(world, world.consumer(handle, random=lambda: SHORTEST, **deployment.settings()))
    assert world.dead_lettered() == [(one.sqs_message_id, "HandlerFailed") for one in poison]
    assert world.effects(good) == 1


@pytest.mark.parametrize("minutes, kind", [(10, "dependency"), (10, "retry-after"), (10, "s3"), (12 * 60, "crash")])
def test_s3_ingest_recovers_from_an_outage_that_lasts_the_whole_retry_period(minutes: int, kind: str) -> None:
    deployment = deployed(minutes, ingest=True)
    world: Any = ingest_world.IngestWorld()
    deployment.create_queue(world, ingest_world.QUEUE, ingest_world.DLQ)
    world.notify(world.bucket.put("key", b"content"))
    outage = Outage(world, kind, minutes * 60)

    def put(*arguments: Any) -> None:
        outage.strike()
        ingest_world.apply_put(*arguments)

    ingester = world.ingester(put, **deployment.settings("CLAIM_CHECK_INGEST_"))
    poll_until_empty(world, ingester, timeout=deployment.timeout)
    assert list(world.target()) == ["key"]
    assert world.clock.now() > outage.ends_at


@pytest.mark.parametrize("minutes", [None, 0])
@pytest.mark.parametrize("timeout", [180, 900, 1800])
def test_the_default_needs_no_more_of_a_standard_queue_than_no_retry_period(minutes: int | None, timeout: int) -> None:
    made = deployed(minutes, timeout=timeout)
    assert made.settings()["retry_for_seconds"] == (DEFAULT_RETRY_SECONDS if minutes is None else 0)
    assert (made.queue["RedrivePolicy"]["maxReceiveCount"], made.queue["MessageRetentionPeriod"]) == (57, 4 * DAY)


@pytest.mark.parametrize("options", [{}, {"fifo": True}, {"ingest": True}], ids=["standard", "fifo", "ingest"])
@pytest.mark.parametrize("timeout", [900, 901, 1800])
def test_the_receives_of_a_function_with_a_long_timeout_fit_the_default_retention(options: Any, timeout: int) -> None:
    queue = deployed(None, timeout=timeout, **options).queue
    assert queue["VisibilityTimeout"] == 5400
    assert queue["RedrivePolicy"]["maxReceiveCount"] * 5400 < queue["MessageRetentionPeriod"]


@pytest.mark.parametrize("minutes, errors", [(None, 0), (90, 0), (89, 1)])
def test_a_timeout_of_30_minutes_needs_a_visibility_timeout_of_90(minutes: int | None, errors: int) -> None:
    stack = make_stack(bare=True)
    queue = MessageQueue(stack, "Q", visibility_timeout=minutes and Duration.minutes(minutes))
    pipeline(stack, queue=queue, timeout=Duration.minutes(30), alarms=False)
    assert ["at least 5400 s" in text for _, text in all_errors_of(stack)] == [True] * errors
    assert queue.visibility_timeout.to_minutes() == (minutes or 90)


def with_handler(stack: cdk.Stack, **options: Any) -> None:
    pipeline(stack, timeout=LONGEST_TIMEOUT, alarms=False, **options)


def with_own_function(stack: cdk.Stack, **options: Any) -> None:
    function = make_function(stack, timeout=LONGEST_TIMEOUT, memory_size=512)
    without_function(stack, timeout=LONGEST_TIMEOUT, **options).add_consumer(function)


def with_own_mapping(stack: cdk.Stack, **options: Any) -> None:
    made = without_function(stack, timeout=LONGEST_TIMEOUT, **options)
    function = make_function(stack, timeout=LONGEST_TIMEOUT, memory_size=512, environment=made.consumer_environment())
    made.grant_worker(function)
    function.add_event_source(SqsEventSource(made.queue.queue, report_batch_item_failures=True))


def source_queue_in(stack: cdk.Stack) -> Any:
    (queue,) = (
        one for one in resources(Template.from_stack(stack), "AWS::SQS::Queue").values() if "RedrivePolicy" in one
    )
    return queue


@pytest.mark.parametrize("fifo", [None, FIFO], ids=["standard", "fifo"])
@pytest.mark.parametrize(
    "build, of_queue",
    [(with_handler, {"function_timeout": LONGEST_TIMEOUT}), (with_own_function, {}), (with_own_function, None)],
)
def test_a_computed_visibility_timeout_fits_a_function_with_a_long_timeout(
    build: Any, of_queue: Any, fifo: Any
) -> None:
    stack = make_stack(bare=True)
    options = {"fifo": fifo} if of_queue is None else {"queue": MessageQueue(stack, "Q", fifo=fifo, **of_queue)}
    build(stack, **options)
    queue = source_queue_in(stack)
    assert queue["VisibilityTimeout"] == 5400
    assert queue["RedrivePolicy"]["maxReceiveCount"] * 5400 < queue["MessageRetentionPeriod"]
    function = only(Template.from_stack(stack), "AWS::Lambda::Function")
    assert function["Environment"]["Variables"]["CLAIM_CHECK_VISIBILITY_SECONDS"] == "5400"


@pytest.mark.parametrize("build", [with_handler, with_own_function, with_own_mapping])
def test_a_chosen_visibility_timeout_must_let_such_a_functions_messages_reach_the_dlq(build: Any) -> None:
    def errors(seconds: int, days: int) -> list[tuple[str, str]]:
        stack = make_stack(bare=True)
        times = {"visibility_timeout": Duration.seconds(seconds), "retention": Duration.days(days)}
        build(stack, queue=MessageQueue(stack, "Q", function_timeout=LONGEST_TIMEOUT, **times))
        return all_errors_of(stack)

    ((rule, text),) = errors(3 * 3600, days=4)
    assert rule == "message-retention"
    assert "visibility_timeout=Duration.seconds(5400), or a retention of 8 days" in text
    assert errors(5400, days=4) == errors(3 * 3600, days=8) == []


@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("build", [with_handler, with_own_function])
def test_an_imported_queue_needs_only_90_minutes_for_a_long_timeout(build: Any, fifo: bool) -> None:
    stack = make_stack(bare=True)
    build(stack, queue=imported_queue(stack, fifo=fifo))
    (warning,) = warnings_of(stack, "imported-queue")
    assert "a visibility timeout of at least 5400 s" in warning


@pytest.mark.parametrize("build", [with_handler, with_own_function])
def test_retry_for_with_a_long_timeout_requires_a_retention(build: Any) -> None:
    retry_for = Duration.minutes(30)
    with pytest.raises(InvalidSettingsError, match="Fix: pass retention=") as raised:
        build(make_stack(bare=True), retry_for=retry_for)
    (advised,) = re.findall(r"retention=Duration\.seconds\((\d+)\)", str(raised.value))
    stack = make_stack(bare=True)
    build(stack, retry_for=retry_for, retention=Duration.seconds(int(advised)))
    queue = source_queue_in(stack)
    assert queue["RedrivePolicy"]["maxReceiveCount"] * queue["VisibilityTimeout"] <= queue["MessageRetentionPeriod"]


def test_a_workers_queue_keeps_six_times_its_timeout() -> None:
    """The payloads' retention depends on it."""
    stack = make_stack(bare=True)
    without_function(stack, timeout=LONGEST_TIMEOUT)
    assert source_queue_in(stack)["VisibilityTimeout"] == 3 * 3600


@pytest.mark.parametrize("fifo", [None, FIFO, FifoOptions(on_poison="block")])
@pytest.mark.parametrize("create", [pipeline, without_function])
def test_a_default_message_queue_supports_the_default(create: Any, fifo: FifoOptions | None) -> None:
    stack = make_stack(bare=True)
    made = create(stack, queue=MessageQueue(stack, "Q", fifo=fifo, function_timeout=Duration.minutes(3)))
    assert made.queue.retention_plan().source == (14 if fifo else 4) * DAY
    assert all_errors_of(stack) == []


def test_a_default_message_queue_supports_the_default_with_a_short_timeout() -> None:
    stack = make_stack(bare=True)
    pipeline(stack, queue=MessageQueue(stack, "Q"), timeout=Duration.seconds(10))
    assert all_errors_of(stack) == []


def test_the_count_that_is_advised_for_a_plain_fifo_queue_supports_the_default() -> None:
    def errors(count: int | None) -> list[tuple[str, str]]:
        stack = make_stack(bare=True)
        dlq = sqs.Queue(stack, "Dlq", fifo=True)
        redrive = sqs.DeadLetterQueue(queue=dlq, max_receive_count=count) if count else None
        queue = sqs.Queue(stack, "Q", fifo=True, visibility_timeout=Duration.minutes(18), dead_letter_queue=redrive)
        pipeline(stack, queue=queue)
        return all_errors_of(stack)

    assert "max_receive_count=220)" in str(errors(None))
    assert errors(220) == []


@pytest.mark.parametrize("retry_for, seconds", [(None, None), (Duration.minutes(1), "60")])
def test_on_the_emulator_only_attempts_count_by_default(retry_for: Duration | None, seconds: str | None) -> None:
    made = without_function(make_stack(bare=True, context={"claim-check:local": "true"}), retry_for=retry_for)
    assert made.consumer_environment().get("CLAIM_CHECK_RETRY_FOR_SECONDS") == seconds


def test_a_retention_that_is_too_short_for_the_default_is_rejected() -> None:
    stack = make_stack(bare=True)
    pipeline(stack, retention=Duration.minutes(20))
    (error,) = errors_of(stack, "retry-retention")
    assert f"retry_for = {DEFAULT_RETRY_SECONDS // 60} min" in error
    assert "Duration.seconds(0) turns off" in error
    made = pipeline(make_stack(bare=True), retention=Duration.minutes(20), retry_for=Duration.seconds(0))
    assert made.queue.retention_plan().source == 1200


@pytest.mark.parametrize(
    "create, minutes, timeout, options, deployed_by_0_21",
    [
        (pipeline, 15, 15, {}, 399_600),
        (pipeline, 15, 15, {"max_attempts": 20}, 480_600),
        (pipeline, 24 * 60, 3, {}, 802_440),
        (pipeline, 24 * 60, 15, {}, 14 * DAY),
        (pipeline, 24 * 60, 15, {"dead_letter_retention": Duration.days(7)}, 7 * DAY),
        (without_function, 8 * 60, 6 * 60, {}, 900_000),
    ],
)
def test_a_retention_above_the_default_must_be_passed(
    create: Any, minutes: int, timeout: int, options: dict[str, Any], deployed_by_0_21: int
) -> None:
    options = {"retry_for": Duration.minutes(minutes), "timeout": Duration.minutes(timeout), **options}
    with pytest.raises(InvalidSettingsError, match=rf"pass retention=Duration.seconds\({deployed_by_0_21}\)"):
        create(make_stack(bare=True), **options)
    made = create(make_stack(bare=True), retention=Duration.seconds(deployed_by_0_21), **options)
    assert made.queue.retention_plan().source == deployed_by_0_21


@pytest.mark.parametrize("ingest", [False, True])
def test_the_age_alarm_follows_retry_for(*, ingest: bool) -> None:
    assert "(age >= 3600)" in deployed(10, ingest=ingest).work_age
    assert f"(age >= {12 * 3600 + 900})" in deployed(12 * 60, ingest=ingest).work_age


def test_sqs_dead_letters_a_message_before_it_expires_even_if_the_function_cannot_start() -> None:
    queue = deployed(12 * 60).queue
    until_moved = queue["RedrivePolicy"]["maxReceiveCount"] * queue["VisibilityTimeout"]
    assert 4 * DAY < until_moved <= queue["MessageRetentionPeriod"]


@pytest.mark.parametrize("dlq_days", [14, 7])
def test_a_shorter_period_is_advised_if_no_retention_outlasts_the_receives(dlq_days: int) -> None:
    options = {"timeout": Duration.minutes(15), "dead_letter_retention": Duration.days(dlq_days)}
    with pytest.raises(InvalidSettingsError) as raised:
        pipeline(make_stack(bare=True), retry_for=Duration.days(1), **options)
    seconds, hours = map(int, re.search(r"seconds\((\d+)\).* retry_for to (\d+) h", str(raised.value)).groups())
    made = pipeline(
        make_stack(bare=True),
        retry_for=Duration.hours(hours),
        retention=Duration.seconds(seconds),
        **options,
    )
    assert 0.9 * seconds < made.queue.max_receive_count * 6 * 15 * 60 <= seconds


def test_a_fifo_queue_keeps_messages_as_long_as_its_dead_letter_queue_allows() -> None:
    for minutes in (None, 0, 60):
        assert deployed(minutes, fifo=True).queue["MessageRetentionPeriod"] == 14 * DAY
    made = pipeline(
        make_stack(bare=True),
        retry_for=Duration.hours(1),
        fifo=FIFO,
        dead_letter_retention=Duration.days(7),
    )
    assert made.queue.retention_plan().source == 7 * DAY


def own_queue(stack: cdk.Stack, count: int) -> sqs.Queue:
    redrive = sqs.DeadLetterQueue(queue=sqs.Queue(stack, "Dead"), max_receive_count=count)
    return sqs.Queue(stack, "Own", dead_letter_queue=redrive, visibility_timeout=Duration.minutes(18))


@pytest.mark.parametrize(
    "hours, arguments, expected",
    [
        (6, lambda stack: {"queue": MessageQueue(stack, "Q", function_timeout=Duration.minutes(3))}, "count=182"),
        (6, lambda stack: {"queue": own_queue(stack, 181)}, "maxReceiveCount = 181: must be at least 182"),
        (6, lambda _: {"retention": Duration.hours(8)}, "= 8 h: must be at least 12 h"),
        (6, lambda stack: {"queue": imported_queue(stack), "retention": Duration.hours(8)}, "at least 12 h"),
    ],
)
def test_a_queue_that_would_end_the_retries_early_is_rejected(hours: int, arguments: Any, expected: str) -> None:
    stack = make_stack(bare=True)
    pipeline(stack, retry_for=Duration.hours(hours), **arguments(stack))
    (error,) = errors_of(stack, "receive-count|retry-retention")
    assert f"retry_for = {hours} h" in error
    assert expected in error


def test_retries_that_need_more_receives_than_sqs_allows_are_rejected() -> None:
    with pytest.raises(InvalidSettingsError, match=r"retry_for = 12 h: .*SQS allows 1000"):
        pipeline(make_stack(bare=True), retry_for=Duration.hours(12), fifo=FIFO)


def test_the_receive_count_that_the_error_suggests_is_accepted() -> None:
    stack = make_stack(bare=True)
    assert pipeline(stack, retry_for=Duration.hours(6), queue=own_queue(stack, 182)).queue.max_receive_count == 182


def test_setting_a_retry_period_causes_a_warning_when_a_worker_or_an_imported_queue_is_used() -> None:
    stack = make_stack(bare=True)
    ClaimCheckPipeline(stack, "Worker", retry_for=Duration.hours(6), retention=Duration.days(14))
    pipeline(stack, retry_for=Duration.hours(6), queue=imported_queue(stack))
    warnings = Annotations.from_stack(stack)
    warnings.has_warning("/Stack/Worker", Match.string_like_regexp("guaranteed only for errors.*every 20 s"))
    warnings.has_warning("/Stack/Tested/Queue", Match.string_like_regexp("maxReceiveCount of at least 239"))


def test_the_retries_example_sets_retry_for(tmp_path: Path) -> None:
    template = template_of(EXAMPLES / "retries" / "app.py", tmp_path)
    assert f'"CLAIM_CHECK_RETRY_FOR_SECONDS": "{DEFAULT_RETRY_SECONDS}"' in json.dumps(template)


def test_retry_for_is_included_in_the_environment_variables_for_a_worker() -> None:
    made = ClaimCheckPipeline(make_stack(bare=True), "Worker", retry_for=Duration.minutes(10))
    assert made.consumer_environment()["CLAIM_CHECK_RETRY_FOR_SECONDS"] == "600"


def test_webhook_delivery_rejects_retry_for_and_suggests_retry_delays() -> None:
    arguments: dict[str, Any] = {"retry_for": Duration.hours(1)}
    with pytest.raises(InvalidSettingsError, match="pass retry_delays"):
        WebhookDelivery(make_stack(bare=True), "Webhooks", **arguments)


@pytest.mark.parametrize("environment, seconds", [("development", None), ("production", 1800)])
def test_the_example_stacks_retry_longer_in_production(environment: str, seconds: int | None) -> None:
    app = cdk.App(context={**flags(), "claim-check:environment": environment})
    retry_for = Settings.from_context(app.node).retry_for
    assert (retry_for and retry_for.to_seconds()) == seconds


@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize("minutes, in_test", [(None, 0), (None, DEFAULT_RETRY_SECONDS), (40, 2400)])
def test_the_test_kit_has_the_limits_of_a_pipelines_queue(minutes: int | None, in_test: int, *, fifo: bool) -> None:
    stack = make_stack(bare=True)
    pipeline(stack, fifo=FIFO if fifo else None, retry_for=minutes and Duration.minutes(minutes))
    queues = Template.from_stack(stack).find_resources("AWS::SQS::Queue").values()
    (queue,) = (one["Properties"] for one in queues if "RedrivePolicy" in one["Properties"])
    limits = queue_limits(fifo=fifo, retry_for_seconds=in_test)
    assert limits == (queue["MessageRetentionPeriod"], queue["RedrivePolicy"]["maxReceiveCount"])


# --- Fewer attempts than the default retry_for makes ------------------------------------------------------------------


def ingest(stack: cdk.Stack, **arguments: Any) -> S3Ingest:
    return S3Ingest(stack, "Tested", apply_put=HANDLER, apply_delete=HANDLER, handler_package=PACKAGE, **arguments)


@pytest.mark.parametrize(
    "build, attempts, fifo", [(pipeline, 1, None), (pipeline, 4, None), (without_function, 2, FIFO), (ingest, 1, None)]
)
def test_a_low_max_attempts_is_rejected_without_retry_for(build: Any, attempts: int, fifo: Any) -> None:
    with pytest.raises(InvalidSettingsError, match=r"retry_for=Duration\.seconds\(0\)") as raised:
        build(make_stack(bare=True), max_attempts=attempts, fifo=fifo)
    assert [mistake.argument for mistake in raised.value.mistakes] == ["max_attempts"]


@pytest.mark.parametrize(
    "arguments",
    [
        {"max_attempts": 5},
        {"max_attempts": 1, "retry_for": Duration.seconds(DEFAULT_RETRY_SECONDS)},
        {"max_attempts": 1, "fifo": FifoOptions(on_poison="block")},
    ],
)
def test_other_attempt_limits_keep_their_time_for_retries(arguments: dict[str, Any]) -> None:
    variables = without_function(make_stack(bare=True), **arguments).consumer_environment()
    assert variables["CLAIM_CHECK_RETRY_FOR_SECONDS"] == str(DEFAULT_RETRY_SECONDS)


def test_the_advised_retry_for_of_zero_gives_a_single_attempt() -> None:
    stack = make_stack(bare=True)
    variables = without_function(stack, max_attempts=1, retry_for=Duration.seconds(0)).consumer_environment()
    deployment = Deployed(source_queue_in(stack), 180, variables, "")
    world = deployment.world()
    world.send()
    calls = []

    def fail(message: Any, _: Any) -> None:
        calls.append(message)
        raise ConnectionError

    poll_until_empty(world, world.consumer(fail, **deployment.settings()), timeout=180)
    assert (len(calls), len(world.queue.messages(world.dlq_url))) == (1, 1)
