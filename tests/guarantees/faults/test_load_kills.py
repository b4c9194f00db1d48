"""Worker processes load one CSV file with counters, and are killed at random moments: the totals are exact."""

import signal
from contextlib import closing
from functools import partial
from random import Random

import pytest

from tests.guarantees.faults.load_worker import OVERRUN_ROWS, work
from tests.support.chaos import PATIENCE_SECONDS, Processes, start_process
from tests.support.demo_code import is_empty
from tests.support.effort import effort
from tests.support.loads import check_loaded, file_of, loading_pipeline, unfinished_row
from tests.support.settling import settle

pytestmark = [pytest.mark.integration, pytest.mark.slow, pytest.mark.timeout(effort(3600, sample=900))]

ROWS = effort(50_000, sample=1_400)
KILLS = effort(20, sample=4)
"""With all, there are more than ``max_attempts``: attempts that have made progress do not count."""

LONGEST_DELAY_SECONDS = 0.05


def test_a_file_is_loaded_exactly_once_by_workers_that_are_killed(embedded_aws, store_url, monkeypatch):
    random = Random(32)
    share = ROWS // KILLS
    with loading_pipeline(embedded_aws, store_url, monkeypatch) as pipeline:
        pipeline.publish(file_of(ROWS))
        environment = embedded_aws.environment() | pipeline.variables()
        positions = []
        for first in range(0, ROWS, share):
            row = first + random.randrange(share // 4, share - OVERRUN_ROWS)
            process = start_process(work, environment, row, random.uniform(0, LONGEST_DELAY_SECONDS))
            process.join(PATIENCE_SECONDS)
            assert process.exitcode == -signal.SIGKILL
            left = unfinished_row(pipeline)
            assert left.state == "IN_PROGRESS"
            positions.append(left.position.items)
        assert positions == sorted(positions)
        assert len({position for position in positions if 0 < position < ROWS}) >= KILLS - 1, "killed in mid-load"

        with closing(Processes([partial(start_process, work, environment)], seed=0)):
            settle(embedded_aws, pipeline.queue_url)
        assert is_empty(embedded_aws, pipeline.dlq_url)
        check_loaded(pipeline, ROWS)
