"""Committed events survive days without a relay."""

from aws_cdk import Duration

from claim_check.messages.envelope_codec import decode
from claim_check.outbox import Outbox as StagingOutbox
from claim_check_cdk import FifoOptions, Outbox
from tests.support.simulation.shop import HANDLER_PACKAGE, Broken, event, inline, pipeline


def with_outbox(stack, *, before_send_days=1, fifo=False, **options):
    orders = pipeline(stack, fifo=FifoOptions(on_poison="dead-letter") if fifo else None, **options)
    Outbox(
        stack,
        "Outbox",
        destinations={"orders": orders},
        store=orders.inbox.table if options.get("postgres") else None,
        before_send=Duration.days(before_send_days),
        handler_package=HANDLER_PACKAGE,
    )


def stage_during_outage(account, *events, days):
    with account.process(account.function("outbox_sweep").variables):
        outbox = StagingOutbox.from_environment()
        for staged in events:
            with outbox.transaction() as tx:
                outbox.stage(staged, tx)
    for function in account.functions.values():
        function.enabled = False
    account.wait(days=days)
    for function in account.functions.values():
        function.enabled = True
    account.wait(minutes=1)


def retry(account):
    result = account.cli("outbox retry --all")
    account.wait(minutes=1)
    return result


def test_the_outbox_retry_command_sends_a_fifo_group_in_order_after_a_relay_outage(account, shop, store_url):
    shop.deploy(with_outbox, database_url=store_url, fifo=True)
    events = event("first", group_id="a"), event("second", inline(100), group_id="a"), event("third", group_id="a")
    stage_during_outage(account, *events, days=2)
    assert not shop.queue.activity
    account.function("consumer").enabled = False
    assert retry(account).exit_code == 0
    assert [decode(message.body).message_id for message in shop.queue.messages] == ["first", "second", "third"]


def test_a_payload_outlasts_a_20_day_relay_outage_plus_the_queue_and_dlq_retention(account, shop):
    shop.deploy(with_outbox)
    stage_during_outage(account, event("order"), days=20)
    account.function("consumer").enabled = False
    assert retry(account).exit_code == 0
    account.wait(days=3.99)
    account.function("consumer").enabled = True
    shop.error = Broken("a bug")
    account.wait(days=13.99)
    assert len(shop.dlq.messages) == 1


def test_a_retried_event_is_still_sent_after_an_sqs_outage(account, shop):
    shop.deploy(with_outbox)
    stage_during_outage(account, event("order"), days=2)
    end_outage = account.fail("sqs", code="ServiceUnavailable", status=503)
    retry(account)
    end_outage()
    account.wait(minutes=1)
    assert shop.applied() == {"order": 1}


def test_increasing_the_before_send_setting_allows_retrying_an_event_that_was_too_old(account, shop):
    shop.deploy(with_outbox)
    stage_during_outage(account, event("order"), days=21)
    result = retry(account)
    assert (result.exit_code, "before_send" in result.output, "discard" in result.output) == (1, True, False)
    shop.deploy(with_outbox, before_send_days=22)
    assert (retry(account).exit_code, shop.applied()) == (0, {"order": 1})
