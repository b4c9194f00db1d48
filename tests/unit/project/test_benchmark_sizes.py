"""The benchmarks imitate a function's share of a core, and measure the mode that each row names."""

import pytest

from benchmarks.cpu_share import PERIOD_SECONDS, Quota
from benchmarks.figures import function_sizes, peers
from claim_check.limits import MIB
from claim_check.settings import ConsumerSettings


@pytest.mark.parametrize("poll_seconds", [0.001, 0.004, 0.01])
def test_a_busy_process_gets_its_share_even_if_it_is_stopped_late(poll_seconds):
    quota = Quota(0.29)
    used = 0
    for poll in range(1000):
        if not quota.is_spent(elapsed=poll * poll_seconds, used=used):
            used += poll_seconds
    assert used / (1000 * poll_seconds) == pytest.approx(0.29, abs=0.02)


def test_waiting_neither_uses_the_quota_nor_saves_it_up():
    quota = Quota(0.5)
    assert not quota.is_spent(elapsed=0.9 * PERIOD_SECONDS, used=0)
    assert not quota.is_spent(elapsed=100.1 * PERIOD_SECONDS, used=0)
    assert quota.is_spent(elapsed=100.7 * PERIOD_SECONDS, used=0.6 * PERIOD_SECONDS)


@pytest.mark.parametrize("case", function_sizes.CASES, ids=lambda case: f"{case.messages}, {case.memory_mib}")
def test_each_row_has_the_settings_that_its_label_names(case):
    settings = ConsumerSettings.from_environment(peers.SETTINGS | case.variables())
    assert settings.concurrency == (10 if case.messages.startswith("ten ") else 1)
    assert settings.queue_url.endswith(".fifo") == ("FIFO" in case.messages)
    assert settings.memory_budget_bytes == (case.memory_mib - 192) * MIB
