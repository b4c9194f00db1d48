"""A consumer with ``keep_messages=False``, on the emulator."""

from __future__ import annotations

import os
import time
from dataclasses import replace

import pytest

from benchmarks.orders import order_event
from claim_check_ops.shell.text import iso
from tests.support.stored_data import TENANT, Pipeline

pytestmark = [pytest.mark.integration, pytest.mark.slow]

ORDER = replace(order_event(1000, 0), tenant_id=TENANT, message_id="order")


@pytest.fixture
def pipeline(embedded_aws, monkeypatch):
    for name in [name for name in os.environ if name.startswith("CLAIM_CHECK_")]:
        monkeypatch.delenv(name)
    for name, value in embedded_aws.environment().items():
        monkeypatch.setenv(name, value)
    with Pipeline(embedded_aws, "kept") as created:
        yield created


def test_keep_messages_false_stores_no_message_even_for_a_later_duplicate(pipeline):
    expiries = []
    for pipeline.ahead in (-600, -60):
        pipeline.publish(ORDER)
        pipeline.consume(keep_messages="false")
        (item,) = pipeline.items("inbox")
        assert "message" not in item
        expiries.append(int(item["ttl"]["N"]))
    assert expiries[0] < expiries[1], "the duplicate has renewed the row"
    (lost,) = pipeline.command(f"inbox rerun --before {iso(time.time())}", code=1)["notKept"]
    assert "keep_messages=False" in lost["reason"]
