"""A queue's ``maxReceiveCount`` is high enough for a load that pauses at each timeout."""

import pytest
from aws_cdk import Duration

from claim_check_cdk import ClaimCheckPipeline
from tests.support.templates import make_stack


@pytest.mark.parametrize("seconds", [10, 30, 180, 900])
def test_max_receive_count_lets_a_load_keep_resuming_for_two_hours(seconds):
    pipeline = ClaimCheckPipeline(make_stack(), "Pipeline", timeout=Duration.seconds(seconds), alarms=False)
    assert pipeline.queue.max_receive_count * seconds >= 2 * 3600
