"""A producer's calls share lines of metrics, and each count arrives once, however its process ends."""

import json
import os
import subprocess
import sys

import pytest

from claim_check.metrics import Metric
from claim_check.telemetry.gathered_metrics import GatheredMetrics
from tests.support.fakes.telemetry import RecordedTelemetry
from tests.support.harness import Fakes

ASKED = {"POWERTOOLS_METRICS_DISABLED": "false"}
PRELUDE = """
import multiprocessing, os, threading
from claim_check.telemetry import gathered_metrics
from claim_check.aws.powertools import PowertoolsTelemetry
gathered_metrics.GATHER_SECONDS = 3600
telemetry = gathered_metrics.GatheredMetrics(PowertoolsTelemetry(service="s"))
def publish(times, metric="Published"):
    for _ in range(times):
        telemetry.count(metric)
        telemetry.flush()
"""
IDLE = """
publish(1)
gathered_metrics.GATHER_SECONDS = 0.2
publish(1)
[thread.join() for thread in threading.enumerate() if thread.name == "metrics"]
os._exit(0)
"""
FORK = """
publish(3)
child = multiprocessing.get_context("fork").Process(target=publish, args=[4])
child.start()
child.join()
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "script, variables, lines",
    [
        pytest.param("publish(3); publish(1, 'PublishFailed')", {}, [], id="not asked"),
        pytest.param("publish(3)", {"POWERTOOLS_METRICS_DISABLED": "true"}, [], id="disabled"),
        pytest.param("publish(3)", {"CLAIM_CHECK_CONSUMER": "orders"}, [1, 2], id="worker"),
        pytest.param("publish(50)", ASKED, [1, 49], id="exit"),
        pytest.param("publish(50); raise KeyboardInterrupt", ASKED, [1, 49], id="exception"),
        pytest.param(IDLE, ASKED, [1, 1], id="idle"),
        pytest.param(FORK, ASKED, [1, 2, 4], id="fork"),
        pytest.param("publish(3); publish(1, 'PublishFailed'); os._exit(0)", ASKED, [1, 2], id="failure"),
        pytest.param("publish(3); os._exit(0)", {"AWS_LAMBDA_FUNCTION_NAME": "f"}, [1, 1, 1], id="Lambda"),
    ],
)
def test_every_count_is_emitted_once_however_the_process_ends(
    script: str, variables: dict[str, str], lines: list[int]
) -> None:
    environment = {"PATH": os.environ["PATH"]} | variables
    command = [sys.executable, "-c", PRELUDE + script]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False, timeout=60)
    assert [json.loads(line)["Published"] for line in done.stdout.splitlines()] == [[count] for count in lines]


def test_metrics_from_all_handlers_in_a_batch_are_flushed_together() -> None:
    world = Fakes()
    recorded = RecordedTelemetry()
    telemetry = GatheredMetrics(recorded)

    def publish(*_: object) -> None:
        telemetry.count(Metric.PUBLISHED)
        telemetry.flush()

    for _ in range(3):
        world.send()
    world.deliver(world.consumer(publish))
    assert recorded.flushed == [{Metric.PUBLISHED: 3}]
