"""Functions and processes with the environment variables and handler paths of version 0.1."""

import dataclasses
import hashlib
import importlib
import json
import os
import pkgutil
import sys
from types import SimpleNamespace

import pytest

from claim_check import ForeignMessages, InvalidSetting, Worker, _former, handlers, settings
from claim_check._compat import names, variables
from claim_check.aws import wiring
from claim_check.metrics import Metric
from claim_check.outbox import Outbox
from claim_check.retry import Retry
from claim_check.sql import PostgresOutbox
from tests.support.stored_data import Pipeline, Rejected, declaration, event

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


def prefixed(**values):
    return {f"CLAIM_CHECK_{name}": str(value) for name, value in values.items()}


PRODUCER = {"BUCKET": "b", "QUEUE_URL": "q", "BEFORE_SEND_SECONDS": "7", "PIPELINE": "orders", "TRACING": "false"}
CONSUMER = {"CONSUMER": "c", "BUCKET": "b", "QUEUE_URL": "q", "INBOX_TABLE": "t", "INBOX_TTL_SECONDS": 9}
LEDGER = {"INGEST": "n", "INGEST_BUCKET": "b", "INGEST_QUEUE_URL": "q", "LEDGER_TABLE": "t"}
RECONCILER = {"RECONCILER": "r", "BUCKET": "b", "RECONCILER_INBOXES": "a=T,b=T"}
OUTBOX = {"OUTBOX": "o", "OUTBOX_TABLE": "t", "OUTBOX_DESTINATION_1": json.dumps({"name": "d", **PRODUCER})}
FOREIGN = {"FOREIGN_TENANT": "t", "FOREIGN_EVENT_TYPE": "A:2"}
TODAYS_PRODUCER = settings.ProducerSettings(bucket="b", queue_url="q", before_send_seconds=7, service="orders-producer")

CASES = [
    (settings.ProducerSettings, PRODUCER, {"service": "orders-producer"}),
    (settings.UploadSettings, {**PRODUCER, "UPLOAD_GRANT_SECONDS": 5}, {"service": "orders-uploads"}),
    (
        settings.ConsumerSettings,
        {**CONSUMER, "EVENT_TYPES": "A:1|2, B:3"},
        {"event_types": {"A": (1, 2), "B": (3,)}},
    ),
    (
        settings.ConsumerSettings,
        {
            **CONSUMER,
            **FOREIGN,
            "PIPELINE": "published-to",
            "FOREIGN_BUCKETS": "x,y/z",
            "FOREIGN_CONTENT_TYPE": "text/csv",
            "FOREIGN_PLAIN_BODIES": "false",
            "ALLOW_UNVERIFIED": "true",
        },
        {
            "service": None,
            "foreign": ForeignMessages(
                tenant_id="t",
                event_type="A",
                event_version=2,
                buckets=("x", "y/z"),
                content_type="text/csv",
                plain_bodies=False,
                allow_unverified=True,
            ),
        },
    ),
    (
        settings.RelaySettings,
        {
            **OUTBOX,
            "OUTBOX_DESTINATION_2": json.dumps({"name": "e", "onPoison": "park", **PRODUCER}),
            "OUTBOX_TTL_SECONDS": 1,
            "OUTBOX_ATTEMPTS": 2,
        },
        {
            "name": "o",
            "max_attempts": 2,
            "destinations": {
                "d": settings.Destination(producer=TODAYS_PRODUCER),
                "e": settings.Destination(producer=TODAYS_PRODUCER, on_poison="continue"),
            },
        },
    ),
    (
        settings.IngestSettings,
        {
            **LEDGER,
            "INGEST_PUT": "m:put",
            "INGEST_DELETE": "m:delete",
            "DLQ_URL": "d",
            "CONCURRENCY": 2,
            "EXPANSION": 3,
            "MAX_ATTEMPTS": 4,
            "PAYLOAD_ACCESS": "file",
            "MEMORY_BUDGET_BYTES": 5,
            "TEMP_BUDGET_BYTES": 6,
            "VISIBILITY_SECONDS": 7,
            "MAX_PAYLOAD_BYTES": 8,
        },
        {
            "apply_put": "m:put",
            "apply_delete": "m:delete",
            "dlq_url": "d",
            "concurrency": 2,
            "expansion": 3,
            "max_attempts": 4,
            "payload_access": "file",
            "memory_budget_bytes": 5,
            "temp_budget_bytes": 6,
            "visibility_seconds": 7,
            "max_object_bytes": 8,
        },
    ),
    (
        settings.ReconciliationSettings,
        {
            **LEDGER,
            "LEDGER_TTL_SECONDS": 1,
            "LEDGER_PAD": "left",
            "INGEST_RECONCILE_RATE": 2,
            "INGEST_RECONCILE_EVERY_SECONDS": 3,
        },
        {"name": "n", "ledger_table": "t", "tombstone_seconds": 1, "pad": "left", "rate": 2, "every_seconds": 3},
    ),
    (
        settings.ReconcilerSettings,
        {
            **RECONCILER,
            "RECONCILER_OUTBOXES": "d=O",
            "RECONCILER_PREFIX": "payloads/x",
            "RECONCILER_DELETE": "false",
            "RECONCILER_RATE": 1,
        },
        {"bucket": "b", "inboxes": {"a": "T", "b": "T"}, "outboxes": {"d": "O"}, "payload_prefix": "payloads/x"},
    ),
]


@pytest.mark.parametrize("kind, given, expected", CASES)
def test_deprecated_variables_are_read_with_a_warning(kind, given, expected):
    with pytest.warns(DeprecationWarning, match="CLAIM_CHECK_") as warnings:
        loaded = kind.from_environment(prefixed(**given))
    assert {name: getattr(loaded, name) for name in expected} == expected
    assert {warning.filename for warning in warnings} == {__file__}


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("kind, given, expected", CASES)
def test_old_environment_variables_cause_no_warning_once_converted_to_their_current_form(kind, given, expected):
    loaded = kind.from_environment(variables.translated(prefixed(**given | {"TRACING": "true"})))
    assert {name: getattr(loaded, name) for name in expected} == expected


def test_the_compat_hook_lists_every_deprecated_variable():
    listed = {*variables.RENAMED, *variables.FOREIGN, *variables.RECONCILER_TUNING}
    others = {"PIPELINE", "TRACING", "OUTBOX_DESTINATION_1", "RECONCILER_DELETE"}
    assert set(_former._FORMER_VARIABLES.split()) == listed | others


def test_the_current_variable_overrides_a_deprecated_one_with_a_warning():
    with pytest.warns(DeprecationWarning, match="no effect because CLAIM_CHECK_OUTBOX_NAME is set"):
        assert settings.OutboxSettings.from_environment(prefixed(**OUTBOX, OUTBOX_NAME="today")).name == "today"


@pytest.mark.parametrize(
    "kind, given, name, replacement",
    [
        (settings.ProducerSettings, PRODUCER, "TRACING", "OpenTelemetry"),
        (settings.ConsumerSettings, CONSUMER, "TRACING", "OpenTelemetry"),
        (settings.ReconcilerSettings, RECONCILER, "RECONCILER_DELETE", "lifecycle rule"),
    ],
)
@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_a_variable_for_a_removed_feature_issues_a_future_warning(kind, given, name, replacement):
    without = kind.from_environment(prefixed(**given))
    with pytest.warns(FutureWarning, match=f"{name}=true has no effect.*{replacement}"):
        assert kind.from_environment(prefixed(**given | {name: "true"})) == without
    assert kind.from_environment(prefixed(**given | {name: "off"})) == without


def test_s3_ingest_settings_ignore_the_environment_variables_of_a_consumer():
    today = variables.translated(prefixed(**LEDGER, INGEST_PUT="m:a", INGEST_DELETE="m:b"))
    assert settings.IngestSettings.from_environment(today | prefixed(DLQ_URL="d", TRACING="false")).dlq_url is None


@pytest.mark.parametrize(
    "kind, given, text",
    [
        (settings.ReconcilerSettings, {**RECONCILER, "RECONCILER_INBOXES": "T"}, "INBOXES.*JSON"),
        (settings.ConsumerSettings, {**CONSUMER, "COMPATIBILITY": "0.2"}, "COMPATIBILITY.*must be 0.1"),
        (settings.ConsumerSettings, {**CONSUMER, "EVENT_TYPES": "A"}, "EVENT_TYPES.*JSON"),
        (settings.ConsumerSettings, {**CONSUMER, "FOREIGN_TENANT": "t"}, "FOREIGN_EVENT_TYPE"),
        (settings.ConsumerSettings, {**CONSUMER, "FOREIGN_EVENT_TYPE": "A:1"}, "FOREIGN_TENANT"),
        (settings.ConsumerSettings, {**CONSUMER, **FOREIGN, "ALLOW_UNVERIFIED": "yes"}, "UNVERIFIED.*true or false"),
        (settings.OutboxSettings, {**OUTBOX, "OUTBOX_DESTINATION_1": "["}, "DESTINATION_1.*JSON"),
    ],
)
def test_a_malformed_deprecated_variable_is_rejected(kind, given, text):
    with pytest.raises(InvalidSetting, match=text):
        kind.from_environment(prefixed(**given))
    assert variables.translated({**prefixed(**given), "OTHER": "kept"})["OTHER"] == "kept"


# --- On the emulator ------------------------------------------------------------------------------------------------

CONTEXT = SimpleNamespace(get_remaining_time_in_millis=lambda: 600_000, aws_request_id="request-1")


def reject(*_):
    raise Rejected("no")


def accept(*_):
    """A handler without an effect."""


def former(path):
    return pkgutil.resolve_name(f"claim_check.{path}")


def forget_entry_points():
    for module, today in names.ENTRY_POINTS.items():
        sys.modules.pop(f"claim_check.{module}", None)
        vars(handlers).pop(module.partition(".")[2], None)
        vars(handlers).pop(today, None)


@pytest.fixture
def pipeline(embedded_aws, monkeypatch):
    """Resources, and a process with the variables of all functions as version 0.1 wrote them."""
    for name in [name for name in os.environ if name.startswith("CLAIM_CHECK_")]:
        monkeypatch.delenv(name)
    monkeypatch.setattr(_former.refusals, "specific", False)
    monkeypatch.setitem(sys.modules, "application", SimpleNamespace(reject=reject, accept=accept))
    with Pipeline(embedded_aws, "former") as created:
        producer = {**PRODUCER, "BUCKET": created.name, "QUEUE_URL": created.queue_url, "BEFORE_SEND_SECONDS": "600"}
        deployed = prefixed(
            **producer,
            CONSUMER="orders",
            HANDLER="application:reject",
            EVENT_TYPES="OrderPlaced:1",
            DLQ_URL=created.dlq_url,
            INBOX_TABLE=created.table("inbox"),
            INBOX_TTL_SECONDS=10**7,
            OUTBOX="outbox",
            OUTBOX_TABLE=created.table("outbox"),
            OUTBOX_TTL_SECONDS=10**7,
            OUTBOX_DESTINATION_1=json.dumps({"name": "orders", **producer}),
            INGEST="ingest",
            INGEST_BUCKET=created.name,
            INGEST_QUEUE_URL=created.queue_url,
            INGEST_PUT="application:accept",
            INGEST_DELETE="application:accept",
            INGEST_GRACE_SECONDS=0,
            LEDGER_TABLE=created.table("ledger"),
            RECONCILER="reconciler",
            RECONCILER_TABLE=created.table("reconciler"),
            RECONCILER_INBOXES=f"orders={created.table('inbox')}",
        )
        for name, value in (embedded_aws.environment() | deployed).items():
            monkeypatch.setenv(name, value)
        forget_entry_points()
        yield created
        forget_entry_points()


def invoke(module, request):
    """Load a handler as Lambda does, and call it."""
    with pytest.warns(DeprecationWarning, match=r"handler is deprecated; use claim_check\.handlers\."):
        handler = importlib.import_module(f"claim_check.handlers.{module}").handler
    return handler(request, CONTEXT)


def batch(pipeline):
    return {"Records": [pipeline._record(message) for message in pipeline.receive(pipeline.queue_url)]}


@pytest.mark.integration
@pytest.mark.slow
class TestOnTheEmulator:
    """Handler paths and factories, with real clients."""

    def test_the_0_1_pipeline_handlers_still_work_and_emit_their_0_1_metrics(self, pipeline, capsys):
        """They also answer and emit as the clients and alarms of their stacks expect."""
        answer = invoke("producer", {"tenantId": "acme", "eventType": "OrderPlaced", "payloadText": "x"})
        assert answer["sha256"] == hashlib.sha256(b"x").hexdigest()
        assert invoke("consumer", batch(pipeline)) == {"batchItemFailures": []}
        assert invoke("archive", {})["seen"] == 1
        refused = invoke("uploads", {"routeKey": "POST /events", "body": json.dumps(declaration("a"))})
        assert json.loads(refused["body"])["code"] == "NotUploaded"
        lines = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
        emitted = {(line["service"], name) for line in lines if "_aws" in line for name in line}
        assert {("orders-producer", "Published"), ("orders", "Parked"), ("orders-uploads", "UploadsRefused")} <= emitted
        assert handlers.consumer({"Records": []}, CONTEXT) == {"batchItemFailures": []}

    def test_the_producer_function_can_be_called_through_its_legacy_handler_attribute(self, pipeline):
        """``from claim_check.handlers import producer`` gives today's function."""
        handlers.producer.handler({"tenantId": "acme", "eventType": "OrderPlaced", "payload": 1}, CONTEXT)
        assert len(pipeline.receive(pipeline.queue_url)) == 1

    def test_the_0_1_ingest_and_reconciler_handlers_still_work(self, pipeline):
        """An object whose event was missed is found and ingested."""
        pipeline.aws.s3.put_object(Bucket=pipeline.name, Key="payloads/other", Body=b"x")
        assert sum(invoke("reconciler", {})["classes"].values()) == 1
        answer = invoke("ingest_reconciliation", {})
        assert (answer["listed"], answer["complete"], answer["skipped"]) == (1, True, False)
        detail = {"bucket": {"name": pipeline.name}, "object": {"key": "payloads/other", "size": 1, "sequencer": "01"}}
        created = {"source": "aws.s3", "detail-type": "Object Created", "id": "1", "detail": detail}
        assert invoke("ingest_forwarder", created | {"time": "2026-01-01T00:00:00Z"})["sqsMessageId"]
        assert invoke("ingest", batch(pipeline)) == {"batchItemFailures": []}
        assert "payloads/other" in json.dumps(pipeline.items("ledger"))

    def test_the_0_1_outbox_constructors_and_handlers_still_work(self, pipeline):
        """One is made by the factory, one from its ports."""
        staged = former("outbox.settings.OutboxSettings").from_environment(os.environ)
        client = former("adapters.session.shared")().dynamodb
        clock = former("adapters.clock.SystemClock")()
        store = former("adapters.outbox.DynamoDbOutbox")(client, staged.table, sleep=clock.sleep)
        from_ports = Outbox(
            {"orders": wiring.producer(staged.destinations["orders"].producer)},
            table=staged.table,
            reader=store,
            transactions=former("adapters.outbox.DynamoDbTransactions")(client),
            clock=clock,
            new_token=lambda: "token",
            random=lambda: 0.5,
            telemetry=pipeline.telemetry,
            retry=Retry(),
        )
        for name, outbox in {"a": former("aws_outbox.outbox")(staged), "b": from_ports}.items():
            with outbox.transaction() as tx:
                outbox.stage(event(name), tx)
        records = [
            {
                "eventSource": "aws:dynamodb",
                "eventName": "INSERT",
                "dynamodb": {"SequenceNumber": "1", "Keys": {"pk": row["pk"]}, "NewImage": row},
            }
            for row in pipeline.items("outbox")
        ]
        assert invoke("outbox_relay", {"Records": records}) == {"batchItemFailures": []}
        assert len(pipeline.receive(pipeline.queue_url)) == 2
        assert invoke("outbox_sweep", {})["parked"] == 0
        postgres = PostgresOutbox(None)
        assert (store.claims, postgres.claims) == (store.leases, postgres.leases)

    def test_reconciliations_built_by_hand_and_by_factory_share_checkpoints(self, pipeline):
        """A run that one has finished is not due for the other."""
        clients = former("adapters.session.shared")()
        clock = former("adapters.clock.SystemClock")()
        listing = former("adapters.listing.S3Listing")(clients.s3)
        ports = {"listing": listing, "clock": clock, "telemetry": pipeline.telemetry}

        ingest = settings.ReconciliationSettings.from_environment(os.environ)
        ledger = former("adapters.ledger.DynamoDbLedger")(clients.dynamodb, ingest.ledger_table)
        of_ledger = former("ingest.LedgerReconciliation")(
            ingest,
            ledger=ledger,
            checkpoints=ledger,
            objects=former("adapters.ingest_objects.S3ObjectSource")(clients.s3),
            queue=former("adapters.sqs.SqsQueue")(clients.sqs),
            **ports,
        )
        pipeline.aws.s3.put_object(Bucket=pipeline.name, Key="payloads/other", Body=b"x")
        assert of_ledger.run().listed == 1
        assert former("aws_ingest.reconciliation")(ingest).run_if_due(remaining_seconds=600).skipped

        given = settings.ReconcilerSettings.from_environment(os.environ)
        times = former("reconciliation.judging.Times")(grace=1, before_send=1, unconfirmed=1)
        inbox = former("adapters.inbox_reader.DynamoDbInboxReader")(clients.dynamodb, pipeline.table("inbox"))
        outbox = former("adapters.reconciled_outbox.DynamoDbOutboxRows")(clients.dynamodb, pipeline.table("outbox"))
        checkpoints = former("adapters.reconciliation.DynamoDbCheckpoints")(clients.dynamodb, given.table)
        of_payloads = former("reconciliation.Reconciliation")(
            plan=former("reconciliation.runs.Plan")(name=given.name, bucket=given.bucket, times=times),
            payloads=former("adapters.reconciliation.S3Payloads")(clients.s3),
            inboxes=[former("reconciliation.runs.InboxSource")(inbox, ("c",))],
            outboxes=[former("reconciliation.runs.OutboxSource")(outbox, ("d",))],
            checkpoints=checkpoints,
            new_token=lambda: "token",
            **ports,
        )
        assert [(sample.kind, sample.key) for sample in of_payloads.run().samples] == [("foreign", "payloads/other")]
        factory = former("aws_reconciliation.reconciliation")
        for made in (factory(given), factory(dataclasses.replace(given, table=None), checkpoints=checkpoints)):
            waiting = made.run_if_due(remaining_seconds=600)
            assert (waiting.status, waiting.tally.objects, waiting.tally.lists) == ("waiting", 1, 1)

    def test_the_0_1_factories_accept_a_telemetry_argument(self, pipeline):
        """Each part records in it."""

        def create(factory, kind, **options):
            return former(factory)(kind.from_environment(os.environ), telemetry=pipeline.telemetry, **options)

        producer = create("aws.producer", settings.ProducerSettings)
        producer.publish(event("a"))
        assert pipeline.telemetry.flushed == []
        create("aws.consumer", settings.ConsumerSettings).handle_lambda(batch(pipeline), remaining_seconds=60)
        create("aws_archive.dead_letter_job", settings.DeadLetterSettings).run(remaining_seconds=60)
        create("aws.upload_api", settings.UploadSettings).handle({"routeKey": "POST /uploads"})
        create("aws_ingest.reconciliation", settings.ReconciliationSettings).run()
        create("aws_reconciliation.reconciliation", settings.ReconcilerSettings).run()
        assert isinstance(create("aws.worker", settings.ConsumerSettings, grace_seconds=2), Worker)
        assert create("aws_ingest.ingester", settings.IngestSettings).queue_url == pipeline.queue_url
        assert {
            Metric.PUBLISHED,
            Metric.DEAD_LETTERED,
            Metric.DEAD_LETTERS,
            Metric.UPLOADS_REFUSED,
            Metric.INGEST_LISTED,
            Metric.RECONCILED_OBJECTS,
        } <= pipeline.telemetry.counts.keys()


@pytest.mark.parametrize("chosen, warnings", [({}, 1), ({"TENANT_GROUPS": "false"}, 0), ({"QUEUE_URL": "q"}, 0)])
def test_a_0_1_fifo_producer_is_warned_that_message_groups_changed(chosen, warnings):
    with pytest.warns(DeprecationWarning, match="deprecated|groups") as caught:
        settings.ProducerSettings.from_environment(prefixed(**PRODUCER | {"QUEUE_URL": "q.fifo"} | chosen))
    assert sum("message groups" in str(warning.message) for warning in caught) == warnings
