"""Releases before 0.3 reject compressed payloads, and later ones read them, whichever library compressed them."""

import json
import zlib

import pytest

from claim_check.payloads.compression import _THREADS_FROM_BYTES
from tests.support.compressed_pipeline import CONTENT, WITHOUT_WAITING, CompressedPipeline

pytestmark = [pytest.mark.integration, pytest.mark.slow]

CONSUME = """
from claim_check.settings import ConsumerSettings
try:
    from claim_check.aws.wiring import consumer
except ImportError:
    from claim_check.aws import consumer

result = []
settings = ConsumerSettings.from_environment(os.environ)
handle = lambda message, tx: result.append(message.content_length)
consumer(settings, handler=handle).handle_lambda(given, remaining_seconds=120)
"""

PUBLISH = """
from claim_check import Event, Producer

event = Event("Placed", tenant_id="acme", message_id="doc-1", payload=given.encode())
result = Producer.from_environment().publish(event).payload.to_json()
"""

OPEN = """
from claim_check.payloads import Claim, PayloadStore

result = []
for text in given:
    try:
        with PayloadStore(os.environ["CLAIM_CHECK_BUCKET"]).open(Claim.from_json(text)) as stream:
            result.append(len(stream.read()))
    except Exception as error:
        result.append(type(error).__name__)
"""


def run_release(releases, version, pipeline, program, given, **variables):
    whole = f"import json, os, sys\ngiven = json.loads(sys.argv[1])\n{program}\nprint(json.dumps(result))"
    printed = releases.run(version, pipeline.variables | variables, whole, json.dumps(given))
    return json.loads(printed.splitlines()[-1])


@pytest.mark.parametrize("access", ["stream", "none"])
@pytest.mark.parametrize("version", ["0.1", "0.2"])
def test_an_old_consumer_dead_letters_a_compressed_payload_and_a_new_one_reads_it(
    embedded_aws, releases, version, access
):
    pipeline = CompressedPipeline(embedded_aws)
    pipeline.publish()
    batch = pipeline.take()
    pipeline.publish(b"too short to shrink", "doc-2")
    batch["Records"] += pipeline.take()["Records"]
    handled = run_release(releases, version, pipeline, CONSUME, batch, CLAIM_CHECK_PAYLOAD_ACCESS=access)
    assert handled == [len(b"too short to shrink")]
    (copy,) = embedded_aws.sqs.receive_message(
        QueueUrl=pipeline.dlq_url, MaxNumberOfMessages=10, MessageAttributeNames=["All"], VisibilityTimeout=0
    )["Messages"]
    assert copy["Body"] == batch["Records"][0]["body"]
    assert "UnsupportedVersion" in json.dumps(copy["MessageAttributes"])
    pipeline.command("dlq", "redrive", "--go", *WITHOUT_WAITING)
    assert pipeline.read_next() == [CONTENT]


def test_the_0_2_payload_store_rejects_a_compressed_claim(embedded_aws, releases):
    """So does its webhook function, which reads the claim of a delivery in the same way. 0.1 has no claims as JSON."""
    pipeline = CompressedPipeline(embedded_aws)
    claims = [pipeline.publish().to_json(), pipeline.publish(b"short").to_json()]
    assert run_release(releases, "0.2", pipeline, OPEN, claims) == ["InvalidEnvelope", 5]


def test_0_11_reads_and_reuses_an_object_from_isal(embedded_aws, releases):
    pipeline = CompressedPipeline(embedded_aws)
    claim = pipeline.publish()
    sizes = pipeline.stored()
    assert sizes != [len(zlib.compress(CONTENT, 3, wbits=31))]
    assert run_release(releases, "0.11", pipeline, OPEN, [claim.to_json()]) == [len(CONTENT)]
    assert run_release(releases, "0.11", pipeline, CONSUME, pipeline.take()) == [len(CONTENT)]
    assert run_release(releases, "0.11", pipeline, PUBLISH, CONTENT.decode()) == claim.to_json()
    assert pipeline.read_next() == []
    assert pipeline.stored() == sizes


@pytest.mark.parametrize("version", ["0.3", "0.18"])
def test_earlier_releases_read_an_object_that_several_cores_compressed(embedded_aws, releases, monkeypatch, version):
    monkeypatch.setattr("claim_check.payloads.compression.usable_cores", lambda: 2)
    pipeline = CompressedPipeline(embedded_aws)
    claim = pipeline.publish(CONTENT * 6)
    assert claim.content_length > _THREADS_FROM_BYTES
    assert run_release(releases, version, pipeline, OPEN, [claim.to_json()]) == [claim.content_length]
