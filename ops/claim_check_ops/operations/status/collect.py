"""Reads the state of all deployed components from AWS, and runs `checks` on it."""

from __future__ import annotations

import heapq
import re
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import chain, islice
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple, Self, cast

from botocore.exceptions import BotoCoreError, ClientError

from claim_check import inbox_stores
from claim_check.aws.account import is_not_found
from claim_check.dead_letters.bucket import S3DeadLetterArchive
from claim_check.errors import ClaimCheckError, InvalidSetting, Unavailable
from claim_check.inbox import InboxRow
from claim_check.inbox import Status as RowStatus
from claim_check.messages.delivery import queue_name
from claim_check.metrics import METRIC_DIMENSION, METRIC_NAMESPACE, Metric
from claim_check.outbox import wiring
from claim_check.outbox.rows import OutboxRow, own_destinations
from claim_check.settings import ConsumerSettings, IngestSettings, RelaySettings, WebhookSettings
from claim_check.spec.backoff import DEFAULT_BACKOFF
from claim_check.spec.limits import DEFAULT_STUCK_SECONDS
from claim_check.spec.tables import InboxState, OutboxState, is_database_url
from claim_check.webhooks.table import DynamoDbEndpoints
from claim_check_ops.discovery import components as deployed
from claim_check_ops.discovery.catalog import UNNAMED, Target, discover
from claim_check_ops.discovery.file_routes import RouteFault, route_faults
from claim_check_ops.discovery.inventory import (
    DeployedFunction,
    Inventory,
    NoDeployment,
    settings_of,
    unreadable,
    why_unreadable,
)
from claim_check_ops.operations.alarm_topics import ALARM_SECTION, notifications, topic_faults
from claim_check_ops.operations.dlq.announcement import Running, running
from claim_check_ops.operations.events import lookup
from claim_check_ops.operations.events.lookup import some_completed_rows
from claim_check_ops.operations.status import checks
from claim_check_ops.operations.status.facts import (
    MAX_ROWS,
    WINDOW,
    WINDOW_MINUTES,
    Alarm,
    EventSourceMapping,
    FailedRead,
    FunctionFacts,
    Metrics,
    OutboxFacts,
    QueueFacts,
    unsent_since,
)
from claim_check_ops.operations.status.minute_cache import once_a_minute
from claim_check_ops.operations.status.model import Component, Finding, Status
from claim_check_ops.shell import aws
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import counted, iso
lazy from claim_check.sql.connecting import database
lazy from claim_check.sql.migrations import is_pending
lazy from claim_check.sql.outbox import PostgresOutbox

if TYPE_CHECKING:
    from mypy_boto3_cloudwatch import CloudWatchClient
    from mypy_boto3_cloudwatch.type_defs import MetricDataQueryTypeDef
    from mypy_boto3_sqs import SQSClient


type _Deployments = Sequence[deployed.Component[Any]]


MAX_ENDPOINTS: Final = 20
"""The maximum number of webhook endpoints to show for each table. Those with the most failures are chosen."""

OWN_QUEUE: Final = re.compile(r"-(?!20\d\d[01]\d[0-3]\d)[0-9A-F]{8}(\.fifo)?$")  # a date is no hash
"""Matches the hash suffix that `MessageQueue` gives to source queue names. CloudFormation names the other queues."""

_UNFINISHED: Final[tuple[InboxState, ...]] = ("IN_PROGRESS", "FAILED", "DEAD_LETTERING")
_UNSENT: Final[tuple[OutboxState, ...]] = ("FAILED", "PENDING")


_THREADS: Final = 16

_WAITS: Final = b"""
    SELECT extract(epoch FROM pg_postmaster_start_time())::text,
        waiting.pid, holder.pid, holder.usename, holder.application_name
    FROM pg_stat_activity AS waiting
    CROSS JOIN unnest(pg_blocking_pids(waiting.pid)) AS blocking (pid)
    JOIN pg_stat_activity AS holder ON holder.pid = blocking.pid
    WHERE waiting.datname = current_database() AND starts_with(waiting.application_name, 'claim-check')
        AND waiting.query_start < now() - %s * interval '1 second' AND cardinality(pg_blocking_pids(holder.pid)) = 0
"""


class ParallelReads:
    """A context manager that runs reads in background threads, and waits for all of them on exit."""

    def __init__(self) -> None:
        self._pool = ThreadPoolExecutor(_THREADS)
        self._started: list[str] = []
        self._errors: dict[str, str] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._pool.shutdown()

    def start[**Arguments, Value](
        self, what: str, read: Callable[Arguments, Value], /, *args: Arguments.args, **kwargs: Arguments.kwargs
    ) -> Future[Value | None]:
        """Call ``read`` in a background thread, so that one failed read doesn't hide the other results.

        If AWS rejects the request or doesn't respond, the future's result is None, and the error is listed in `failed`.
        ``what`` labels the error in that list, for example ``"queue"``, and must be unique.
        """

        def run() -> Value | None:
            try:
                return read(*args, **kwargs)
            except (ClaimCheckError, ClientError, BotoCoreError) as error:
                self._errors[what] = aws.without_credentials(str(error))
                return None

        self._started.append(what)
        return self._pool.submit(copy_context().run, run)  # the context holds the caller's `MinuteCache`

    @property
    def failed(self) -> list[FailedRead]:
        """The reads that failed, in the order in which they were started."""
        return [FailedRead(what, self._errors[what]) for what in self._started if what in self._errors]


@dataclass(frozen=True, slots=True, kw_only=True)
class Region:
    """The AWS clients and Region-wide data that are needed to read a component's state.

    ``mappings`` is None if the event source mappings couldn't be read.
    """

    sqs: SQSClient
    cloudwatch: CloudWatchClient
    mappings: Sequence[EventSourceMapping] | None
    stuck_after: float
    archive_of: Callable[[str], str | None] = lambda _: None
    """A function that returns the archive bucket for a dead-letter queue's URL."""
    is_one_function: bool = False
    """Whether ``--function`` was passed. Finding an archive lists all functions, so that then needs a reason."""


def collect_status(
    target: Target = UNNAMED, *, stack: str | None = None, stuck_after: float = DEFAULT_STUCK_SECONDS
) -> Status:
    catalog = discover() if stack is None else discover({})
    inventory = catalog.inventory
    whole_account = stack is None and target.is_empty and not catalog.is_limited_by_shell()
    stacks = [] if stack is None else _with_nested(inventory, stack)
    if stacks:
        functions = [function for name in stacks for function in catalog.functions(name)]
        deployments, unread = deployed.components_among(functions), unreadable(functions)
        if not (deployments or unread):
            raise NoDeployment(f"Stack {stack} has no consumer, outbox, or other component. Fix: name another stack")
    else:
        deployments = catalog.all(target)
        unread = unreadable(inventory.functions) if whole_account else []
    cloudwatch = aws.client("cloudwatch")
    sqs = aws.client("sqs")

    with ParallelReads() as account_reads:
        account_id = account_reads.start("account", lambda: str(aws.client("sts").get_caller_identity()["Account"]))
        alarms = account_reads.start("alarms", read_alarms, cloudwatch)
        mappings = account_reads.start("event source mappings", _read_mappings, inventory)
    account = account_id.result() or "unknown"
    region = Region(
        sqs=sqs,
        cloudwatch=cloudwatch,
        mappings=mappings.result(),
        stuck_after=stuck_after,
        archive_of=partial(catalog.archive_bucket, target=target),
        is_one_function=target.function is not None,
    )

    with ParallelReads() as component_reads:
        started = _start_components(component_reads, deployments, region)
        if whole_account and not unread:  # an unread function's queues and rows would look like leftovers
            with suppress(InvalidSetting):  # reported by the component's own read
                started += _start_leftovers(component_reads, deployments, region)
    components = [component for read in started for component in read.result() or ()]
    components += map(_unread_function, unread)

    names = {resource.get("PhysicalResourceId") for name in stacks for resource in inventory.stack_resources(name)}
    components += _add_alarms(components, alarms.result() or (), lambda alarm: whole_account or alarm.name in names)
    with ParallelReads() as topic_reads:
        if alarms.result() is not None:  # otherwise, the same error would be reported twice
            in_scope = None if whole_account else names | {component.name for component in components}
            components += topic_reads.start("alarm topics", _silent_topics, in_scope).result() or ()
    if failed_reads := account_reads.failed + component_reads.failed + topic_reads.failed:
        components.append(Component(kind="account", name=account, findings=list(checks.unknown(failed_reads))))
    components.sort(key=attrgetter("rank"))
    return Status(account=account, region=sqs.meta.region_name, at=iso(time.time()), components=components)


def _with_nested(inventory: Inventory, stack: str) -> list[str]:
    return [stack, *(name for nested in inventory.nested_stacks(stack) for name in _with_nested(inventory, nested))]


def _unread_function(function: DeployedFunction) -> Component:
    finding = Finding(why_unreadable(function), severity="unknown")
    return Component(kind="function", name=str(function.name), function=function.name, findings=[finding])


def _start_components(
    reads: ParallelReads, deployments: _Deployments, region: Region
) -> list[Future[list[Component] | None]]:
    """Start the checks of the components and their databases. A future's result is None if its read failed."""
    started = [
        reads.start(f"{one.settings_class.__name__} of {one.function.deployed_name}", read_component, one, region)
        for one in deployments
    ]
    urls = [value for value in _variable_values(deployments) if value.startswith("postgres") and is_database_url(value)]
    started.append(reads.start("locks", locks, *urls))
    started.append(reads.start("migrations", pending_migrations, urls))
    return started


def _start_leftovers(
    reads: ParallelReads, deployments: _Deployments, region: Region
) -> list[Future[list[Component] | None]]:
    first_functions = [one.function for one in deployments]
    consumers = settings_of(ConsumerSettings, first_functions)
    relays = settings_of(RelaySettings, first_functions)
    used = {queue_name(value) for value in _variable_values(deployments)}
    started = [reads.start("queues of removed pipelines", unread_queues, region.sqs, region.cloudwatch, used)]
    for number, table in enumerate({consumer.inbox_table for consumer in consumers}, start=1):
        started.append(reads.start(f"former consumers of inbox {number}", _former_consumers, table, consumers))
    for number, table in enumerate({relay.table for relay in relays}, start=1):
        started.append(reads.start(f"former destinations of outbox {number}", _former_destinations, table, relays))
    return started


def _add_alarms(
    components: Iterable[Component], alarms: Iterable[Alarm], is_in_scope: Callable[[Alarm], bool]
) -> list[Component]:
    """Add each alarm to its component's findings, and return new components for the other alarms in scope."""
    by_name = defaultdict[str, list[Alarm]](list)
    for alarm in alarms:
        by_name[alarm.component].append(alarm)
    for component in components:
        component.findings += checks.active_alarms(by_name.pop(component.name, []))
    return [
        Component(kind="alarm", name=name, findings=findings)
        for name, others in by_name.items()
        if (findings := list(checks.active_alarms(filter(is_in_scope, others))))
    ]


# --- Deployed components --------------------------------------------------------------------------------------------


def read_component(deployment: deployed.Component[Any], region: Region) -> list[Component]:
    settings, first, option = deployment.settings, deployment.function, deployment.selector
    if isinstance(settings, WebhookSettings):
        return _read_endpoints(settings, first.name, option)
    name = settings.service or (settings.name if isinstance(deployment, deployed.Reconciler) else deployment.short_name)
    component = Component(kind=deployment.noun, name=name, function=first.name, worker=first.worker)
    function_names = [function.name for function in deployment.functions if function.name]
    if isinstance(settings, ConsumerSettings | IngestSettings):
        queue_facts = _read_queue(settings, name, function_names, region, option)
        queue_facts = replace(queue_facts, log_group=first.log_group, continues_by=_read_skips(queue_facts))
        _set_queue_numbers(component, queue_facts)
        findings = checks.check_queue(queue_facts)
    elif isinstance(settings, RelaySettings):
        outbox_facts = _read_outbox(settings, function_names, region, option)
        if outbox_facts.rows is not None:
            component.waiting = len(outbox_facts.pending_rows)
            component.dead = len(outbox_facts.failed_rows)
            ages = (outbox_facts.now - unsent_since(row) for row in outbox_facts.pending_rows)
            component.oldest_seconds = max(ages, default=None)
        findings = checks.check_outbox(outbox_facts)
    else:
        findings = checks.check_functions(_read_scheduled_functions(function_names, region))
    component.findings = sorted(findings, key=attrgetter("severity"))
    return [component]


def _read_queue(
    settings: ConsumerSettings | IngestSettings, service: str, functions: Sequence[str], region: Region, option: str
) -> QueueFacts:
    name_of_queue = queue_name(settings.queue_url)
    dlq_url = settings.dlq_url
    dlq_name = queue_name(dlq_url or "")
    with ParallelReads() as reads:
        metrics = reads.start(
            "metrics", read_metrics, region.cloudwatch, functions, queue=name_of_queue, dlq=dlq_name, service=service
        )
        queue = reads.start("queue", aws.get_queue, region.sqs, settings.queue_url)
        dlq = reads.start("dead-letter queue", lambda: aws.get_queue(region.sqs, dlq_url) if dlq_url else None)
        rows = reads.start("inbox", _read_inbox, settings)
        redrives = reads.start("redrives", lambda: redrives_of(region.sqs, dlq_url) if dlq_url else [])
        dead_rows = reads.start("causes of dead-lettered messages", _read_dead_rows, settings, dlq.result())
        faults = reads.start("route of dropped files", _read_route_faults, settings, queue.result())
    archived = _count_archived(settings, region) if dead_rows.result() or not region.is_one_function else 0
    return QueueFacts(
        settings=settings,
        functions=FunctionFacts(
            names=functions,
            metrics=metrics.result(),
            mappings=_mappings_between(name_of_queue, functions, region),
            failed_reads=reads.failed,
            selector=option,
        ),
        queue=queue.result(),
        dlq=dlq.result(),
        rows=rows.result() or (),
        dead_rows=dead_rows.result() or (),
        archived=archived,
        redrives=redrives.result() or (),
        route_faults=faults.result() or (),
        now=time.time(),
        stuck_after=region.stuck_after,
    )


def _read_skips(facts: QueueFacts) -> float | None:
    """Return the time by which the messages of recently skipped events will have left the queue, if there are any.

    Such a message stays until SQS delivers it again. The inbox is scanned only if that could explain a stalled queue.
    """
    settings = facts.settings
    if not isinstance(settings, ConsumerSettings) or not checks.skip_could_explain(facts):
        return None
    store = inbox_stores.inbox_table(settings.inbox_table)
    delay = DEFAULT_BACKOFF.cap
    rows = some_completed_rows(store, settings.consumer, after=facts.now - delay, max_rows=lookup.MAX_ROWS)
    return max((row.updated_at + delay for row in rows if row.status is RowStatus.SKIPPED), default=None)


def _read_inbox(settings: ConsumerSettings | IngestSettings) -> list[InboxRow]:
    if not isinstance(settings, ConsumerSettings):
        return []
    store = inbox_stores.inbox_table(settings.inbox_table)
    return _rows_in(_UNFINISHED, lambda state: store.open_rows(settings.consumer, state=state))


def _read_dead_rows(settings: ConsumerSettings | IngestSettings, dlq: aws.Queue | None) -> list[InboxRow]:
    """Read the rows of dead-lettered events. Receiving the messages instead would hide them from a redrive."""
    if not isinstance(settings, ConsumerSettings) or dlq is None:
        return []
    try:
        rows = inbox_stores.inbox_table(settings.inbox_table).open_rows(settings.consumer, state="DEAD_LETTERED")
        return [row.without_copy() for row in islice(rows, MAX_ROWS)]
    except ClaimCheckError:
        if dlq.total:
            raise
        return []  # with an empty DLQ, these rows could only produce a note


def _count_archived(settings: ConsumerSettings | IngestSettings, region: Region) -> int | None:
    """Count a DLQ's archived messages, or return None on failure, since permission to read the archive is optional."""
    dlq_url = settings.dlq_url
    if dlq_url is None:
        return 0
    try:
        bucket = region.archive_of(dlq_url)
        return S3DeadLetterArchive(aws.client("s3"), bucket).count(queue_name(dlq_url), MAX_ROWS) if bucket else 0
    except ClaimCheckError, ClientError, BotoCoreError:
        return None


def _read_route_faults(settings: ConsumerSettings | IngestSettings, queue: aws.Queue | None) -> list[RouteFault]:
    if not isinstance(settings, ConsumerSettings) or not settings.load_from or queue is None:
        return []
    return route_faults(queue.arn, settings.load_from)


def redrives_of(sqs: SQSClient, dlq_url: str) -> list[Running]:
    """Return a DLQ's running redrives. Return an empty list if the ``sqs:ListQueueTags`` permission is missing."""
    try:
        return running(sqs, dlq_url, now=time.time())
    except ClientError:
        return []


def _set_queue_numbers(component: Component, facts: QueueFacts) -> None:
    metrics = facts.metrics
    component.waiting = facts.waiting
    component.dead = facts.dead
    component.oldest_seconds = facts.oldest_seconds
    component.in_per_minute = sum(metrics.sent) / WINDOW_MINUTES if metrics.sent else None
    component.out_per_minute = sum(metrics.done) / WINDOW_MINUTES if metrics.done else None
    curves = {"in": metrics.sent, "waiting": metrics.visible, "done": metrics.done, "dead": metrics.dead}
    component.curves = {title: list(minutes) for title, minutes in curves.items() if minutes}


def _read_outbox(settings: RelaySettings, functions: Sequence[str], region: Region, option: str) -> OutboxFacts:
    store = wiring.outbox_table(settings.table)
    destinations = own_destinations(store, settings)

    def read(state: OutboxState) -> Iterable[OutboxRow]:
        is_delayed = state == "SCHEDULED"
        return store.due_rows(time.time(), destinations) if is_delayed else store.open_rows(state, destinations)

    with ParallelReads() as reads:
        metrics = reads.start("metrics", read_metrics, region.cloudwatch, functions)
        rows = reads.start("rows", _rows_in, (*_UNSENT, "SCHEDULED"), read)
    mappings = None
    if "://" not in settings.table:  # only DynamoDB has a stream
        mappings = _mappings_between(settings.table, functions, region)
    return OutboxFacts(
        functions=FunctionFacts(
            names=functions, metrics=metrics.result(), mappings=mappings, failed_reads=reads.failed, selector=option
        ),
        rows=rows.result(),
        now=time.time(),
    )


def _read_scheduled_functions(functions: Sequence[str], region: Region) -> FunctionFacts:
    with ParallelReads() as reads:
        metrics = reads.start("metrics", read_metrics, region.cloudwatch, functions)
    return FunctionFacts(names=functions, metrics=metrics.result(), mappings=None, failed_reads=reads.failed)


def _read_endpoints(settings: WebhookSettings, function: str | None, option: str) -> list[Component]:
    table = DynamoDbEndpoints(aws.client("dynamodb"), settings.table)
    endpoints = once_a_minute(
        settings.table, lambda: heapq.nlargest(MAX_ENDPOINTS, table.every(), key=attrgetter("failures"))
    )
    return [
        Component(
            kind="webhook",
            name=f"{endpoint.key}/{endpoint.endpoint_id}",
            function=function,
            findings=list(checks.failing_endpoint(endpoint, option)),
        )
        for endpoint in endpoints
    ]


# --- The account ----------------------------------------------------------------------------------------------------


def read_alarms(cloudwatch: CloudWatchClient) -> list[Alarm]:
    """Return the constructs' alarms that are in the ALARM state, except those whose actions are disabled."""
    alarms = []
    for alarm in aws.listed(
        cloudwatch, "describe_alarms", "MetricAlarms", StateValue="ALARM", AlarmTypes=["MetricAlarm"]
    ):
        description = alarm.get("AlarmDescription", "")
        if alarm.get("ActionsEnabled") and ALARM_SECTION in description:
            component = description.partition(": ")[0]
            runbook = description.rpartition(" ")[2]
            alarms.append(Alarm(name=alarm["AlarmName"], component=component, runbook=runbook))
    return alarms


def _silent_topics(names: Collection[str | None] | None) -> list[Component]:
    """Check the topics of the alarms and components with these names, or of all alarms."""
    actions = once_a_minute("alarm actions", notifications)
    actions = [one for one in actions if names is None or one.alarm in names or one.component in names]
    return [
        Component(
            kind="topic",
            name=fault.example.topic_name,
            findings=[Finding(fault.text, fault.command(), severity="problem" if fault.is_certain else "note")],
        )
        for fault in topic_faults(actions)
    ]


def _read_mappings(inventory: Inventory) -> list[EventSourceMapping]:
    return [
        EventSourceMapping(
            uuid=mapping["UUID"],
            function=mapping["FunctionArn"].split(":")[6],
            source_arn=mapping.get("EventSourceArn", ""),
            state=mapping.get("State"),
            batching_seconds=mapping.get("MaximumBatchingWindowInSeconds", 0),
        )
        for mapping in inventory.event_source_mappings
    ]


def _mappings_between(source: str, functions: Collection[str], region: Region) -> list[EventSourceMapping] | None:
    """Return the mappings from a queue or table to these functions, or None if they're unknown or it's a worker."""
    if region.mappings is None or not functions:
        return None
    return [
        mapping
        for mapping in region.mappings
        if mapping.function in functions and source in re.split("[:/]", mapping.source_arn)
    ]


# --- What removed components have left behind -----------------------------------------------------------------------


def unread_queues(sqs: SQSClient, cloudwatch: CloudWatchClient, used: Collection[str]) -> list[Component]:
    """Return the queues that still hold messages after their consumer was removed. ``used`` names the queues in use."""
    components = []
    # Without a page size, SQS returns only the first page.
    for url in aws.listed(sqs, "list_queues", "QueueUrls", PaginationConfig={"PageSize": 1000}):
        name = queue_name(url)
        if name in used or not OWN_QUEUE.search(name):
            continue
        try:
            queue = aws.get_queue(sqs, url)
        except ClaimCheckError as error:
            if isinstance(error.__cause__, ClientError) and is_not_found(error.__cause__):
                continue  # SQS still lists a queue for a while after its deletion
            raise
        if not queue.total:
            continue
        if findings := list(checks.unread_queue(queue, read_metrics(cloudwatch, queue=name))):
            components.append(Component(kind="queue", name=name, waiting=queue.total, findings=findings))
    return components


def _former_consumers(table: str, consumers: Iterable[ConsumerSettings]) -> list[Component]:
    """Return a status report entry for each consumer that is no longer deployed, but still has rows in an inbox."""
    present = {consumer.consumer for consumer in consumers if _address(consumer.inbox_table) == _address(table)}
    try:
        names = inbox_stores.inbox_table(table).consumers(rows=100) - present
    except ClaimCheckError:  # `grant_operator` doesn't allow scans, and other checks report an unreachable inbox
        return []
    return [Component(kind="consumer", name=name, findings=list(checks.renamed_consumer(present))) for name in names]


def _former_destinations(table: str, relays: Iterable[RelaySettings]) -> list[Component]:
    """Report each destination that has overdue or delayed messages in an outbox table, but no deployed relay."""
    store = wiring.outbox_table(table)
    present = {name for relay in relays if _address(relay.table) == _address(table) for name in relay.destinations}
    if store.shared:
        now = time.time()
        rows = [row for row in _rows_in(_UNSENT, store.open_rows) if checks.is_left_unsent(row, now)]
        for name in cast("PostgresOutbox", store).scheduled_destinations() - present:
            rows += islice(store.open_rows("SCHEDULED", [name]), MAX_ROWS)
    else:
        # The relay fails such a row once it's due. The index can't select by destination, so check the next ones.
        rows = once_a_minute(("scheduled", table), lambda: list(islice(store.open_rows("SCHEDULED"), MAX_ROWS)))
    unsent = Counter(row.destination for row in rows if row.destination not in present)
    return [
        Component(
            kind="outbox", name=f"destination {name}", dead=count, findings=list(checks.removed_destination(count))
        )
        for name, count in unsent.items()
    ]


# --- Helpers --------------------------------------------------------------------------------------------------------


def _rows_in[State, Row](states: Sequence[State], read: Callable[[State], Iterable[Row]]) -> list[Row]:
    def first_rows(state: State) -> list[Row]:
        return list(islice(read(state), MAX_ROWS))

    with ThreadPoolExecutor(len(states)) as pool:
        return list(chain.from_iterable(pool.map(first_rows, states)))


def _address(table: str) -> str:
    """Return a table's name, or a database's URL without the login and options, which can differ between its users.

    A URL without a host is returned in full, because only its options, such as a secret's ARN, identify the server.
    """
    address = re.sub(r"(?<=://)[^/]*@", "", table.partition("?")[0])
    return address if re.search(r"://[^/:]", address) else table


def _variable_values(deployments: _Deployments) -> set[str]:
    return {value for one in deployments for value in one.function.variables.values()}


# --- Metrics ---------------------------------------------------------------------------------------------------------


class _Query(NamedTuple):
    namespace: str
    metric: str
    statistic: Literal["Sum", "Maximum"]
    dimension: str
    value: str


def read_metrics(
    cloudwatch: CloudWatchClient, functions: Sequence[str] = (), *, queue: str = "", dlq: str = "", service: str = ""
) -> Metrics:
    errors = {name: _Query("AWS/Lambda", "Errors", "Sum", "FunctionName", name) for name in functions}
    dropped = {
        name: _Query("AWS/Lambda", "RecursiveInvocationsDropped", "Sum", "FunctionName", name) for name in functions
    }
    others = {
        "sent": _queue_query("NumberOfMessagesSent", "Sum", queue),
        "deleted": _queue_query("NumberOfMessagesDeleted", "Sum", queue),
        "received": _queue_query("NumberOfMessagesReceived", "Sum", queue),
        "empty_receives": _queue_query("NumberOfEmptyReceives", "Sum", queue),
        "oldest_age": _queue_query("ApproximateAgeOfOldestMessage", "Maximum", queue),
        "visible": _queue_query("ApproximateNumberOfMessagesVisible", "Maximum", queue),
        "in_flight": _queue_query("ApproximateNumberOfMessagesNotVisible", "Maximum", queue),
        "dead": _queue_query("ApproximateNumberOfMessagesVisible", "Maximum", dlq),
        "dead_lettered": _queue_query("NumberOfMessagesSent", "Sum", dlq),
        "self_triggered": _Query(METRIC_NAMESPACE, Metric.SELF_TRIGGERED, "Sum", METRIC_DIMENSION, service),
    }
    named = {field: query for field, query in others.items() if query.value}
    queries = (*errors.values(), *dropped.values(), *named.values())
    minutes = once_a_minute(queries, lambda: _fetch(cloudwatch, queries))
    return Metrics(
        errors={name: minutes[query] for name, query in errors.items()},
        dropped_invocations={name: minutes[query] for name, query in dropped.items()},
        **{field: minutes[query] for field, query in named.items()},
    )


def _queue_query(metric: str, statistic: Literal["Sum", "Maximum"], queue: str) -> _Query:
    return _Query("AWS/SQS", metric, statistic, "QueueName", queue)


def _fetch(cloudwatch: CloudWatchClient, queries: Sequence[_Query]) -> dict[_Query, list[float]]:
    """Return each query's per-minute values, from the start of the `WINDOW` to the last minute with data."""
    by_id = {f"m{index}": query for index, query in enumerate(queries)}
    now = datetime.now(UTC)
    start = (now - WINDOW).replace(second=0, microsecond=0)
    pages = cloudwatch.get_paginator("get_metric_data").paginate(
        MetricDataQueries=[_request(query_id, query) for query_id, query in by_id.items()],
        StartTime=start,
        EndTime=now,
        ScanBy="TimestampAscending",
    )
    by_minute = defaultdict[str, dict[int, float]](dict)
    for page in pages:
        for result in page["MetricDataResults"]:
            if (code := result.get("StatusCode")) in {"InternalError", "Forbidden"}:
                raise Unavailable(f"CloudWatch could not return {by_id[result['Id']].metric}: {code}")
            for at, value in zip(result["Timestamps"], result["Values"], strict=True):
                minute = (at - start) // timedelta(minutes=1)
                by_minute[result["Id"]][minute] = value
    return {query: _without_gaps(by_minute[query_id]) for query_id, query in by_id.items()}


def _request(query_id: str, query: _Query) -> MetricDataQueryTypeDef:
    return {
        "Id": query_id,
        "MetricStat": {
            "Metric": {
                "Namespace": query.namespace,
                "MetricName": query.metric,
                "Dimensions": [{"Name": query.dimension, "Value": query.value}],
            },
            "Period": 60,
            "Stat": query.statistic,
        },
    }


def _without_gaps(by_minute: Mapping[int, float]) -> list[float]:
    last_minute = max(by_minute, default=-1)
    return [by_minute.get(minute, 0.0) for minute in range(last_minute + 1)]


# --- PostgreSQL ------------------------------------------------------------------------------------------------------


class _Wait(NamedTuple):
    """A waiting claim-check session, and the session that holds the lock at the head of the wait chain.

    ``server`` is the PostgreSQL server's start time, which identifies the server.
    """

    server: str
    waiting_pid: int
    holder_pid: int
    holder_user: str
    holder_application: str


def locks(*urls: str, seconds: float = 10) -> list[Component]:
    """Return an entry for each server on which locks have blocked handlers for over ``seconds``.

    Several URLs can reach the same database, as different users or through a proxy. Every URL is queried, because a
    user can only see the waits of its own sessions.
    """
    with ThreadPoolExecutor() as pool:
        waits = set(chain.from_iterable(pool.map(partial(_read_waits, seconds=seconds), urls)))
    by_server = defaultdict[str, list[_Wait]](list)
    for wait in waits:
        by_server[wait.server].append(wait)
    return [
        Component(kind="database", name="PostgreSQL", findings=_holders(by_server[server]))
        for server in sorted(by_server)
    ]


def _read_waits(url: str, *, seconds: float) -> list[_Wait]:
    try:
        return [_Wait(*row) for row in database(url).execute(_WAITS, [seconds])]
    except ClaimCheckError:  # other checks report an unreachable database, and Aurora DSQL has no locks
        return []


def _holders(waits: Iterable[_Wait]) -> list[Finding]:
    counts = Counter(sorted((wait.holder_pid, wait.holder_user, wait.holder_application) for wait in waits))
    return [
        Finding(
            f"{counted(waiting, 'transaction waits', 'transactions wait')} for a lock of "
            f"process {pid} ({user}, {application or 'no application'})",
            f"psql -c 'SELECT pg_terminate_backend({pid})'",
        )
        for (pid, user, application), waiting in counts.most_common()
    ]


def pending_migrations(urls: Iterable[str]) -> list[Component]:
    with ThreadPoolExecutor() as pool:
        if not any(pool.map(_is_pending, set(urls))):
            return []
    finding = Finding("a schema migration is pending", suggest("db migrate"), severity="note")
    return [Component(kind="database", name="PostgreSQL", findings=[finding])]


def _is_pending(url: str) -> bool:
    try:
        return is_pending(database(url))
    except ClaimCheckError:  # other checks report an unreachable database
        return False
