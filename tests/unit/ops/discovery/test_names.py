"""The names that ``claim-check status`` prints select every kind of component."""

import shlex
from unittest.mock import Mock

import pytest

from claim_check.errors import InvalidSetting
from claim_check.settings import ConsumerSettings, ProducerSettings, RelaySettings
from claim_check_ops.discovery.catalog import Catalog, Target
from claim_check_ops.discovery.components import Consumer
from claim_check_ops.discovery.inventory import DeployedFunction, DeploymentNotFound, Inventory
from claim_check_ops.discovery.producer_lookup import producer_settings
from claim_check_ops.operations.reconcile import find_scope
from claim_check_ops.shell import aws
from tests.support.fakes.aws_clients import FakeLambda, FakeSts
from tests.support.fakes.stacks import FakeStacks


def consumer(service, table="inbox"):
    return ConsumerSettings.to_environment(
        consumer="Pipeline",
        service=service,
        bucket="bucket",
        queue_url=f"https://sqs/0/{service.replace('/', '-')}",
        inbox_table=table,
        inbox_ttl_seconds=60,
    )


@pytest.fixture
def clients(monkeypatch):
    """Two consumers with one name, and no workers."""
    functions = {"first": consumer("Shop/Pipeline"), "second": consumer("Shop/Invoices-Pipeline")}
    clients = {"lambda": FakeLambda(functions), "cloudformation": FakeStacks(), "sts": FakeSts()}
    monkeypatch.setattr(aws, "client", clients.get)
    return Mock(functions=functions)


@pytest.mark.usefixtures("clients")
def test_unknown_or_ambiguous_name_lists_the_valid_names():
    for name in (None, "Pipeline", "Shpo/Pipeline"):
        with pytest.raises(DeploymentNotFound, match=r"--consumer.*: Shop/Invoices-Pipeline, Shop/Pipeline$"):
            Catalog(Inventory(), {}).one(Consumer, Target(name=name))


def test_selecting_a_pipeline_returns_its_producer_settings(clients):
    own = clients.functions["first"]
    clients.functions["producer"] = ProducerSettings.to_environment(
        service="Shop/Pipeline-producer", bucket="bucket", queue_url=own["CLAIM_CHECK_QUEUE_URL"], before_send_seconds=7
    )
    for name in ("Shop/Pipeline", "Shop/Pipeline-producer"):
        assert producer_settings(Catalog(Inventory(), {}), pipeline=name).before_send_seconds == 7
    with pytest.raises(DeploymentNotFound, match=r"--pipeline.*: Shop/Invoices-Pipeline, Shop/Pipeline$"):
        producer_settings(Catalog(Inventory(), {}))
    with pytest.raises(InvalidSetting, match="--pipeline and --queue-url cannot be used together"):
        producer_settings(Catalog(Inventory(), {}), pipeline="Shop/Pipeline", queue_url="https://sqs/0/q")


@pytest.mark.usefixtures("clients")
def test_a_worker_is_selected_by_the_name_in_its_environment():
    environment = consumer("Shop/scans")
    option, name = shlex.split(Consumer([DeployedFunction(None, environment)]).selector)
    assert (option, Catalog(Inventory(), environment).one(Consumer, Target(name=name)).settings.service) == (
        "--consumer",
        "Shop/scans",
    )


def test_a_database_is_selected_by_its_consumer_or_outbox(clients):
    clients.functions["first"] = consumer("Shop/Pipeline", "postgresql://u@a/db")
    clients.functions["relay"] = RelaySettings.to_environment(service="Shop/outbox", table="postgresql://u@b/db")
    assert Catalog(Inventory(), {}).database_url(Target(name="Shop/Pipeline")) == "postgresql://u@a/db"
    assert Catalog(Inventory(), {}).database_url(Target(name="Shop/outbox")) == "postgresql://u@b/db"
    with pytest.raises(DeploymentNotFound, match=r"--component Shop/Pipeline, --component Shop/outbox$"):
        Catalog(Inventory(), {}).database_url()


def test_the_reconciler_covers_all_consumers_of_a_bucket_when_only_one_consumer_is_named(clients):
    clients.functions["second"]["CLAIM_CHECK_CONSUMER"] = "invoices"
    assert set(
        find_scope(Catalog(Inventory(), {}), on_skipped=pytest.fail, bucket="Shop/Pipeline").settings.inboxes
    ) == {"Pipeline", "invoices"}
