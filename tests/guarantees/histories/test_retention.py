"""The retention in the template outlasts every message, and ends when the manual says."""

import pytest

from claim_check.spec.object_keys import PAYLOAD_PREFIX
from claim_check_cdk import PayloadBucket
from tests.support.simulation.clock import DAY
from tests.support.simulation.invariants import documented
from tests.support.simulation.shop import LARGE, Broken, inline, monitored, pipeline


def versioned(stack):
    pipeline(stack, bucket=PayloadBucket(stack, "Payloads", versioned=True))


def hold_in_queue(account, *, days):
    account.function("consumer").enabled = False
    account.wait(days=days)
    account.function("consumer").enabled = True


def test_a_payload_outlives_the_longest_path_through_queue_dlq_and_archive(account, shop):
    shop.deploy(monitored, archive=True)
    shop.error = Broken("a bug")
    shop.publish("order")
    hold_in_queue(account, days=3.99)
    account.wait(days=12 + 30)
    account.function("consumer").enabled = False
    account.cli("dlq redrive --go --no-canary --settle 1s")
    hold_in_queue(account, days=3.99)
    shop.error = None
    account.wait(minutes=1)
    assert shop.applied() == {"order": 1}


def test_a_duplicate_is_ignored_within_the_inbox_retention_and_dead_lettered_as_stale_after(account, shop):
    shop.deploy()
    shop.publish("order", inline(100))
    copy = {"MessageBody": shop.queue.messages[0].body}
    for day in (38.9, 40):
        account.wait_until(day=day)
        shop.queue.send(copy)
    account.wait(minutes=1)
    assert [message["reason"] for message in shop.report("dlq list")["messages"]] == ["Stale"]
    assert shop.applied() == {"order": 1}


def test_an_event_that_is_published_again_for_months_is_applied_once(account, shop):
    shop.deploy()
    account.every(10 * DAY, lambda: shop.publish("order"))
    account.wait(days=90)
    assert (shop.applied(), shop.dlq.messages) == ({"order": 1}, [])


@pytest.mark.parametrize("build, period", [(pipeline, 0), (versioned, -1)], ids=["unversioned", "versioned"])
def test_a_payload_is_stored_for_as_long_as_the_manual_says(account, shop, build, period):
    shop.deploy(build)
    shop.publish("order")
    account.wait(days=documented("Payloads in S3")[period] / DAY)
    assert account.buckets.stored(PAYLOAD_PREFIX)
    account.wait(days=1)
    assert not account.buckets.stored(PAYLOAD_PREFIX)


def test_resending_a_file_reuses_the_stored_s3_payload_for_24_hours(account, shop, tmp_path):
    shop.deploy()
    (tmp_path / "report.txt").write_bytes(LARGE)
    copies = []
    for _ in range(25):
        assert account.cli("send --tenant acme --type Report --id report", tmp_path / "report.txt").exit_code == 0
        copies.append(len(account.buckets.stored(PAYLOAD_PREFIX)))
        account.wait(minutes=60, seconds=1)
    assert copies == [1] * 24 + [2]
