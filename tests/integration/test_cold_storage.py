"""The operator's commands on a payload that has moved to Glacier Instant Retrieval.

The emulator applies no lifecycle rules, so these tests change the storage class themselves.
"""

import json
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pytest

from tests.support.compressed_pipeline import CONTENT, WITHOUT_WAITING, CompressedPipeline
from tests.support.deployed import command_environment

pytestmark = pytest.mark.integration


@pytest.fixture
def pipeline(embedded_aws):
    return CompressedPipeline(embedded_aws)


def publish_and_move(pipeline):
    claim = pipeline.publish(CLAIM_CHECK_COMPRESSION="")
    place = {"Bucket": claim.bucket, "Key": claim.key}
    pipeline.aws.s3.copy_object(**place, CopySource=place, StorageClass="GLACIER_IR", ChecksumAlgorithm="SHA256")
    assert pipeline.aws.s3.head_object(**place)["StorageClass"] == "GLACIER_IR"


def test_a_dead_letter_is_redriven_without_a_restore(pipeline):
    publish_and_move(pipeline)
    pipeline.deliver(lambda _message, _tx: 1 / 0)
    pipeline.command("dlq", "redrive", "--go", *WITHOUT_WAITING)
    assert pipeline.read_next() == [CONTENT]


def test_a_completed_event_is_rerun_and_then_erased(pipeline):
    publish_and_move(pipeline)
    seen = pipeline.read_next()
    with command_environment(pipeline.aws, **pipeline.variables), ThreadPoolExecutor(1) as consumer:
        consumer.submit(lambda: seen.extend(pipeline.read_next()))
        pipeline.command("inbox", "rerun", "--before", datetime.now(UTC).isoformat(), "--go")
    assert seen == [CONTENT, CONTENT]
    assert json.loads(pipeline.command("erase", "--tenant", "acme", "--id", "doc-1", "--go", "--json"))["deleted"]
    assert pipeline.stored() == []
