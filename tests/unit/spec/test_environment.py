"""How settings are written to environment variables, and read from them."""

import dataclasses
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import pytest

from claim_check import InvalidSetting, settings
from claim_check.settings import ConsumerSettings, ForeignMessages
from claim_check.spec.environment import Range, Settings, reject_retired_variables
from claim_check.spec.state_settings import StateSettings
from claim_check_cdk.base.validation import InvalidSettingsError, Mistakes


def test_settings_with_nested_values_survive_a_round_trip_through_variables() -> None:
    foreign = ForeignMessages(buckets=("partner/files/",), allow_unverified=True)
    required = {"consumer": "c", "bucket": "b", "queue_url": "https://sqs/0/q", "inbox_table": "t", "handler": "a:b"}
    variables = ConsumerSettings.to_environment(**required, service="s", inbox_ttl_seconds=86_400, foreign=foreign)
    assert ConsumerSettings.from_environment(variables).foreign == foreign


# --- Retired variables ------------------------------------------------------------------------------------------------
# A retired environment variable is an error, because ignoring it would silently change a setting.


RETIRED = (
    "PIPELINE TRACING FOREIGN_TENANT FOREIGN_EVENT_TYPE OUTBOX OUTBOX_ATTEMPTS OUTBOX_DESTINATION_1 INGEST INGEST_PUT "
    "INGEST_DELETE INGEST_RECONCILE_RATE INGEST_RECONCILE_EVERY_SECONDS LEDGER_TABLE LEDGER_TTL_SECONDS LEDGER_PAD "
    "RECONCILER RECONCILER_PREFIX RECONCILER_DELETE RECONCILER_RATE RECONCILER_LOOKS RECONCILER_UNCONFIRMED_SECONDS "
    "FOREIGN_BUCKETS FOREIGN_CONTENT_TYPE FOREIGN_PLAIN_BODIES ALLOW_UNVERIFIED COMPATIBILITY"
)
KINDS = [
    kind
    for kind in (*vars(settings).values(), StateSettings)
    if dataclasses.is_dataclass(kind) and issubclass(kind, Settings)
]
CURRENT = {kind.variable(field.name) for kind in KINDS for field in dataclasses.fields(kind)}
LEDGER = settings.LedgerSettings.to_environment(name="n", bucket="b", queue_url="q", ledger_table="t")
CONSUMER = settings.ConsumerSettings.to_environment(
    consumer="c", bucket="b", queue_url="q", inbox_table="t", inbox_ttl_seconds=9
)


@pytest.mark.parametrize("name", RETIRED.split())
def test_a_retired_variable_is_rejected_with_a_replacement_that_exists(name):
    with pytest.raises(InvalidSetting, match=rf"docs/deploy/upgrade\.md\S* to \w+ CLAIM_CHECK_{name}\b") as caught:
        settings.ConsumerSettings.from_environment(CONSUMER | {f"CLAIM_CHECK_{name}": "false"})
    assert set(str(caught.value).split(" with ")[1:]) <= CURRENT


@pytest.mark.parametrize("kind", KINDS)
def test_all_settings_report_every_retired_variable_before_any_missing_one(kind):
    fix = "replace CLAIM_CHECK_LEDGER_PAD with CLAIM_CHECK_INGEST_PAD, remove CLAIM_CHECK_TRACING$"
    with pytest.raises(InvalidSetting, match=fix):
        kind.from_environment({"CLAIM_CHECK_LEDGER_PAD": "left", "CLAIM_CHECK_TRACING": "true"})


def test_only_the_retired_variable_is_reported_among_all_current_ones():
    with pytest.raises(InvalidSetting, match=r"to remove CLAIM_CHECK_TRACING$"):
        reject_retired_variables(dict.fromkeys([*CURRENT, "CLAIM_CHECK_TRACING"], "true"))


def test_a_blank_retired_variable_counts_as_unset():
    assert settings.LedgerSettings.from_environment(LEDGER | {"CLAIM_CHECK_LEDGER_PAD": " "}).pad == "right"


def test_event_types_that_are_not_json_are_rejected():
    with pytest.raises(InvalidSetting, match=r"EVENT_TYPES.*must be JSON"):
        settings.ConsumerSettings.from_environment(CONSUMER | {"CLAIM_CHECK_EVENT_TYPES": "A:1|2"})


# --- Number formats ---------------------------------------------------------------------------------------------------
# Numbers in messages and variables are written in full, without an exponent.


@dataclass(frozen=True)
class Sizes(Settings):
    part_bytes: Annotated[int, Range(5_242_880, 5_368_709_120)] = 5_242_880
    seconds: float = 1


def test_a_setting_error_prints_large_limits_without_scientific_notation() -> None:
    with pytest.raises(InvalidSetting, match=r"at least 5242880 and at most 5368709120$"):
        Sizes.from_environment({"CLAIM_CHECK_PART_BYTES": "1"})


def test_a_float_setting_round_trips_without_losing_digits() -> None:
    variables = Sizes.to_environment(part_bytes=5_242_880.0, seconds=1_209_600.5)
    assert Sizes.from_environment(variables) == Sizes(part_bytes=5_242_880, seconds=1_209_600.5)


def test_a_construct_error_prints_the_value_and_limits_in_full() -> None:
    mistakes = Mistakes("Queue")
    mistakes.require_range("retention", 1_209_601.0, low=60, high=1_209_600, unit="s", fix="shorten it")
    with pytest.raises(InvalidSettingsError, match="retention = 1209601 s: must be from 60 to 1209600 s"):
        mistakes.raise_all()


def test_no_source_file_formats_numbers_with_the_g_specifier_at_its_default_precision() -> None:
    root = Path(__file__).resolve().parents[3]
    files = [path for folder in ("constructs", "lambda_src", "ops") for path in (root / folder).rglob("*.py")]
    assert files
    found = [path for path in files if re.search(r":,?g\}", path.read_text(encoding="utf-8"))]
    assert found == [], "write :.15g instead of :g"
