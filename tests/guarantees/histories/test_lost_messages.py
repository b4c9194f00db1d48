"""The runbook's "Messages were lost" finds each purged event, and its fix applies the event once."""

import json

import pytest
from aws_cdk import aws_sns as sns

from claim_check import AlreadyStaged, Producer
from claim_check.outbox import Outbox as StagingOutbox
from claim_check.settings import ConsumerSettings
from claim_check_cdk import ClaimCheckPipeline, FifoOptions, Outbox, PayloadBucket, Reconciler
from tests.support.simulation.shop import HANDLER, HANDLER_PACKAGE, event, inline, pipeline

CHECK = "reconcile --reveal --grace 0"


def lost(account, *options):
    return [found["messageId"] for found in json.loads(account.cli(CHECK, "--json", *options).stdout)["unreceived"]]


def subscribers(stack):
    topic = sns.Topic(stack, "Topic")
    shared = {"bucket": PayloadBucket(stack, "Payloads"), "handler": HANDLER, "handler_package": HANDLER_PACKAGE}
    for name in ("billing", "shipping"):
        subscriber = ClaimCheckPipeline(stack, name, event_types={"OrderPlaced": [1]}, **shared)
        subscriber.subscribe(topic)
    stack.add_metadata("Publisher", subscriber.producer_environment(topic=topic))


def test_an_event_that_was_purged_from_one_subscribers_queue_is_found_and_repeated(account, monkeypatch):
    handled = []
    monkeypatch.setattr(HANDLER.replace(":", "."), lambda message, _: handled.append(message.message_id))
    account.deploy(subscribers)
    consumers = [ConsumerSettings.from_environment(function.variables) for function in account.functions.values()]
    queues = {one.consumer: account.sqs.queue(one.queue_url) for one in consumers}

    def publish(message_id, **fields):
        with account.process(account.stack.resolve(account.stack.template["Metadata"]["Publisher"])):
            Producer.from_environment().publish(event(message_id, **fields))

    publish("filtered", event_type="Unsubscribed")
    queues["billing"].purge()  # the simulated topic ignores filters
    publish("order")
    queues["shipping"].purge()
    account.wait(seconds=5)

    assert handled == ["order"]
    assert "--consumer" in account.cli(CHECK).output
    assert (lost(account, "--consumer", "billing"), lost(account, "--consumer", "shipping")) == ([], ["order"])
    publish("order")
    account.wait(seconds=5)
    assert (handled, lost(account, "--consumer", "shipping")) == (["order", "order"], [])


def test_events_that_had_failed_once_before_a_purge_are_found_and_repeated(account, shop, store_url):
    shop.deploy(database_url=store_url)
    shop.error = ConnectionError()
    shop.publish("in-s3")
    shop.publish("small", inline())
    account.wait(seconds=0.5)
    shop.queue.purge()
    shop.error = None
    account.wait(minutes=1)

    assert lost(account) == lost(account, "--consumer", "orders") == ["in-s3"]
    assert "small" in account.cli("inbox list --consumer orders").output
    shop.publish("in-s3")
    shop.publish("small", inline())
    account.wait(seconds=5)
    assert (shop.applied(), lost(account)) == ({"in-s3": 1, "small": 1}, [])


def test_a_redriven_event_that_was_purged_is_found_in_the_inbox_and_rerun(account, shop):
    shop.deploy()
    shop.dead_letter("order")
    account.function("consumer").enabled = False
    account.cli("dlq redrive --go --no-canary")
    shop.queue.purge()
    account.function("consumer").enabled = True

    assert "inbox list --state DEAD_LETTERED`" in " ".join(account.cli(CHECK).output.split())
    assert "order" in account.cli("inbox list --state DEAD_LETTERED").output
    assert account.cli("inbox rerun --id order --go").exit_code == 0
    assert shop.applied() == {"order": 1}


def with_outbox(stack, **options):
    orders = pipeline(stack, fifo=FifoOptions(on_poison="dead-letter"), **options)
    store = orders.inbox.table if options.get("postgres") else None
    outbox = Outbox(stack, "Outbox", destinations={"orders": orders}, store=store, handler_package=HANDLER_PACKAGE)
    Reconciler(
        stack,
        "Reconciler",
        bucket=orders.bucket,
        consumers=[orders],
        outboxes=[outbox],
        handler_package=HANDLER_PACKAGE,
    )


def test_a_sender_with_an_outbox_repeats_a_purged_event_with_a_producer(account, shop, store_url):
    def stage():
        with account.process(account.function("outbox_sweep").variables):
            outbox = StagingOutbox.from_environment()
            with outbox.transaction() as tx:
                outbox.stage(event("order", group_id="a"), tx)

    shop.deploy(with_outbox, database_url=store_url)
    account.function("consumer").enabled = False
    stage()
    account.wait(minutes=6)  # past the deduplication window
    shop.queue.purge()
    account.function("consumer").enabled = True

    assert lost(account) == lost(account, "--consumer", "orders") == ["order"]
    assert "add --reveal" in account.cli("reconcile --grace 0").output
    assert "Producer" in account.cli(CHECK).output
    with pytest.raises(AlreadyStaged):
        stage()
    shop.publish("order", group_id="a")
    account.wait(seconds=5)
    assert (shop.applied(), lost(account)) == ({"order": 1}, [])


def two_buckets(stack):
    pipeline(stack)
    ClaimCheckPipeline(stack, "other", handler=HANDLER, handler_package=HANDLER_PACKAGE)


def test_the_name_that_status_prints_selects_a_consumer_and_its_bucket(account):
    account.deploy(two_buckets)
    for function in account.functions.values():
        settings = ConsumerSettings.from_environment(function.variables)
        for name in (settings.service, settings.consumer):
            result = account.cli(CHECK, "--json", "--consumer", name)
            assert result.exit_code == 0, result.output
            assert json.loads(result.stdout)["bucket"] == settings.bucket
