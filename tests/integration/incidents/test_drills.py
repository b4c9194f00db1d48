"""Incidents: ``claim-check status`` names each, and the commands in its section of the runbook solve it."""

import json
import re
import shlex
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from claim_check import Event
from claim_check.aws import wiring
from claim_check.aws.session import Clients
from claim_check.metrics import METRIC_DIMENSION, METRIC_NAMESPACE, Metric
from claim_check.outbox import wiring as outbox_wiring
from claim_check.runtime import Runtime
from claim_check.settings import PRODUCER_OUTPUT, OutboxSettings, ProducerSettings, ReconciliationSettings
from claim_check_ops.local.monitoring import QueueMetrics
from tests.support.deployed import run_command
from tests.support.effort import effort
from tests.support.runbook import DAY_TO_DAY, commands, commands_in, erasure_commands, section
from tests.support.shop import Shop, order
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration


def follow(shop: Shop, heading: str, part: str, consumer: str = "orders", **names: str) -> str:
    """Run the one command in a part of a runbook section; returns its output."""
    (line,) = commands(heading, part)
    return run(shop, line, consumer, **names)


def run(shop: Shop, line: str, consumer: str = "orders", **names: str) -> str:
    """Run a command with its words in capitals replaced; returns its output.

    Commands of the AWS CLI and of the CDK are translated to the calls that they make.
    """
    match [names.get(word, word) for word in shlex.split(line)]:
        case ["claim-check", *words]:
            chosen = ["--consumer", consumer] if words[0] in {"dlq", "inbox"} else []
            done = run_command(shop.aws, *words, *chosen)
            assert done.returncode == 0 or words[0] == "status", done.stdout + done.stderr
            return done.stdout
        case ["aws", "lambda", "update-event-source-mapping", "--uuid", uuid, "--enabled" | "--no-enabled" as state]:
            shop.aws.lambda_.update_event_source_mapping(UUID=uuid, Enabled=state == "--enabled")
        case ["aws", "logs", "tail", "LOG_GROUP", "--since", "1h"]:
            return str(shop.aws.lambda_logs(shop.function(consumer)))
        case words:
            assert words == ["cdk", "deploy"]
            shop.deploy("handle")
    return ""


def named(shop: Shop, component: str, problem: str) -> str:
    """Wait until the status names a problem of its first component; returns the command that it suggests."""

    def command() -> str | None:
        status = shop.status()
        found = [one["command"] for one in status["findings"] if problem in one["what"] and one["about"] == component]
        assert not found or (status["healthy"], status["components"][0]["name"]) == (False, component)
        return found[0] if found else None

    return wait_until(command, what=f"{component}: {problem}", interval=2, timeout=120)


def test_the_runbook_clears_a_dlq_backlog_with_four_causes(shop: Shop) -> None:
    total = effort(1000, sample=100)
    percent = {"no price": 15, "no items": 4, "bad date": 1, "cancelled": 80}
    counts = Counter({cause: total * share // 100 for cause, share in percent.items()})
    shop.deploy("defective")
    shop.publish(*(order(f"o-{at}", cause, tenant=f"t-{at % 50}") for at, cause in enumerate(counts.elements())))
    shop.settle()
    assert named(shop, "shop/orders", f"dead-lettered messages: {total}").startswith("claim-check dlq list")
    listed = follow(shop, "Alarm DeadLetters", "Check")
    groups = re.findall(r"^(\d+) \w+: \S+ at __init__.py:\d+$", listed, re.MULTILINE)
    assert groups == [str(count) for _, count in counts.most_common()]
    assert len(listed.splitlines()) < 24
    QueueMetrics(shop.aws).emit()
    status = run_command(shop.aws, "status", "--consumer", "shop/orders").stdout
    assert re.findall(r"^ +(\d+) . (\w+) at __init__.py:\d+$", status, re.MULTILINE) == [
        (str(counts["cancelled"]), "Cancelled"),
        (str(counts["no price"]), "KeyError"),
        (str(counts["no items"]), "ZeroDivisionError"),
    ]
    assert f"and {counts['bad date']} more" in status
    assert ("/min in" in status, "/min out" in status) == (True, False)

    for line in commands_in(section("Delete dead-lettered messages", DAY_TO_DAY)):
        run(shop, line, CODE="Cancelled")
    shop.deploy("handle")
    for line in commands_in(section("Redrive a large backlog", DAY_TO_DAY)):
        if "--go" in line:
            run(shop, line, CODE="HandlerFailed")
    shop.settle()
    assert shop.applied() == {f"o-{at}": 1 for at in range(total - counts["cancelled"])}
    assert shop.status()["healthy"]


def test_one_command_covers_every_consumer_of_a_stack(large_shop: Shop) -> None:
    shop = large_shop
    shop.deploy("defective")
    shop.publish(order("o-1", "cancelled"))
    shop.settle()

    listed = run_command(shop.aws, "dlq", "list", "--json")
    assert listed.returncode == 0, listed.stderr
    orders, payments = json.loads(listed.stdout)["consumers"]
    assert (orders["name"], orders["error"], orders["selected"]) == ("shop/orders", None, 1)
    assert "--consumer shop/orders" in orders["groups"][0]["next"]
    assert payments == {"name": "shop/payments", "error": None}

    status = run_command(shop.aws, "status", "--stack", "shop", "--json")
    assert status.returncode == 1, status.stderr
    components = json.loads(status.stdout)["components"]
    assert (components[0]["name"], components[0]["dead"]) == ("shop/orders", 1)
    assert {one["name"] for one in components} == {one["name"] for one in shop.status()["components"]}
    assert run_command(shop.aws, "status", "--stack", "other").returncode == 2


def test_the_runbook_recovers_a_lagging_outbox(large_shop: Shop) -> None:
    shop = large_shop
    shop.aws.lambda_.update_event_source_mapping(UUID=shop.mapping("outboxRelay"), Enabled=False)
    settings, earlier = (
        OutboxSettings.from_environment(shop.variables("outboxRelay")),
        Runtime(now=lambda: time.time() - 300),
    )
    outbox = outbox_wiring.outbox(settings, clients=Clients(shop.aws.session), runtime=earlier)
    with outbox.transaction() as tx:
        for number in range(12):
            outbox.stage(order(f"o-{number}"), tx)
    named(shop, "shop/outbox", "12 committed messages have not been sent")
    assert shop.mapping("outboxRelay") in named(shop, "shop/outbox", "polling is off")
    assert follow(shop, "Alarm OutboxLag", "Check").count("PENDING") == 12
    follow(shop, "Alarm OutboxLag", "Fix", UUID=shop.mapping("outboxRelay"))
    wait_until(lambda: len(shop.applied()) == 12, what="the orders")
    assert set(shop.applied().values()) == {1}
    wait_until(lambda: shop.status()["healthy"], what="a healthy status", interval=2)


def test_the_runbook_recovers_missed_s3_events(large_shop: Shop) -> None:
    shop = large_shop
    aws, function = shop.aws, shop.function("filesReconciler")
    variables = shop.variables("filesReconciler") | ReconciliationSettings.to_environment(grace_seconds=0)
    bucket = ReconciliationSettings.from_environment(variables).bucket
    aws.s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={})
    aws.s3.put_object(Bucket=bucket, Key="first", Body=b"1")
    assert "Skipped 1 object newer than 15 min" in follow(shop, "Alarm IngestDifferences", "Check")

    aws.lambda_.update_function_configuration(FunctionName=function, Environment={"Variables": variables})
    aws.lambda_.invoke(FunctionName=function, Payload=b"{}")  # the daily run
    (logged,) = wait_until(lambda: aws.lambda_metrics(function), what="its metrics")
    extracted: Any = {  # as CloudWatch Logs does; the emulator evaluates the deployed alarm
        "MetricName": Metric.INGEST_DIFFERENCES,
        "Dimensions": [{"Name": METRIC_DIMENSION, "Value": logged[METRIC_DIMENSION]}],
        "Value": sum(logged[Metric.INGEST_DIFFERENCES]),
    }
    aws.cloudwatch.put_metric_data(Namespace=METRIC_NAMESPACE, MetricData=[extracted])
    assert named(shop, "shop/files", "IngestDifferences").endswith("#alarm-ingestdifferences")

    shop.settle("filesIngester")
    aws.s3.put_object(Bucket=bucket, Key="second", Body=b"2")
    assert "1 event was queued" in follow(shop, "Alarm IngestDifferences", "Fix")
    shop.settle("filesIngester")
    assert "2 objects. 0 new" in follow(shop, "Alarm IngestDifferences", "Check")


def test_the_runbook_erases_one_tenant_and_keeps_the_others(shop: Shop) -> None:
    shop.publish(
        order("1", "cancelled", sensitive=True), order("2", sensitive=True), order("3", tenant="other", sensitive=True)
    )
    shop.settle()
    named(shop, "shop/orders", "dead-lettered messages: 1")
    check, fix = erasure_commands()
    assert "Nothing was deleted" in run(shop, check)
    run(shop, fix)
    (left,) = shop.aws.s3.list_objects_v2(Bucket=shop.variables("orders")["CLAIM_CHECK_BUCKET"])["Contents"]
    assert "/other/" in left["Key"]
    assert shop.status()["healthy"]


def test_the_runbook_recovers_from_a_hanging_handler(shop: Shop) -> None:
    shop.deploy("hangs", timeout=4, max_attempts=2)
    shop.publish(order("o-1"))
    named(shop, "shop/orders", "the handler hangs or crashes")
    shop.settle()
    assert "about to time out" in follow(shop, "DeadlineExceeded", "Check")
    shop.deploy("handle")
    run(shop, "claim-check dlq redrive --reason DeadlineExceeded --go")
    shop.settle()
    assert shop.applied() == {"o-1": 1}


def test_the_runbook_recovers_from_a_handler_that_hangs_on_a_thread(shop: Shop) -> None:
    shop.deploy("hangs", timeout=4, max_attempts=2, one_message=False)
    shop.publish(order("o-1"))
    named(shop, "shop/orders", "the handler hangs or crashes")
    assert "o-1" in follow(shop, "HandlerCrashed", "Check")
    shop.settle()
    shop.deploy("handle")
    follow(shop, "HandlerCrashed", "Fix")
    shop.settle()
    assert shop.applied() == {"o-1": 1}
    assert [one for one in shop.status()["findings"] if "failed in the last" not in one["what"]] == []


def test_the_runbook_stops_a_handler_that_triggers_itself(shop: Shop) -> None:
    heading, function = "A handler triggers itself", shop.function("orders")

    def rounds() -> int:
        return sum(sum(one.get(Metric.SELF_TRIGGERED, [])) for one in shop.aws.lambda_metrics(function))

    shop.deploy("loops")
    shop.publish(order("o-1"))
    wait_until(lambda: rounds() >= 24, what="the loop", interval=0.5)
    QueueMetrics(shop.aws).emit()
    named(shop, "shop/orders", "the handler triggers itself")
    rates, *_ = re.findall(r"([\d.]+)/min in, ([\d.]+)/min out", follow(shop, heading, "Check"))
    assert min(map(float, rates)) >= 2, "the one message that was published would be 0.1"

    follow(shop, heading, "Fix", UUID=shop.mapping("orders"))
    shop.wait_until_visible("orders")
    shop.deploy("handle")
    follow(shop, "Alarm ConsumerStopped", "Fix", UUID=shop.mapping("orders"))
    shop.settle()
    assert list(shop.applied().values()) == [1]


def test_the_runbook_recovers_from_a_misspelled_handler_name(shop: Shop) -> None:
    shop.deploy("hnadle")
    shop.publish(order("o-1"))
    heading = "Alarm FunctionErrors"
    wait_until(lambda: "'shop:hnadle' cannot be imported" in follow(shop, heading, "Check"), what="the error")
    QueueMetrics(shop.aws).emit()
    assert named(shop, "shop/orders", "failed in the last 10 minutes").startswith("aws logs tail")
    with shop.between_attempts("orders"):
        follow(shop, heading, "Fix")
    shop.settle()
    assert shop.applied() == {"o-1": 1}


@contextmanager
def worker(shop: Shop, command: str) -> Iterator[None]:
    """Run a worker with the handler of the shop, and stop it as a container is stopped."""
    arguments = shlex.split(command.replace("MODULE:FUNCTION", "shop:handle"))[1:]
    with subprocess.Popen(
        [sys.executable, "-m", "claim_check_ops", *arguments],
        cwd=Path(__file__).parent,
        env=shop.aws.process_environment(),
        stdout=subprocess.DEVNULL,
    ) as process:
        try:
            yield
        finally:
            process.terminate()


def test_the_runbook_recovers_from_a_stopped_worker(workshop: Shop) -> None:
    """The emulator's clock cannot be set, so the metrics of each minute are dated back."""
    shop = workshop
    (output,) = (
        output["OutputValue"]
        for output in shop.aws.cloudformation.describe_stacks(StackName="workshop")["Stacks"][0]["Outputs"]
        if PRODUCER_OUTPUT in output["OutputKey"]
    )
    settings = ProducerSettings.from_environment(json.loads(output))
    producer = wiring.producer(settings, clients=Clients(shop.aws.session), runtime=Runtime())
    metrics = QueueMetrics(shop.aws)
    now = datetime.now(UTC)

    def minutes_pass(*minutes_ago: int) -> list[tuple[str, str]]:
        for minutes in minutes_ago:
            metrics.emit(at=now - timedelta(minutes=minutes))
        return [(finding["severity"], finding["what"]) for finding in shop.status()["findings"]]

    shop.aws.sqs.receive_message(QueueUrl=settings.queue_url, WaitTimeSeconds=0)  # its last poll
    producer.publish_batch([order(f"o-{at}") for at in range(20)])
    assert minutes_pass(7) == [], "it has polled in this minute"
    waiting = "and 20 messages are waiting"
    assert minutes_pass(6, 5) == [("note", f"no worker has polled for 2 minutes, {waiting}; one may be starting")]
    assert minutes_pass(4, 3, 2, 1) == [("problem", f"no worker has polled for 6 minutes, {waiting}")]

    with worker(shop, named(shop, "workshop/scans", "no worker has polled")):
        wait_until(lambda: len(shop.applied()) == 20, what="all orders")
    assert shop.applied() == {f"o-{at}": 1 for at in range(20)}
    assert minutes_pass(0) == []
    (component,) = shop.status()["components"]
    assert (component["waiting"], component["dead"], sum(component["curves"]["done"])) == (0, 0, 20)


# --- A corrected file -------------------------------------------------------------------------------------------------
# A file fails in the middle of its load. The commands that ``status`` and ``dlq list`` suggest load each row once.


ROWS = 3000
BAD_ROW = 1471


def orders(changed):
    lines = [f"{number},{changed.get(number, number)}" for number in range(1, ROWS + 1)]
    return "\n".join(["id,amount", *lines]).encode()


def test_correcting_a_partly_loaded_file_loads_each_row_once(shop):
    def run(command, *more, code=0):
        done = run_command(shop.aws, *shlex.split(command)[1:], *more)
        assert done.returncode == code, done.stdout + done.stderr
        print(f"$ {command}", *more, f"\n{done.stdout}")  # noqa: T201 - pytest shows the story if the drill fails
        return done.stdout

    def suggested_replacement():
        (finding,) = [one for one in shop.status()["findings"] if "dlq list" in (one["command"] or "")]
        listed = run(finding["command"])
        assert "would load them twice" in listed
        (command,) = re.findall(r"^ +(claim-check dlq replace .*)$", listed, re.MULTILINE)
        return command.replace("FILE", "orders.csv")

    shop.deploy("loads")
    broken = Event(
        "Orders", tenant_id="acme", message_id="march", payload=orders({BAD_ROW: "n/a"}), content_type="text/csv"
    )
    shop.publish(broken)
    shop.settle()
    partly_loaded = shop.applied()
    assert partly_loaded["rows"] == BAD_ROW - 1

    Path("orders.csv").write_bytes(orders({7: 0}))
    assert "does not begin with the 1,470 items" in run(suggested_replacement(), "--go", code=1)
    assert shop.applied() == partly_loaded

    Path("orders.csv").write_bytes(orders({}))
    command = suggested_replacement()
    assert "add --go" in run(command)
    assert "the event is completed" in run(command, "--go")

    shop.publish(broken)  # its publisher retries
    shop.settle()
    assert shop.applied() == {"rows": ROWS, "amount": sum(range(ROWS + 1))}
    assert shop.status()["healthy"]
    assert "ERASED" not in run("claim-check find --tenant acme --since 1h")

    run("claim-check erase --tenant acme --id march --go")
    assert "Contents" not in shop.aws.s3.list_objects_v2(Bucket=shop.variables("orders")["CLAIM_CHECK_BUCKET"])
