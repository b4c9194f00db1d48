"""An ingest's settings are validated, and its functions import and connect the right parts."""

import subprocess
import sys

import pytest

from claim_check.aws.wiring import ingester, ledger_reconciliation
from claim_check.errors import InvalidSetting
from claim_check.runtime import Runtime
from claim_check.settings import IngestSettings, KeyFilter, ReconciliationSettings
from claim_check.spec import object_keys, tables
from claim_check.spec.tables import LEDGER_SHARDS

SHARED = {
    "CLAIM_CHECK_INGEST_NAME": "in",
    "CLAIM_CHECK_INGEST_BUCKET": "bucket",
    "CLAIM_CHECK_INGEST_QUEUE_URL": "https://sqs/0/q",
    "CLAIM_CHECK_INGEST_LEDGER_TABLE": "ledger",
}
INGESTER = {**SHARED, "CLAIM_CHECK_INGEST_APPLY_PUT": "builtins:print", "CLAIM_CHECK_INGEST_APPLY_DELETE": "json:dumps"}


def test_unset_variables_get_the_documented_defaults() -> None:
    assert IngestSettings.from_environment(INGESTER) == IngestSettings(
        name="in",
        bucket="bucket",
        queue_url="https://sqs/0/q",
        ledger_table="ledger",
        apply_put="builtins:print",
        apply_delete="json:dumps",
    )
    found = ReconciliationSettings.from_environment(SHARED)
    assert (found.grace_seconds, found.rate, found.every_seconds) == (900, 200, 86_400)
    assert found.filters == ()


def test_every_variable_is_read() -> None:
    found = IngestSettings.from_environment(
        {
            **INGESTER,
            "CLAIM_CHECK_INGEST_TOMBSTONE_SECONDS": "100",
            "CLAIM_CHECK_INGEST_PAD": "left",
            "CLAIM_CHECK_INGEST_DLQ_URL": "https://sqs/0/d",
            "CLAIM_CHECK_INGEST_PAYLOAD_ACCESS": "memory",
            "CLAIM_CHECK_INGEST_MEMORY_BUDGET_BYTES": "1",
            "CLAIM_CHECK_INGEST_TEMP_BUDGET_BYTES": "2",
            "CLAIM_CHECK_INGEST_EXPANSION": "1.5",
            "CLAIM_CHECK_INGEST_CONCURRENCY": "3",
            "CLAIM_CHECK_INGEST_MAX_ATTEMPTS": "4",
            "CLAIM_CHECK_INGEST_VISIBILITY_SECONDS": "5",
            "CLAIM_CHECK_INGEST_MAX_OBJECT_BYTES": "6",
        }
    )
    assert (found.tombstone_seconds, found.pad, found.dlq_url) == (100, "left", "https://sqs/0/d")
    assert (found.payload_access, found.memory_budget_bytes, found.temp_budget_bytes) == ("memory", 1, 2)
    assert (found.expansion, found.concurrency, found.max_attempts, found.visibility_seconds) == (1.5, 3, 4, 5)
    assert found.max_object_bytes == 6


def test_key_filters_are_parsed_and_match_by_prefix_and_suffix() -> None:
    text = '[{"prefix":"in/","suffix":".csv"},{"prefix":"é"},{}]'
    found = ReconciliationSettings.from_environment({**SHARED, "CLAIM_CHECK_INGEST_FILTERS": text})
    assert found.filters == (KeyFilter("in/", ".csv"), KeyFilter("é"), KeyFilter())
    assert [one.matches("in/a.csv") for one in found.filters] == [True, False, True]
    assert not found.filters[0].matches("in/a.txt")


@pytest.mark.parametrize(
    "variable, value",
    [
        ("CLAIM_CHECK_INGEST_FILTERS", "in/"),
        ("CLAIM_CHECK_INGEST_FILTERS", '["in/"]'),
        ("CLAIM_CHECK_INGEST_FILTERS", "5"),
        ("CLAIM_CHECK_INGEST_RATE", "0"),
        ("CLAIM_CHECK_INGEST_GRACE_SECONDS", "-1"),
        ("CLAIM_CHECK_INGEST_PAD", "middle"),
        ("CLAIM_CHECK_INGEST_TOMBSTONE_SECONDS", "0"),
        ("CLAIM_CHECK_INGEST_LEDGER_TABLE", ""),
    ],
)
def test_an_invalid_value_raises_an_error_that_names_the_variable(variable: str, value: str) -> None:
    with pytest.raises(InvalidSetting, match=variable):
        ReconciliationSettings.from_environment({**SHARED, variable: value})


@pytest.mark.parametrize("reference", ["no_such_module:f", "json:no_such", "json", "json:__doc__", ":"])
def test_a_handler_that_cannot_be_imported_is_named(reference: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-east-1")
    settings = IngestSettings.from_environment({**INGESTER, "CLAIM_CHECK_INGEST_APPLY_PUT": reference})
    with pytest.raises(InvalidSetting, match=reference or "''"):
        ingester(settings, runtime=Runtime())


def test_the_ingester_and_reconciliation_can_be_built_from_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-east-1")
    made = ingester(IngestSettings.from_environment(INGESTER), runtime=Runtime())
    assert made.queue_url == "https://sqs/0/q"
    assert not made.fifo
    ledger_reconciliation(ReconciliationSettings.from_environment(SHARED), runtime=Runtime())


def _loaded(module: str) -> set[str]:
    program = f"import sys, {module}; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", program], check=True, capture_output=True, text=True)
    return set(done.stdout.split())


def test_importing_the_handlers_and_wiring_modules_does_not_load_the_ingest_package() -> None:
    """Cold starts: what is not used is not imported."""
    found = _loaded("claim_check.handlers, claim_check.consume.wiring")
    assert not {name for name in found if "ingest" in name or "ledger" in name}


def test_the_ingest_package_does_not_import_boto3() -> None:
    found = _loaded("claim_check.ingest")
    assert "claim_check.ingest.ingester" in found
    assert not {"boto3", "botocore", "aws_lambda_powertools"} & found


def test_shard_count_and_group_ids_match_the_stored_format() -> None:
    assert len(tables.ledger_shards("b")) == LEDGER_SHARDS
    assert len(object_keys.ingest_group(bucket="b", key="k")) == 64
    assert object_keys.ingest_group(bucket="b", key="k") != object_keys.ingest_group(bucket="b", key="l")
