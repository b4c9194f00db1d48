"""The producer in TypeScript and ours, against the test vectors of the message format and our consumer."""

import base64
import json
import os
import re
import subprocess
from pathlib import Path

import jsonschema
import pytest
from botocore import xform_name

from claim_check import Claim, Event, InvalidEvent
from claim_check.aws import wiring
from claim_check.messages.envelope_codec import decode
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings, ProducerSettings
from tests.support.fakes.telemetry import RecordedTelemetry
from tests.support.make import make
from tests.support.pages import DOCS, ROOT
from tests.support.programs import needs

pytestmark = pytest.mark.integration

BUILT = ROOT / ".build" / "typescript"
DRIVER = Path(__file__).with_name("typescript_driver.mjs")
SCHEMA = json.loads((ROOT / "lambda_src" / "claim_check" / "schema" / "envelope-v1.json").read_text())
VECTORS = json.loads((DOCS / "reference" / "message-vectors.json").read_text())
EVENT = VECTORS["accepted"][0]["event"]
EXPECTED = VECTORS["accepted"][0]["expected"]
BEFORE_SEND_SECONDS = 3600
CONFLICT = [409, "ConditionalRequestConflict"]


@pytest.fixture(scope="module", autouse=True)
def _compiled():
    """It fails on an error of ``tsc --strict``."""
    make(".build/typescript/.compiled")


def variables_of(pipeline, **settings):
    return ProducerSettings.to_environment(
        bucket=pipeline.own, queue_url=pipeline.queue_url, before_send_seconds=BEFORE_SEND_SECONDS, **settings
    )


def node(pipeline, *arguments, text="", variables=None):
    done = subprocess.run(
        ["node", *arguments],  # noqa: S607 - as `make setup` finds it
        input=text,
        env=pipeline.aws.process_environment() | (variables or {}),
        capture_output=True,
        encoding="utf-8",
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def typescript(pipeline, steps):
    """Publish the event of each step; returns the results."""
    complete = [step | {"variables": variables_of(pipeline, **step.get("settings", {}))} for step in steps]
    return json.loads(node(pipeline, DRIVER, BUILT, text=json.dumps(complete)))


def python(pipeline, steps):
    """Publish as `typescript` does, with our producer."""
    results = []
    for step in steps:
        settings = ProducerSettings.from_environment(variables_of(pipeline, **step.get("settings", {})))
        producer = wiring.producer(settings, clients=pipeline.clients, runtime=Runtime(telemetry=RecordedTelemetry()))
        fields = {xform_name(name): value for name, value in step["event"].items() if name != "payloadBase64"}
        try:
            producer.publish(Event(**fields, payload=base64.b64decode(step["event"]["payloadBase64"])))
            results.append({})
        except InvalidEvent as error:
            field = re.sub("_(.)", lambda match: match[1].upper(), error.field)
            results.append({"error": f"InvalidEvent: {field}: {error.limit}"})
    return results


both = pytest.mark.parametrize("publish", [python, typescript])


def errors(results):
    return [result["error"] for result in results if "error" in result]


def taken(pipeline):
    messages = []
    options = {"MaxNumberOfMessages": 10, "MessageAttributeNames": ["All"], "MessageSystemAttributeNames": ["All"]}
    while received := pipeline.aws.sqs.receive_message(QueueUrl=pipeline.queue_url, **options).get("Messages"):
        for message in received:
            pipeline.aws.sqs.delete_message(QueueUrl=pipeline.queue_url, ReceiptHandle=message["ReceiptHandle"])
        messages += received
    return messages


def consumed(pipeline):
    """Id and content of each event that our consumer has processed, with its default settings."""
    seen = []
    settings = ConsumerSettings(
        consumer="interop",
        bucket=pipeline.own,
        queue_url=pipeline.queue_url,
        dlq_url=pipeline.dlq_url,
        inbox_table=pipeline.name,
        inbox_ttl_seconds=86_400,
        handler="-",
    )

    def handle(message, _):
        seen.append((message.message_id, message.open().read()))

    runtime = Runtime(telemetry=pipeline.telemetry)
    consumer = wiring.consumer(settings, handler=handle, clients=pipeline.clients, runtime=runtime)
    while is_waiting(pipeline):
        assert pipeline.deliver(consumer, wait=0) == []
    assert pipeline.reasons() == []
    return sorted(seen)


def is_waiting(pipeline):
    name = "ApproximateNumberOfMessages"
    answer = pipeline.aws.sqs.get_queue_attributes(QueueUrl=pipeline.queue_url, AttributeNames=[name])
    return answer["Attributes"][name] != "0"


# --- Both producers -------------------------------------------------------------------------------------------------


@both
@pytest.mark.parametrize("inline", ["never", "auto"])
def test_keys_and_ids_match_the_test_vectors(publish, inline, fifo):
    steps = [{"event": vector["event"], "settings": {"inline": inline}} for vector in VECTORS["accepted"]]
    assert errors(publish(fifo, steps)) == []
    messages = {json.loads(message["Body"])["messageId"]: message for message in taken(fifo)}
    for vector in VECTORS["accepted"]:
        event = vector["event"]
        expected = vector["expected"]
        message = messages[event["messageId"]]
        jsonschema.validate(json.loads(message["Body"]), SCHEMA)
        assert "\uffff" not in message["Body"]
        assert message["Attributes"]["MessageGroupId"] == expected["messageGroupId"]
        assert message["Attributes"]["MessageDeduplicationId"] == expected["deduplicationId"]
        attributes = {name: value["StringValue"] for name, value in message["MessageAttributes"].items()}
        assert attributes == {"eventType": event["eventType"], "tenantId": event["tenantId"]}
        payload = decode(message["Body"]).payload
        assert (payload.sha256, payload.content_type) == (expected["sha256"], event["contentType"])
        assert isinstance(payload, Claim) == (inline == "never" or not expected["canBeInline"])
        if isinstance(payload, Claim):
            stored = fifo.aws.s3.head_object(Bucket=fifo.own, Key=expected["key"], ChecksumMode="ENABLED")
            assert (payload.key, stored["ChecksumSHA256"]) == (expected["key"], expected["checksumHeader"])
            assert stored["Metadata"] == {
                "tenant-id": event["tenantId"],
                "event-id": expected["eventIdMetadata"],
                "sha256": expected["sha256"],
            }


@both
def test_invalid_events_write_nothing(publish, fifo):
    events = [EVENT | {vector["field"]: vector["value"]} for vector in VECTORS["refused"]]
    without_group = {name: value for name, value in EVENT.items() if name != "groupId"}
    steps = [{"event": event} for event in (*events, without_group)]
    results = publish(fifo, [*steps, {"event": EVENT, "settings": {"max_payload_bytes": 3}}])
    fields = [vector["field"] for vector in VECTORS["refused"]] + ["groupId", "payload"]
    assert [error.split(": ")[:2] for error in errors(results)] == [["InvalidEvent", field] for field in fields]
    assert (fifo.keys(fifo.own), taken(fifo)) == ([], [])


@both
def test_the_message_group_id_on_a_standard_queue_depends_on_the_producer_settings(publish, pipeline):
    without_group = {name: value for name, value in EVENT.items() if name != "groupId"}
    steps = [
        {"event": without_group | {"messageId": "none"}},
        {"event": without_group | {"messageId": "fair"}, "settings": {"fair_queues": True}},
        {"event": EVENT | {"messageId": "own"}},
        {"event": EVENT | {"messageId": "plain"}, "settings": {"tenant_groups": False}},
    ]
    assert errors(publish(pipeline, steps)) == []
    groups = {decode(sent["Body"]).message_id: sent["Attributes"].get("MessageGroupId") for sent in taken(pipeline)}
    assert groups == {"none": None, "fair": "t-1", "own": "t-1#doc-789", "plain": "doc-789"}


# --- The producer in TypeScript -------------------------------------------------------------------------------------


@pytest.mark.parametrize("queue", ["pipeline", "fifo"])
def test_an_event_published_from_both_typescript_and_python_is_processed_once(queue, request):
    pipeline = request.getfixturevalue(queue)
    events = [vector["event"] for vector in VECTORS["accepted"]]
    steps = [{"event": event} for event in events]
    assert errors(typescript(pipeline, steps)) == []
    keys = pipeline.keys(pipeline.own)
    assert consumed(pipeline) == sorted((e["messageId"], base64.b64decode(e["payloadBase64"])) for e in events)
    python(pipeline, steps)
    assert is_waiting(pipeline) == (queue == "pipeline")  # a FIFO queue discards them itself
    assert (consumed(pipeline), pipeline.keys(pipeline.own)) == ([], keys)


def test_the_example_publishes_a_file(pipeline, tmp_path):
    content = bytes(range(256)) * 12_000
    (tmp_path / "contract.pdf").write_bytes(content)
    for _ in range(2):
        arguments = (BUILT / "dist" / "publish.js", tmp_path / "contract.pdf", "doc-1")
        assert node(pipeline, *arguments, variables=variables_of(pipeline)) == f"published {len(content)} bytes\n"
    assert consumed(pipeline) == [("doc-1", content)]


@pytest.mark.parametrize("size", [0, 5, 3_000_001])
def test_the_default_clients_publish_bytes_twice(pipeline, size):
    program = f"""
        import {{ Producer }} from "{(BUILT / "dist" / "producer.js").as_uri()}";
        const payload = Uint8Array.from({{ length: {size} }}, (_, index) => index % 251);
        const event = {{ tenantId: "acme", eventType: "Sent", messageId: "doc-1", payload }};
        const producer = new Producer();
        await producer.publish(event);
        await producer.publish(event);
    """
    node(pipeline, "--input-type=module", text=program, variables=variables_of(pipeline))
    assert consumed(pipeline) == [("doc-1", bytes(index % 251 for index in range(size)))]


def test_writes_are_conditional_and_repeated_after_a_conflict(pipeline, tmp_path):
    (tmp_path / "file").write_bytes(b"test")
    event = {name: value for name, value in EVENT.items() if name != "payloadBase64"}
    event["payload"] = {"path": str(tmp_path / "file")}
    pipeline.aws.s3.put_bucket_versioning(Bucket=pipeline.own, VersioningConfiguration={"Status": "Enabled"})
    failures = [[[403, "AccessDenied"]], [CONFLICT] * 4, [CONFLICT, [503, "SlowDown"]], []]
    results = typescript(pipeline, [{"event": event, "failures": answers} for answers in failures])
    methods = [[request["method"] for request in result["requests"]] for result in results]
    assert methods == [["PUT"], ["PUT"] * 4, ["PUT"] * 3, ["PUT", "HEAD"]]
    assert [error.partition(":")[0] for error in errors(results)] == ["AccessDenied", "ConditionalRequestConflict"]
    puts = [request["headers"] for result in results for request in result["requests"] if request["method"] == "PUT"]
    conditions = {(headers["if-none-match"], headers["x-amz-checksum-sha256"]) for headers in puts}
    assert conditions == {("*", EXPECTED["checksumHeader"])}
    (version,) = pipeline.aws.s3.list_object_versions(Bucket=pipeline.own)["Versions"]
    assert [decode(message["Body"]).payload.version_id for message in taken(pipeline)] == [version["VersionId"]] * 2


def test_an_existing_object_is_reused_only_if_it_matches_and_will_not_expire_early(pipeline):
    def put(vector, content, **metadata):
        metadata["sha256"] = vector["expected"]["sha256"]
        pipeline.aws.s3.put_object(Bucket=pipeline.own, Key=vector["expected"]["key"], Body=content, Metadata=metadata)
        return {"event": vector["event"]}

    first, second, third = VECTORS["accepted"][:3]
    old = put(first, b"test") | {"laterSeconds": 2 * BEFORE_SEND_SECONDS}
    unconfirmed = put(second, b"test", upload="1")
    *renewed, conflict = typescript(pipeline, [old, unconfirmed, put(third, b"other")])
    for vector, result in zip((first, second), renewed, strict=True):
        assert re.fullmatch(rf"{vector['expected']['key']}\.[1-9]\d*", result["claim"]["key"])
    assert "has other content" in conflict["error"]
    assert [name for name, _ in consumed(pipeline)] == ["attempt-2", "doc-789-v3"]


def test_producer_uses_a_new_key_if_another_producer_stored_the_payload_compressed(pipeline):
    vector = VECTORS["compressed"]
    key = vector["envelope"]["payloadRef"]["key"]
    body = base64.b64decode(vector["objectBase64"])
    pipeline.aws.s3.put_object(Bucket=pipeline.own, Key=key, Body=body, Metadata=vector["metadata"])
    (result,) = typescript(pipeline, [{"event": EVENT | {"payloadBase64": vector["payloadBase64"]}}])
    assert re.fullmatch(rf"{key}\.[1-9]\d*", result["claim"]["key"])
    assert consumed(pipeline) == [("doc-789-v3", base64.b64decode(vector["payloadBase64"]))]


def test_the_typescript_producer_stores_sensitive_or_large_json_payloads_in_s3(pipeline):
    event = EVENT | {"contentType": "application/json", "payloadBase64": base64.b64encode(b"{}").decode()}
    optional = {"correlationId": "case-41", "occurredAt": "2026-07-06T10:15:30Z", "sensitive": True}
    escaped = base64.b64encode(json.dumps('"' * 20_000).encode()).decode()  # small only outside of the envelope
    steps = [{"event": event | optional}, {"event": event | {"messageId": "large", "payloadBase64": escaped}}]
    assert all("claim" in result for result in typescript(pipeline, steps))
    (envelope,) = (decode(message["Body"]) for message in taken(pipeline) if "case-41" in message["Body"])
    assert (envelope.correlation_id, envelope.occurred_at.isoformat()) == ("case-41", "2026-07-06T10:15:30+00:00")


def test_the_error_names_each_unsupported_setting(pipeline):
    supported = variables_of(pipeline)
    wrong = {"WIRE_FORMAT": "extended-client", "QUEUE_URL": "arn:aws:sns:us-east-1:000000000000:a", "BUCKET": ""}
    steps = [{"event": EVENT, "variables": supported | {f"CLAIM_CHECK_{name}": wrong[name]}} for name in wrong]
    results = json.loads(node(pipeline, DRIVER, BUILT, text=json.dumps(steps)))
    assert [error.split()[1] for error in errors(results)] == [f"CLAIM_CHECK_{name}" for name in wrong]


# --- Failures ---------------------------------------------------------------------------------------------------------
# The TypeScript producer with failing files, and with slow or silent servers.
#
# The servers use TLS, because it changes what Node.js counts as activity on a socket.


FAILURES_DRIVER = Path(__file__).with_name("typescript_failures.mjs")
CREATE_CERTIFICATE = (
    "openssl req -x509 -newkey rsa:2048 -nodes -keyout server.key -out server.crt"
    " -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
)


@pytest.fixture(scope="module")
def run_scenario(tmp_path_factory):
    folder = tmp_path_factory.mktemp("typescript")
    subprocess.run(CREATE_CERTIFICATE.split(), cwd=folder, capture_output=True, check=True)
    variables = {
        "PATH": os.environ["PATH"],
        "HOME": str(folder),
        "NODE_EXTRA_CA_CERTS": "server.crt",
        "AWS_REGION": "us-east-1",
        "AWS_ACCESS_KEY_ID": "test",
        "AWS_SECRET_ACCESS_KEY": "test",
    }

    def run(scenario):
        command = ["node", FAILURES_DRIVER, ROOT / ".build" / "typescript", scenario]
        done = subprocess.run(
            command, cwd=folder, env=variables, capture_output=True, text=True, timeout=240, check=False
        )
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    return run


@needs("openssl")
@pytest.mark.parametrize("scenario, code", [("deleted file", "ENOENT"), ("failing disk", "EIO")])
def test_a_file_that_fails_during_the_upload_rejects_with_its_own_error(run_scenario, scenario, code):
    result = run_scenario(scenario)
    assert result.pop("error").startswith(f"Error: {code}")
    assert result == {"puts": 1, "messages": 0}


@needs("openssl")
@pytest.mark.parametrize("scenario", ["silent S3", "silent SQS"])
def test_a_silent_connection_times_out(run_scenario, scenario):
    error = run_scenario(scenario)["error"]
    assert error.startswith("TimeoutError")
    assert "20000 ms" in error


@needs("openssl")
def test_an_upload_is_repeated_in_full_after_a_timeout(run_scenario):
    assert run_scenario("silent once") == {"puts": 2, "messages": 1}


@needs("openssl")
@pytest.mark.parametrize("scenario, events", [("slow file", 1), ("slow bytes", 1), ("full pool", 400)])
def test_an_upload_that_takes_longer_than_the_idle_timeout_succeeds_without_a_retry(run_scenario, scenario, events):
    assert run_scenario(scenario) == {"puts": events, "messages": events}
