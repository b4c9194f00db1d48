"""Payloads, file names, and object keys don't leak from a deployed pipeline."""

import uuid
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

import pytest

from claim_check.dynamodb.client import to_dynamodb
from claim_check.dynamodb.inbox import inbox_item
from tests.integration.canary_run import CanaryRun, planted_line, planted_metric
from tests.support.canary import Canary, told
from tests.support.demo_code import OUTPUT, Deployment, DirectUploads
from tests.support.inbox_rows import row_of
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.slow]


CODES = (
    "ChecksumMismatch",
    "Conflict",
    "InvalidEnvelope",
    "MissingPayload",
    "Stale",
    "UnreadableFile",
    "UnsupportedVersion",
    "UntrustedReference",
)
"""What the run makes go wrong."""


Texts = Mapping[str, list[str]]


def unreported(places: Texts) -> list[tuple[str, str]]:
    """Places, and codes that are not in them."""
    texts = {name: "\n".join(places[name]) for name in ("log", "metric", "DLQ attribute", "inbox text")}
    return [(name, code) for name, text in texts.items() for code in CODES if code not in text]


@pytest.fixture(scope="module")
def canaries(documents: Deployment, evidence: Mapping[str, str], tmp_path_factory: pytest.TempPathFactory) -> CanaryRun:
    """One run, searched once all of it was told: logs and metrics of a function come after its message is settled."""
    made = CanaryRun(documents, DirectUploads(documents.aws, evidence[OUTPUT]), tmp_path_factory.mktemp("canaries"))
    made.execute()
    with suppress(TimeoutError):  # the test says what is missing
        wait_until(lambda: not unreported(made.places.look()), what="every failure to be reported", interval=1)
    return made


@pytest.fixture(scope="module")
def places(canaries: CanaryRun) -> Texts:
    """What is in each place after the run."""
    return canaries.places.look()


def test_canary_strings_are_stored_in_the_expected_places(canaries: CanaryRun) -> None:
    assert len(canaries.holding()) >= 10
    assert set(canaries.holding()) <= canaries.content.secrets


def test_payload_contents_and_file_names_do_not_leak_into_logs_or_other_outputs(
    canaries: CanaryRun, places: Texts
) -> None:
    assert [name for name, texts in places.items() if not texts] == []
    assert canaries.content.leaks(places) == []
    assert canaries.names.leaks(places) == []


def test_the_logs_and_metrics_scanned_for_data_leaks_contain_every_expected_error_code(places: Texts) -> None:
    """Without failures, the search would find nothing. `test_error_lines.py` has the other codes."""
    assert unreported(places) == []


def _log(run: CanaryRun, documents: Deployment, secret: str) -> None:
    planted_line(run.places.aws, documents.consumer_function, secret)


def _metric(run: CanaryRun, _: Deployment, secret: str) -> None:
    planted_metric(run.places.aws, secret)


def _dlq_attribute(run: CanaryRun, documents: Deployment, secret: str) -> None:
    attribute: Any = {"file": {"DataType": "String", "StringValue": secret}}
    dlq = documents.consumer.dlq_url or ""
    run.places.aws.sqs.send_message(QueueUrl=dlq, MessageBody="planted", MessageAttributes=attribute)


def _inbox_text(run: CanaryRun, documents: Deployment, secret: str) -> None:
    row = row_of("COMPLETED", key=f"planted#{uuid.uuid4()}", last_message=f"cannot use {secret}")
    run.places.aws.dynamodb.put_item(TableName=documents.consumer.inbox_table, Item=to_dynamodb(inbox_item(row)))


def _exception(run: CanaryRun, _: Deployment, secret: str) -> None:
    error = ValueError("cannot be used")
    error.__cause__ = KeyError(secret)
    run.places.exceptions.append(told(error))


def _command(run: CanaryRun, _: Deployment, secret: str) -> None:
    run.places.shown.append(f"{secret}.pdf is gone")


@pytest.mark.parametrize("plant", [_log, _metric, _dlq_attribute, _inbox_text, _exception, _command])
def test_the_leak_check_finds_a_deliberately_leaked_canary_string(
    canaries: CanaryRun, places: Texts, documents: Deployment, plant: Callable[[CanaryRun, Deployment, str], None]
) -> None:
    planted = Canary()
    assert planted.leaks(places) == []
    plant(canaries, documents, planted.token)
    (leak,) = planted.leaks(canaries.places.look())
    assert leak.replace(" ", "_").startswith(plant.__name__.strip("_").replace("dlq", "DLQ"))
