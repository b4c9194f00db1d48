"""A command selects a function by name, by environment variables, or because it's the only one."""

import shlex
from collections.abc import Callable, Mapping
from unittest.mock import Mock

import pytest

from claim_check.errors import InvalidSetting
from claim_check.settings import ConsumerSettings, OutboxSettings, ProducerSettings, ReconcilerSettings, RelaySettings
from claim_check_ops.discovery.catalog import Catalog, Target
from claim_check_ops.discovery.components import Consumer, Ledger, Outbox
from claim_check_ops.discovery.inventory import DeployedFunction, DeploymentNotFound, Inventory
from claim_check_ops.discovery.producer_lookup import producer_settings
from claim_check_ops.operations.reconcile import find_scope
from claim_check_ops.shell import aws, terminal
from tests.support.fakes.aws_clients import FakeLambda, FakeSts
from tests.support.fakes.stacks import FakeStacks

Deploy = Callable[..., None]

A = {"CLAIM_CHECK_BUCKET": "a", "CLAIM_CHECK_QUEUE_URL": "https://sqs/0/a"}
B = {"CLAIM_CHECK_BUCKET": "b", "CLAIM_CHECK_QUEUE_URL": "https://sqs/0/b", "CLAIM_CHECK_BEFORE_SEND_SECONDS": "7200"}


def consumer(name: str, queue: str = "q") -> dict[str, str]:
    return {
        "CLAIM_CHECK_CONSUMER": name,
        "CLAIM_CHECK_BUCKET": "bucket",
        "CLAIM_CHECK_QUEUE_URL": f"https://sqs/0/{queue}",
        "CLAIM_CHECK_INBOX_TABLE": "inbox",
        "CLAIM_CHECK_INBOX_TTL_SECONDS": "2592000",
        "CLAIM_CHECK_HANDLER": "handlers:handle",
    }


def ingest(name: str, **more: str) -> dict[str, str]:
    return {
        "CLAIM_CHECK_INGEST_NAME": name,
        "CLAIM_CHECK_INGEST_BUCKET": f"bucket-{name}",
        "CLAIM_CHECK_INGEST_QUEUE_URL": f"https://sqs/0/{name}",
        "CLAIM_CHECK_INGEST_LEDGER_TABLE": "ledger",
        **more,
    }


@pytest.fixture
def deploy(monkeypatch: pytest.MonkeyPatch) -> Deploy:
    def make(**functions: Mapping[str, str]) -> None:
        monkeypatch.setattr(
            aws, "client", {"sts": FakeSts(), "lambda": FakeLambda(functions), "cloudformation": FakeStacks()}.get
        )

    make()
    return make


# --- Pipelines ------------------------------------------------------------------------------------------------------


def test_function_option_selects_the_pipeline_settings_of_that_function(deploy: Deploy) -> None:
    deploy(one=B, two=A, other={"X": "y"})
    settings = producer_settings(Catalog(Inventory(), {}), function="one")
    assert (settings.bucket, settings.queue_url, settings.before_send_seconds) == ("b", "https://sqs/0/b", 7200)
    assert producer_settings(Catalog(Inventory(), {}), function="two").before_send_seconds == 3600, (
        "a consumer does not know it"
    )
    with pytest.raises(DeploymentNotFound, match="other is not part of any pipeline"):
        producer_settings(Catalog(Inventory(), {}), function="other")
    with pytest.raises(DeploymentNotFound, match="Function absent"):
        producer_settings(Catalog(Inventory(), {}), function="absent")


def test_single_pipeline_is_found_without_a_name(deploy: Deploy) -> None:
    deploy(other={}, producer=B)
    alone = producer_settings(Catalog(Inventory(), {}))
    deploy(other={}, consumer={name: B[name] for name in A}, producer=B)
    assert producer_settings(Catalog(Inventory(), {})) == alone


def test_pipeline_must_be_named_if_there_are_several(deploy: Deploy) -> None:
    deploy(one=A, two=B)
    with pytest.raises(
        DeploymentNotFound, match=r"more than one pipeline.*--pipeline.*https://sqs/0/a \(one\), https://sqs/0/b"
    ):
        producer_settings(Catalog(Inventory(), {}))
    assert producer_settings(Catalog(Inventory(), {}), queue_url="https://sqs/0/b").bucket == "b"
    with pytest.raises(
        DeploymentNotFound, match=r"pipeline https://sqs/0/c in .* Fix: .*: https://sqs/0/a \(one\), https://sqs/0/b"
    ):
        producer_settings(Catalog(Inventory(), {}), queue_url="https://sqs/0/c")
    deploy(other={})
    with pytest.raises(DeploymentNotFound, match="No pipeline is deployed"):
        producer_settings(Catalog(Inventory(), {}))


def test_producer_settings_can_be_built_from_just_a_queue_url_and_a_bucket(deploy: Deploy) -> None:
    settings = producer_settings(Catalog(Inventory(), {}), queue_url="https://sqs/0/q", bucket="q")
    assert (settings.bucket, settings.queue_url) == ("q", "https://sqs/0/q")
    assert producer_settings(Catalog(Inventory(), A | {"CLAIM_CHECK_MAX_PAYLOAD_BYTES": "7"})).max_payload_bytes == 7
    deploy(two=B)
    assert producer_settings(Catalog(Inventory(), A), queue_url="https://sqs/0/b").bucket == "b", (
        "another queue than the environment's"
    )


# --- Consumers ------------------------------------------------------------------------------------------------------


def test_lookup_finds_all_consumers_and_ignores_other_functions(deploy: Deploy) -> None:
    one, two = consumer("documents"), consumer("audit")
    sampler = {name: value for name, value in one.items() if name != "CLAIM_CHECK_QUEUE_URL"}
    deploy(one=one, producer=A, sampler=sampler, two=two)

    def found(environment: Mapping[str, str] | None = None, **named: str) -> list[tuple[str, str | None]]:
        found = Catalog(Inventory(), environment or {}).all(Target(**named))
        return [(one.variables["CLAIM_CHECK_CONSUMER"], one.name) for component in found for one in component.functions]

    assert found() == [("documents", "one"), ("audit", "two")]
    assert found(name="documents") == [("documents", "one")]
    assert found(function="two") == [("audit", "two")]
    assert found(one) == [("documents", None)]
    assert found(one, name="audit") == [("audit", "two")]
    with pytest.raises(DeploymentNotFound, match=r"consumer invoices in .* Fix: .*: audit \(two\), documents \(one\)"):
        found(name="invoices")
    deploy(producer=A)
    with pytest.raises(DeploymentNotFound, match="No pipeline is deployed"):
        found()


def test_deployment_lookup_finds_the_lambda_functions_of_every_kind_of_construct(deploy: Deploy) -> None:
    relay = OutboxSettings.to_environment(name="orders", table="t", destinations={}) | {
        "CLAIM_CHECK_OUTBOX_TTL_SECONDS": "1"
    }
    ingester = ingest("inventory", CLAIM_CHECK_INGEST_APPLY_PUT="a:b")
    archive = {**consumer("documents"), "CLAIM_CHECK_ARCHIVE_BUCKET": "a", "CLAIM_CHECK_DLQ_URL": "d"}
    archive.pop("CLAIM_CHECK_QUEUE_URL")
    functions = {"two": ingester, "compare": ingest("inventory", CLAIM_CHECK_INGEST_EVERY_SECONDS="60")}
    deploy(one=consumer("documents"), archive=archive, relay=relay, sweep=relay, **functions)
    found = [
        (type(one).__name__, *(function.name for function in one.functions)) for one in Catalog(Inventory(), {}).all()
    ]
    assert found == [
        ("Consumer", "one"),
        ("Ingest", "two"),
        ("Outbox", "relay", "sweep"),
        ("Archive", "archive"),
        ("LedgerReconciler", "compare"),
    ]


def test_consumer_must_be_named_if_there_are_several(deploy: Deploy) -> None:
    deploy(one=consumer("documents"), two=consumer("audit"))
    assert Catalog(Inventory(), {}).one(Consumer, Target(name="audit")).settings.consumer == "audit"
    with pytest.raises(
        DeploymentNotFound, match=r"more than one consumer.*--consumer.*audit \(two\), documents \(one\)"
    ):
        Catalog(Inventory(), {}).one(Consumer)


def test_the_lambda_function_name_distinguishes_two_consumers_with_the_same_name(deploy: Deploy) -> None:
    deploy(test=consumer("documents", "test"), production=consumer("documents", "production"))
    with pytest.raises(DeploymentNotFound, match=r"documents \(production\), documents \(test\)"):
        Catalog(Inventory(), {}).one(Consumer, Target(name="documents"))
    assert Catalog(Inventory(), {}).one(Consumer, Target(function="test")).settings.queue_url == "https://sqs/0/test"


# --- Archives, ingests and outboxes ---------------------------------------------------------------------------------


def test_an_archive_is_found_by_its_dead_letter_queue(deploy: Deploy) -> None:
    mine = {"CLAIM_CHECK_DLQ_URL": "d", "CLAIM_CHECK_ARCHIVE_BUCKET": "mine"}
    other = {"CLAIM_CHECK_DLQ_URL": "e", "CLAIM_CHECK_ARCHIVE_BUCKET": "other"}
    deploy(other=other, mine=mine)
    assert Catalog(Inventory(), {"CLAIM_CHECK_ARCHIVE_BUCKET": "configured"}).archive_bucket("d") == "configured"
    assert Catalog(Inventory(), {"CLAIM_CHECK_CONSUMER": "c"}).archive_bucket("d") is None
    assert Catalog(Inventory(), {}).archive_bucket("d") == "mine"
    deploy(other=other, consumer={"CLAIM_CHECK_DLQ_URL": "d"})
    assert Catalog(Inventory(), {}).archive_bucket("d") is None


def test_the_s3_ingest_is_chosen_by_option_then_by_environment_then_by_discovery(deploy: Deploy) -> None:
    most = {"CLAIM_CHECK_INGEST_EVERY_SECONDS": "900", "CLAIM_CHECK_INGEST_FILTERS": '[{"prefix":"in/"}]'}
    deploy(ingester=ingest("a"), reconciler=ingest("a", **most), other={"X": "y"})
    settings = Catalog(Inventory(), {}).one(Ledger).settings
    assert (settings.name, settings.every_seconds, settings.filters[0].prefix) == ("a", 900, "in/")
    assert Catalog(Inventory(), ingest("b")).one(Ledger).settings.name == "b"
    assert Catalog(Inventory(), ingest("b")).one(Ledger, Target(name="a")).settings.name == "a"
    assert Catalog(Inventory(), {}).one(Ledger, Target(function="ingester")).settings.bucket == "bucket-a"
    assert Catalog(Inventory(), {}).one(Ledger).settings_with(rate=7).rate == 7
    with pytest.raises(DeploymentNotFound, match="is not part of any ingest"):
        Catalog(Inventory(), {}).one(Ledger, Target(function="other"))
    deploy(f=ingest("a"), g=ingest("b"))
    with pytest.raises(DeploymentNotFound, match=r"more than one ingest.*--ingest"):
        Catalog(Inventory(), {}).one(Ledger)


def test_an_outbox_is_found_by_its_relay(deploy: Deploy) -> None:
    destination = {"producer": {"bucket": "b", "queue_url": "q", "before_send_seconds": 60}}
    staging = OutboxSettings.to_environment(name="orders", table="outbox", destinations={"d": destination})
    relay = {**staging, "CLAIM_CHECK_OUTBOX_TTL_SECONDS": "86400"}
    deploy(consumer=staging, relay=relay)
    assert Catalog(Inventory(), {}).one(Outbox).settings.name == "orders"
    assert Catalog(Inventory(), staging).one(Outbox).settings.ttl_seconds == 86_400, (
        "a consumer's variables are not enough"
    )
    with pytest.raises(DeploymentNotFound, match=r"outbox invoices in .* Fix: .*: orders"):
        Catalog(Inventory(), {}).one(Outbox, Target(name="invoices"))


def test_the_database_url_is_read_from_the_inbox_or_outbox_setting_of_a_deployment(deploy: Deploy) -> None:
    one, two = "postgresql://u@one/db", "postgresql://u:hidden@two/db"
    relay = {"CLAIM_CHECK_OUTBOX_TABLE": one}
    deploy(other=consumer("documents"), relay=relay, uploads={"CLAIM_CHECK_INBOX_TABLE": one})
    assert (
        Catalog(Inventory(), {}).database_url()
        == Catalog(Inventory(), {}).database_url(Target(function="relay"))
        == one
    )
    assert Catalog(Inventory(), {"CLAIM_CHECK_INBOX_TABLE": two}).database_url() == two
    with pytest.raises(DeploymentNotFound, match="Fix: name a database with --database"):
        Catalog(Inventory(), {}).database_url(Target(function="other"))
    deploy(relay=relay, uploads={"CLAIM_CHECK_INBOX_TABLE": two})
    with pytest.raises(
        DeploymentNotFound, match=r"2 databases. Fix: add one of these: --function relay, --function uploads$"
    ):
        Catalog(Inventory(), {}).database_url()


def test_lookup_without_a_region_says_to_set_aws_region(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:9")
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
    for name in ("AWS_REGION", "AWS_DEFAULT_REGION"):
        monkeypatch.delenv(name, raising=False)
    with pytest.raises(DeploymentNotFound, match=r"cannot be listed.*Fix: set AWS_REGION"):
        Catalog(Inventory(), {}).archive_bucket("d")


def sweep(destination: str, table: str = "postgresql://u@h/db") -> dict[str, str]:
    producer = {"bucket": "bucket", "queue_url": "q", "before_send_seconds": 60}
    destinations = {destination: {"producer": producer}}
    return RelaySettings.to_environment(name="Outbox", table=table, ttl_seconds=1, destinations=destinations)


def test_outboxes_that_share_a_database_and_a_name_are_separate(deploy: Deploy) -> None:
    deploy(billing=sweep("invoices"), shop=sweep("orders"))
    assert [one.function.name for one in Catalog(Inventory(), {}).all()] == ["billing", "shop"]


def test_outboxes_that_share_a_name_and_a_database_are_separate(deploy: Deploy) -> None:
    deploy(shop=sweep("orders"), billing=sweep("invoices"))
    with pytest.raises(DeploymentNotFound, match=r"more than one outbox.*Outbox \(billing\), Outbox \(shop\)$"):
        Catalog(Inventory(), {}).one(Outbox)
    assert list(Catalog(Inventory(), {}).one(Outbox, Target(function="billing")).settings.destinations) == ["invoices"]


def test_reconcile_covers_the_destinations_of_every_function_of_an_outbox(deploy: Deploy) -> None:
    deploy(documents=consumer("documents"), one=sweep("orders", "table"), two=sweep("invoices", "table"))
    inventory = Inventory()
    assert set(find_scope(Catalog(inventory, {}), on_skipped=pytest.fail).settings.outboxes) == {"orders", "invoices"}


def test_an_unread_archive_is_reported_if_the_shell_configures_another_consumer(deploy: Deploy, capsys) -> None:
    dlq = {"CLAIM_CHECK_DLQ_URL": "d"}
    deploy(audit=consumer("audit", "audit") | dlq, monitor=dlq | {"CLAIM_CHECK_ARCHIVE_BUCKET": "archive"})
    inventory, shell = Inventory(terminal.warn), consumer("documents")
    assert Catalog(inventory, shell).one(Consumer, Target(name="audit")).settings.dlq_url == "d"
    assert Catalog(inventory, shell).archive_bucket("d") is None
    assert "unset CLAIM_CHECK_CONSUMER" in capsys.readouterr().err
    del shell["CLAIM_CHECK_CONSUMER"]
    assert Catalog(inventory, shell).archive_bucket("d") == "archive"


def test_a_named_consumer_with_several_functions_is_one_component(deploy: Deploy) -> None:
    deploy(blue=consumer("documents"), green=consumer("documents"))
    assert Catalog(Inventory(), {}).all(Target(name="documents")) == Catalog(Inventory(), {}).all()


def test_reconcilers_that_share_a_name_and_a_bucket_are_separate(deploy: Deploy) -> None:
    def reconciler(stack):
        return ReconcilerSettings.to_environment(name="R", service=f"{stack}/R", bucket="b", inboxes={stack: "t"})

    deploy(shop=reconciler("Shop"), billing=reconciler("Billing"))
    with pytest.raises(DeploymentNotFound, match=r"--reconciler or --function: Billing/R, Shop/R$"):
        find_scope(Catalog(Inventory(), {}), on_skipped=pytest.fail)
    assert list(
        find_scope(Catalog(Inventory(), {}), on_skipped=pytest.fail, reconciler="Billing/R").settings.inboxes
    ) == ["Billing"]
    assert [one.function.name for one in Catalog(Inventory(), {}).all()] == ["billing", "shop"]


def test_two_archives_of_one_dead_letter_queue_are_an_error(deploy: Deploy) -> None:
    deploy(**{name: {"CLAIM_CHECK_DLQ_URL": "d", "CLAIM_CHECK_ARCHIVE_BUCKET": name} for name in ("new", "old")})
    with pytest.raises(DeploymentNotFound, match=r"more than one archive.*--archive-bucket: new, old$"):
        Catalog(Inventory(), {}).archive_bucket("d")


# --- The names that `status` prints -----------------------------------------------------------------------------------


def pipeline_of(service, table="inbox"):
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
    functions = {"first": pipeline_of("Shop/Pipeline"), "second": pipeline_of("Shop/Invoices-Pipeline")}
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
    environment = pipeline_of("Shop/scans")
    option, name = shlex.split(Consumer([DeployedFunction(None, environment)]).selector)
    assert (option, Catalog(Inventory(), environment).one(Consumer, Target(name=name)).settings.service) == (
        "--consumer",
        "Shop/scans",
    )


def test_a_database_is_selected_by_its_consumer_or_outbox(clients):
    clients.functions["first"] = pipeline_of("Shop/Pipeline", "postgresql://u@a/db")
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


# --- Two ingests with the same name and bucket ------------------------------------------------------------------------


def reconciler(team):
    return {
        "CLAIM_CHECK_INGEST_NAME": "Files",
        "CLAIM_CHECK_INGEST_SERVICE": f"{team}/Files",
        "CLAIM_CHECK_INGEST_BUCKET": "drops",
        "CLAIM_CHECK_INGEST_QUEUE_URL": f"https://sqs/0/{team}",
        "CLAIM_CHECK_INGEST_LEDGER_TABLE": f"ledger-{team}",
        "CLAIM_CHECK_INGEST_EVERY_SECONDS": "86400",
    }


@pytest.fixture
def two_ingests(monkeypatch):
    functions = {team: reconciler(team) for team in ("Sales", "Stock")}
    monkeypatch.setattr(aws, "client", lambda service: FakeSts() if service == "sts" else FakeLambda(functions))


@pytest.mark.parametrize("name", [None, "Files"])
@pytest.mark.usefixtures("two_ingests")
def test_a_command_asks_which_ingest_is_meant_instead_of_taking_the_first(name):
    with pytest.raises(DeploymentNotFound, match=r"more than one ingest.*Sales/Files, Stock/Files"):
        Catalog(Inventory(), {}).one(Ledger, Target(name=name))
    assert Catalog(Inventory(), {}).one(Ledger, Target(name="Stock/Files")).settings.ledger_table == "ledger-Stock"


@pytest.mark.usefixtures("two_ingests")
def test_status_covers_both_reconcilers():
    names = [[function.name for function in one.functions] for one in Catalog(Inventory(), {}).all()]
    assert names == [["Sales"], ["Stock"]]
