"""Programs that were written for an earlier release of the library: names, errors, members and arguments."""

import ast
import dataclasses
import importlib
import inspect
import io
import json
import pickle
import pkgutil
import subprocess
import sys
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from unittest import mock

import pytest

import claim_check
from claim_check import Event, InvalidEvent, InvalidSetting, Producer, UploadRefused, _former, errors, settings, testing
from claim_check._compat import arguments, members, names
from claim_check.aws.powertools import PowertoolsTelemetry
from claim_check.ingest import S3Ingester
from claim_check.messages.envelope_codec import decode
from claim_check.metrics import Metric
from claim_check.outbox import Outbox
from claim_check.outbox.sweep import Swept
from claim_check.payloads.source import of_bytes
from claim_check.publish import invocation
from claim_check.reconciliation import Finding, Report
from claim_check.retry import Backoff, Retry
from claim_check.runtime import Deadline, Runtime
from tests.support import harness, ingest_world, reconciliation_world
from tests.support.upload_world import UploadWorld, declaration

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

PRODUCER = {"bucket": "b", "queue_url": "q", "before_send_seconds": 7}
LEDGER = {"name": "n", "bucket": "b", "queue_url": "q", "ledger_table": "t"}


@pytest.fixture(autouse=True)
def _a_new_program(monkeypatch):
    monkeypatch.setattr(_former.refusals, "specific", False)
    monkeypatch.delenv(_former.COMPATIBILITY, raising=False)


@contextmanager
def warned(replacement):
    """Expect a warning that names the replacement, and that all warnings point at this file."""
    with pytest.warns(DeprecationWarning, match=replacement) as warnings:
        yield
    assert {warning.filename for warning in warnings} == {__file__}


def former(path):
    return pkgutil.resolve_name(f"claim_check.{path}")


def event(**changed):
    return Event(**{"tenant_id": "t-1", "event_type": "DocumentUploaded", "payload": b"x", **changed})


def former_producer(world, **options):
    store = claim_check.PayloadStore(
        world.objects, bucket=harness.BUCKET, before_send_seconds=600, clock=world.clock, random=lambda: 0.5
    )
    ports = {"clock": world.clock, "new_id": lambda: "made-up", "random": lambda: 0.5, "telemetry": world.telemetry}
    return Producer(store, world.queue, queue_url=world.queue_url, **ports, **options)


# --- Names ----------------------------------------------------------------------------------------------------------

FORMER_NAMES = [
    (f"claim_check.{module}".rstrip("."), name, target)
    for release in (names.OF_0_1, names.OF_0_2)
    for module, targets in release.items()
    for name, target in targets.items()
]


def test_every_deprecated_name_imports_with_a_warning_at_the_callers_line():
    for module, name, target in FORMER_NAMES:
        namespace = {}
        with pytest.warns(DeprecationWarning, match=rf"^{module}\.{name} is deprecated; use ") as warnings:
            exec(compile(f"\nfrom {module} import {name}", "program.py", "exec"), namespace)  # noqa: S102 - an import
        assert {(warning.filename, warning.lineno) for warning in warnings} == {("program.py", 2)}
        assert namespace[name] is former(target.path)
        assert name not in dir(importlib.import_module(module))


@pytest.mark.parametrize("path", ["runtime.Telemetry", "runtime.Silent", "settings.Settings", "settings.Range"])
def test_names_from_0_2_are_still_importable_from_their_modules(path):
    assert former(path).__name__ == path.partition(".")[2]


@pytest.mark.parametrize(
    "statement",
    [
        "from claim_check import Nothing",
        "from claim_check.aws import nothing",
        "from claim_check.aws_outbox import nothing",
        "import claim_check.adapters.nothing",
        "import claim_check.handlers.nothing",
    ],
)
def test_an_unknown_name_still_raises_import_error(statement):
    with pytest.raises(ImportError, match="othing"):
        exec(statement, {})  # noqa: S102 - an import


@pytest.mark.parametrize("path", ["aws.producer", "aws_outbox.outbox", "InvalidText", "handlers.archive.handler"])
def test_a_deprecated_name_can_be_patched(path):
    original = former(path)
    with mock.patch(f"claim_check.{path}") as patched:
        assert former(path) is patched
    assert former(path) == original


def test_pickles_that_refer_to_deprecated_modules_and_factories_still_load():
    assert pickle.loads(b"cclaim_check.transaction\nTable\n.") is claim_check.Table  # noqa: S301 - our own
    assert pickle.loads(pickle.dumps(former("aws.producer"))) is former("aws.producer")  # noqa: S301 - our own


@pytest.mark.slow
def test_program_without_deprecated_apis_loads_no_compat_module_and_gets_no_legacy_errors():
    program = """
import sys
from claim_check import Event, InvalidEvent, Producer, Worker, handlers, settings, testing
from claim_check.aws import wiring
from claim_check.outbox import Outbox, relay
from claim_check.reconciliation import runs
from unittest import mock
mock.create_autospec(Worker), mock.create_autospec(InvalidEvent)
variables = {"BUCKET": "b", "QUEUE_URL": "q", "BEFORE_SEND_SECONDS": "1", "EVENT_TYPES": "{}"}
settings.ProducerSettings.from_environment({f"CLAIM_CHECK_{name}": text for name, text in variables.items()})
testing.run(lambda message, tx: message.read(), b"x")
try:
    Event("", tenant_id="t", payload=b"")
except InvalidEvent as error:
    print(type(error).__name__, *(name for name in sys.modules if "_compat." in name and "claim_check" in name))
"""
    command = [sys.executable, "-W", "error", "-c", program]
    assert subprocess.check_output(command, text=True).split() == ["InvalidEvent"]


def test_every_compat_hook_has_a_table_entry_and_vice_versa():
    hooked_members = set()
    hooked_arguments = {"EventStates.from_stack", "Processor.process", "Reconciliation.run"}
    for path in Path(claim_check.__file__).parent.rglob("*.py"):
        source = path.read_text(encoding="utf-8")
        if "@former(" not in source:
            continue
        for node in ast.parse(source).body:
            for hook in getattr(node, "decorator_list", []):
                if ast.unparse(hook).startswith("former("):
                    hooked_members.update(f"{node.name}.{name.value}" for name in hook.args)
                    hooked_arguments.update(node.name for _ in hook.keywords)
    assert hooked_members == set(members._MEMBERS)
    assert hooked_arguments == set(arguments._RULES)


# --- Errors ---------------------------------------------------------------------------------------------------------


def invoke(**changed):
    invocation.to_event({"tenantId": "t", "eventType": "E", **changed}, message_id="m")


def publish(published, *, fifo=False, **options):
    UploadWorld(fifo=fifo).producer(**options).publish(published)


def confirm(*, upload=True, wait=0, tag=None, **changed):
    world = UploadWorld()
    if upload:
        world.uploaded(declaration())
    if tag:
        world.store.tags = mock.Mock(return_value=tag)
    world.world.clock.advance(wait)
    world.uploads().confirm(declaration(**changed), tenant_id="t-1")


REFUSALS = [
    ("EmptyField", lambda: event(tenant_id="")),
    ("EmptyField", lambda: event(message_id="")),
    ("EmptyField", lambda: event(attributes={"a": ""})),
    ("EmptyField", invoke),
    ("EmptyField", lambda: publish(event(), fifo=True)),
    ("EmptyField", lambda: confirm(sha256=None)),
    ("InvalidName", lambda: event(event_type="a b")),
    ("InvalidName", lambda: Outbox({}, None).stage(event(), None, destination="other")),
    ("InvalidText", lambda: event(tenant_id=1.5)),
    ("InvalidText", lambda: event(message_id="a\nb")),
    ("InvalidText", lambda: event(content_type="pdf")),
    ("InvalidText", lambda: event(group_id="a b")),
    ("InvalidText", lambda: event(attributes={"a b": "c"})),
    ("InvalidText", lambda: event(attributes={"a": "\0"})),
    ("InvalidText", lambda: confirm(sha256="abc")),
    ("NaiveTimestamp", lambda: event(occurred_at=datetime(2026, 1, 1))),  # noqa: DTZ001 - the mistake
    ("NaiveTimestamp", lambda: invoke(payload=1, occurredAt="2026-01-01")),
    ("InvalidEventVersion", lambda: event(event_version=0)),
    ("TooManyAttributes", lambda: event(attributes={f"a{number}": "b" for number in range(10)})),
    ("ReservedAttribute", lambda: event(attributes={"tenantId": "b"})),
    ("InvalidDomainRef", lambda: event(domain_ref={"a": [1]})),
    ("UnknownField", lambda: invoke(payload=1, colour="red")),
    ("UnknownField", lambda: invocation.to_event([], message_id="m")),
    ("MessageTooLarge", lambda: publish(event(attributes={"a": "b" * 3000}), max_message_bytes=2048)),
    ("ForeignTenant", lambda: confirm(tenantId="other")),
    ("NotUploaded", lambda: confirm(upload=False)),
    ("UploadMismatch", lambda: confirm(contentType="text/plain")),
    ("UploadExpired", lambda: confirm(wait=10**6)),
    ("UploadTampered", lambda: confirm(tag={"state": "other"})),
]


@pytest.mark.parametrize("name, refused", REFUSALS)
def test_an_invalid_event_can_be_caught_by_its_0_1_error_class(name, refused):
    for _ in ("the name is first read in the except clause", "it is known"):
        try:
            refused()
        except getattr(claim_check, name) as error:
            caught = error
        assert type(caught).__name__ == name
    copy = pickle.loads(pickle.dumps(caught))  # noqa: S301 - our own
    assert (type(copy), str(copy), vars(copy)) == (type(caught), str(caught), vars(caught))
    with warned("use fix"):
        assert caught.way_out == caught.fix


def test_every_0_1_error_class_has_a_test_case():
    assert {name for name, _ in REFUSALS} == set(names._REFUSALS)


@pytest.mark.parametrize(
    "refused", [lambda: event(payload=io.StringIO()), lambda: invoke(payloadBase64="?"), lambda: Event.json(object())]
)
def test_publishing_errors_can_be_caught_as_the_invalid_payload_exception_as_in_release_0_1(refused):
    former("aws.producer")
    with pytest.raises(claim_check.InvalidPayload) as raised:
        refused()
    assert isinstance(raised.value, InvalidEvent)
    assert raised.value.field.startswith("payload")

    result = testing.run(lambda _message, _tx: refused(), b"x")
    assert result.dead_lettered == "HandlerFailed"
    assert result.attempts > 1


def test_errors_accept_the_deprecated_way_out_argument():
    with warned("use fix="):
        too_large = errors.EventTooLarge("payload", "9 bytes", limit="8", way_out="split it")
    missing = claim_check.NotUploaded("sha256", "missing", limit="an upload", way_out="upload it")
    refused = UploadRefused("sha256", "wrong", limit="another", way_out="repeat it")
    assert (type(too_large), too_large.fix) == (errors.EventTooLarge, "split it")
    assert (missing.status, missing.field, missing.fix) == (404, "sha256", "upload it")
    assert (type(refused), refused.status) == (UploadRefused, 400)


def test_the_invalid_payload_exception_accepts_the_constructor_arguments_of_release_0_1():
    class TooWide(claim_check.InvalidPayload):
        pass

    for kind in (claim_check.InvalidPayload, TooWide):
        with warned("use InvalidEvent"):
            error = kind("payload", "too wide", limit="80 columns", way_out="wrap it")
        assert isinstance(error, kind)
        assert isinstance(error, InvalidEvent)
        assert (error.field, error.limit, error.way_out, error.permanent) == ("payload", "80 columns", "wrap it", False)
        assert str(error) == "payload: too wide. Allowed: 80 columns. Fix: wrap it"
    assert claim_check.InvalidPayload("line 3").permanent


# --- HTTP and metrics -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "setting, expected",
    [("", ["UploadRefused", "InvalidEvent", "upload:a"]), ("0.1", ["NotUploaded", "InvalidText", "a"])],
)
def test_only_compatibility_mode_selects_the_0_1_http_responses(monkeypatch, setting, expected):
    monkeypatch.setenv(_former.COMPATIBILITY, setting)
    former("InvalidText")
    world = UploadWorld()
    document = declaration(messageId="a")
    _, missing = world.confirm(document)
    _, invalid = world.grant(declaration(sha256="abc"))
    world.uploaded(document)
    _, confirmed = world.confirm(document)
    assert [missing["code"], invalid["code"], confirmed["idempotencyKey"]] == expected
    assert missing["wayOut"] == missing["fix"]


@pytest.mark.parametrize(
    "setting, service, expected",
    [
        ("", "Shop/orders", []),
        ("0.1", "Shop/orders", [("orders", "Parked"), ("orders", "Processed")]),
        ("0.1", "orders", [("orders", "Parked")]),
    ],
)
def test_compatibility_mode_also_emits_the_0_1_metrics(monkeypatch, capsys, setting, service, expected):
    monkeypatch.setenv(_former.COMPATIBILITY, setting)
    telemetry = PowertoolsTelemetry(service=service)
    telemetry.count(Metric.DEAD_LETTERED)
    telemetry.count(Metric.PROCESSED)
    telemetry.flush()
    lines = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    emitted = [(line["service"], name) for line in lines for name in line if line[name] == [1.0]]
    assert emitted == [(service, "DeadLettered"), (service, "Processed"), *expected]


def test_the_deprecated_telemetry_span_creates_an_opentelemetry_span(spans):
    with warned("OpenTelemetry"), PowertoolsTelemetry(service="s").span("step"):
        pass
    assert spans.named("step")


# --- Settings -------------------------------------------------------------------------------------------------------


def test_producer_and_upload_settings_accept_0_1_arguments():
    with warned("use service="):
        producer = settings.ProducerSettings(**PRODUCER, pipeline="orders", tracing=False)
    assert producer == settings.ProducerSettings(**PRODUCER, service="orders-producer")
    assert (producer.pipeline, producer.tracing) == ("orders", False)
    assert dataclasses.replace(producer, pipeline="other").service == "other-producer"

    uploads = settings.UploadSettings(producer=producer, grant_seconds=5, confirm_seconds=6, tenant_claim="org")
    today = {"upload_grant_seconds": 5, "upload_confirm_seconds": 6, "upload_tenant_claim": "org"}
    assert uploads == settings.UploadSettings(**PRODUCER, service="orders-uploads", **today)
    assert (uploads.grant_seconds, uploads.confirm_seconds, uploads.tenant_claim) == (5, 6, "org")
    assert uploads.producer == producer
    with warned("use upload_grant_seconds="):
        assert dataclasses.replace(uploads, grant_seconds=9).upload_grant_seconds == 9
    assert pickle.loads(pickle.dumps(uploads)) == uploads  # noqa: S301 - our own


def test_outbox_settings_accept_0_1_arguments():
    destination = settings.Destination(name="d", producer=settings.ProducerSettings(**PRODUCER), on_poison="park")
    outbox = settings.OutboxSettings(name="o", table="t", destinations={"d": destination})
    relay = settings.RelaySettings(outbox=outbox, ttl_seconds=1, tracing=False)
    assert (relay.table, relay.destinations["d"].on_poison, relay.outbox) == ("t", "continue", outbox)
    assert Swept(failed=2).parked == 2
    with pytest.raises(AttributeError, match=r"OutboxSettings\.destinations"):
        _ = destination.name


def test_reconciler_settings_accept_legacy_arguments_unless_they_enable_deletion():
    given = {"name": "n", "bucket": "b", "before_send_seconds": 1, "inboxes": {"Table": ("a", "b")}}
    with warned("has no effect"):
        reconciler = settings.ReconcilerSettings(**given, prefix="payloads/x", rate=1, looks=1, delete=False)
    assert (reconciler.inboxes, reconciler.payload_prefix) == ({"a": "Table", "b": "Table"}, "payloads/x")
    with pytest.raises(InvalidSetting, match="lifecycle rule"):
        settings.ReconcilerSettings(**given, delete=True)


@pytest.mark.parametrize(
    "create",
    [
        harness.settings,
        lambda **given: settings.ProducerSettings(**PRODUCER, **given),
        lambda **given: settings.DeadLetterSettings(consumer="c", **given),
        lambda **given: settings.LedgerSettings(**LEDGER, **given),
        lambda **given: settings.ReconciliationSettings(**LEDGER, **given),
        lambda **given: settings.IngestSettings(**LEDGER, apply_put="a:b", apply_delete="a:c", **given),
        lambda **given: PowertoolsTelemetry(service="s", **given),
    ],
)
def test_the_tracing_argument_warns_and_points_to_opentelemetry(create):
    with pytest.warns(DeprecationWarning, match="tracing=.* has no effect"):
        create(tracing=False)
    with pytest.warns(FutureWarning, match="OpenTelemetry"):
        create(tracing=True)
    with pytest.raises(TypeError, match="unexpected keyword argument 'trcing'"):
        create(trcing=False)


def test_foreign_messages_can_be_read_from_0_1_variables():
    setting = former("contract.Setting")
    read = former("settings.Environment")
    variables = {setting.FOREIGN_TENANT: "t", setting.FOREIGN_EVENT_TYPE: "A:2", setting.FOREIGN_BUCKETS: "x,y/z"}
    with warned("ConsumerSettings.foreign"):
        foreign = claim_check.ForeignMessages.from_environment(read(variables))
    assert foreign == claim_check.ForeignMessages(tenant_id="t", event_type="A", event_version=2, buckets=("x", "y/z"))
    assert claim_check.ForeignMessages.from_environment(read({})) is None


# --- Constructors and members ---------------------------------------------------------------------------------------


def test_a_producer_and_a_consumer_accept_0_1_constructor_arguments():
    world = harness.Fakes()
    with warned("use runtime="):
        published = former_producer(world, inline="never").publish(event())
        consumer = claim_check.Consumer(
            world.consumer().processor,
            world.queue,
            queue_url=world.queue_url,
            concurrency=1,
            clock=world.clock,
            telemetry=world.telemetry,
        )
    (stored,) = world.queue.messages(world.queue_url)
    envelope = decode(stored.message.body)
    assert (published.message_id, envelope.published_at.timestamp()) == ("made-up", world.clock.now())

    (record,) = world.queue.lambda_event(world.queue_url)["Records"]
    reading = consumer.read(former("delivery.from_lambda")(record))
    leases = []
    with warned("use processor.process"):
        assert consumer.lane_of(reading) == claim_check.Consumer.lane_of(consumer, reading) == reading.identity
        outcome = consumer.process(
            reading, deadline=Deadline(Runtime(), 60), lease_seconds=60, alone=False, watch=leases.append
        )
    assert (outcome.acknowledged, len(leases)) == (True, 1)
    assert {Metric.PUBLISHED, Metric.NEW} <= world.telemetry.counts.keys()
    with mock.patch.object(consumer, "lane_of", return_value="patched"):
        assert consumer.lane_of(reading) == "patched"


def test_process_accepts_the_deprecated_watch_argument():
    world = harness.Fakes()
    world.send()
    consumer = world.consumer()
    (record,) = world.queue.lambda_event(world.queue_url)["Records"]
    reading = consumer.read(former("delivery.from_lambda")(record))
    leases = []
    with warned("use on_lease="):
        consumer.processor.process(
            reading, deadline=Deadline(Runtime(), 60), lease_seconds=60, alone=False, watch=leases.append
        )
    assert [lease.until for lease in leases] == [world.clock.now() + 60]


def test_a_worker_accepts_0_1_constructor_arguments():
    world = harness.Fakes()
    former_producer(world).publish(event())
    handled = []

    def handle(message, _tx):
        handled.append(message.read())
        worker.stop()

    ports = {"clock": world.clock, "telemetry": world.telemetry, "random": lambda: 0.5, "new_id": lambda: "id"}
    worker = claim_check.Worker(world.consumer(handle), world.queue, **ports)
    worker.run()
    assert handled == [b"x"]
    assert Metric.PROCESSED in world.telemetry.counts


def test_a_subclass_of_the_0_1_payload_store_still_works():
    class Counting(claim_check.PayloadStore):
        puts = 0

        def put(self, source, **identity):
            self.puts += 1
            return super().put(source, **identity)

    world = harness.Fakes()
    options = {"bucket": "b", "before_send_seconds": 9, "clock": world.clock, "random": lambda: 0.5}
    store = Counting(world.objects, **options, retry=Retry(), multipart_threshold=2**23, part_bytes=2**23)
    identity = {"tenant_id": "t", "event_type": "E", "idempotency_key": "k", "message_id": "m", "content_type": "a/b"}
    claim = store.put(of_bytes(b"content"), **identity, kept=True)
    assert (store.puts, store.open(claim).body.read(99), store.part_size(2**24)) == (1, b"content", 2**23)
    assert isinstance(store, Counting)
    assert claim_check.PayloadStore("b", objects=world.objects).part_size(1) is None


def test_the_legacy_extended_client_format_is_written_and_read():
    world = harness.Fakes()
    former_producer(world, inline="never", wire_format="extended-client-legacy").publish(event())
    (stored,) = world.queue.messages(world.queue_url)
    assert json.loads(stored.message.body)[0] == "com.amazon.sqs.javamessaging.MessageS3Pointer"
    assert stored.message.attributes["SQSLargePayloadSize"].value == "1"
    assert "ExtendedPayloadSize" not in stored.message.attributes

    consumer = world.consumer(foreign=claim_check.ForeignMessages(tenant_id="t-1", event_type="DocumentUploaded"))
    consumer.handle_lambda(world.queue.lambda_event(world.queue_url), remaining_seconds=60)
    assert world.telemetry.counts[Metric.PROCESSED] == 1


def test_release_0_1_message_arguments_and_the_payload_content_id_attribute_still_work():
    world = harness.Fakes()
    former_producer(world, inline="never").publish(event())
    envelope = decode(world.queue.messages(world.queue_url)[0].message.body)
    given = {"stream": None, "deadline": Deadline(Runtime(), 9), "attempt": 1, "effect_token": "e", "redriven": False}
    message = claim_check.Message(envelope, **given, read_limit=9)
    assert (message.sha256, message.last_error) == (envelope.payload.sha256, None)
    with pytest.raises(InvalidSetting, match=r"claim_check\.testing\.run"):
        message.derive(b"x")

    for payload in (
        envelope.payload,
        claim_check.Inline(content_type="a/b", body="x"),
        claim_check.UnverifiedInline(content_type="a/b", body="x"),
        claim_check.UnverifiedClaim(bucket="b", key="k", content_type="a/b", content_length=1),
    ):
        with warned("Envelope.fingerprint"):
            assert dataclasses.replace(envelope, payload=payload).fingerprint.split(":")[0] == payload.content_id


def test_an_ingester_accepts_0_1_constructor_arguments():
    world = ingest_world.IngestWorld()
    budget = former("permits.PayloadBudget")(access="stream", memory_bytes=2**26, temp_bytes=2**26)
    rules = former("ingest.applying.IngestRules")(
        bucket=ingest_world.BUCKET, tombstone_seconds=9, pad="right", max_object_bytes=5
    )
    with warned("use settings="):
        ingester = S3Ingester(
            ingest_world.apply_put,
            ingest_world.apply_delete,
            rules=rules,
            ledger=world.ledger,
            objects=world.bucket,
            queue=world.queue,
            queue_url=ingest_world.QUEUE,
            parking=former("parking.ParkingLot")(world.queue, ingest_world.DLQ),
            permits=former("permits.Permits")(budget),
            concurrency=1,
            clock=world.clock,
            random=lambda: 0.5,
            new_token=lambda: "token",
            telemetry=world.telemetry,
            backoff=Backoff(),
        )
    world.handle(world.bucket.put("small", b"x"), ingester=ingester)
    world.handle(world.bucket.put("large", b"too large"), ingester=ingester)
    assert list(world.target()) == ["small"]
    assert len(world.queue.messages(ingest_world.DLQ)) == 1


def test_a_ledger_reconciliation_report_keeps_its_0_1_members():
    world = ingest_world.IngestWorld()
    world.bucket.put("missed", b"x")
    world.clock.advance(86_400)
    reconciliation = world.reconciliation()
    assert isinstance(reconciliation, former("ingest.LedgerReconciliation"))

    with warned("ledger_reconciliation"):
        rehearsed = reconciliation.run(dry_run=True)
    assert (rehearsed.new, rehearsed.queued, world.synthetic()) == (1, 0, [])
    report = reconciliation.run(anew=True)
    expected = {"listed": 1, "new": 1, "changed": 0, "gone": 0, "queued": 1, "complete": True}
    assert report.to_answer() == {**expected, "resumed": False, "skipped": False}
    assert {name: getattr(report, name) for name in expected} == expected
    assert report.differences == former("ingest.ReconciliationReport")(**expected).differences == 1
    skipped = reconciliation.run_if_due(remaining_seconds=600)
    assert (skipped.complete, skipped.skipped, skipped.listed) == (True, True, 0)


def test_a_report_says_whether_its_run_was_resumed():
    world = reconciliation_world.ReconciliationFakes()
    world.put("orphan")
    begun = world.reconciliation().run(remaining_seconds=0)
    continued = world.reconciliation().run()
    assert (begun.complete, begun.resumed, continued.complete, continued.resumed) == (False, False, True, True)


def test_a_payload_reconciliation_report_keeps_its_0_1_members():
    world = reconciliation_world.ReconciliationFakes()
    key = world.put("orphan")
    progress = []
    outcome = world.reconciliation().run(moved=progress.append)
    tally = outcome.tally
    assert isinstance(outcome, former("reconciliation.Outcome"))
    assert (tally.objects, tally.classes["unknown"], tally.unknown_percent) == (1, 1, 100)
    assert former("reconciliation.Tally").of(outcome.document()) == tally == progress[-1]
    (sample,) = world.findings
    assert isinstance(sample, Finding)
    assert (sample.document(reveal=True)["key"], "key" in sample.document()) == (key, False)


@pytest.mark.parametrize(
    "use, replacement",
    [
        (lambda: former("processor.Processor")(print, rules=None), r"wiring\.consumer"),
        (lambda: Report(status="busy", tally=None), "counts="),
        (lambda: Report(status="busy").samples, "on_finding="),
        (lambda: Report(status="busy").growth, "UnknownGrowthPercent"),
        (lambda: claim_check.InvalidPayload("line 3").field, "catch InvalidEvent"),
        (lambda: former("reconciliation.Reconciliation")(payloads=None), "missing the argument 'plan'"),
        (lambda: former("contract.Metric").RECONCILED_UNPUBLISHED, "RECONCILED_UNKNOWN"),
        (lambda: former("contract.Metric").PAYLOADS_REMOVED, "RECONCILED_DELETED"),
        (lambda: former("contract.Metric").PAYLOADS_HELD, "payloads not deleted"),
    ],
)
def test_a_removed_member_or_argument_names_its_replacement(use, replacement):
    with pytest.raises((TypeError, AttributeError), match=replacement):
        use()


def test_signatures_omit_deprecated_arguments():
    assert "clock" not in inspect.signature(Producer).parameters
    assert "queue_url" in inspect.signature(Producer).parameters
    assert not inspect.isroutine(claim_check.Consumer.lane_of)


@pytest.mark.parametrize("former, current", names.MOVED_MODULES.items())
def test_the_old_path_of_a_moved_module_imports_the_same_module(former, current):
    package, _, name = former.rpartition(".")
    lookup = f"from claim_check.{package} import {name} as found" if package else f"found = claim_check.{name}"
    program = (
        f"import claim_check; {lookup}; import claim_check.{former} as old; "
        f"import claim_check.{current} as new; assert found is old is new"
    )
    subprocess.run([sys.executable, "-Werror", "-c", program], check=True)
