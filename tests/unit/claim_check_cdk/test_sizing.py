"""`Sizing`: memory and temporary storage from payload x concurrent records x expansion."""

import math
from typing import get_args

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claim_check.settings import PayloadAccess
from claim_check.sharing.permits import Permits
from claim_check.spec.limits import (
    FUNCTION_BASE_MEMORY_MIB,
    GIB,
    LAMBDA_MAX_MEMORY_MIB,
    LAMBDA_MAX_TEMP_MIB,
    LAMBDA_MIN_TEMP_MIB,
    MIB,
    STREAM_BYTES_PER_RECORD,
)
from claim_check_cdk.functions.sizing import COMFORTABLE_MEMORY_MIB, Sizing
from tests.support.harness import settings


def sizings() -> st.SearchStrategy[Sizing]:
    return st.builds(
        Sizing,
        access=st.sampled_from(get_args(PayloadAccess)),
        max_payload=st.integers(min_value=1, max_value=2 * GIB),
        concurrent_records=st.integers(min_value=1, max_value=20),
        expansion=st.floats(min_value=1, max_value=10),
    )


@pytest.mark.parametrize(
    "access, memory_mib, temp_mib",
    [
        ("none", FUNCTION_BASE_MEMORY_MIB, LAMBDA_MIN_TEMP_MIB),
        ("stream", FUNCTION_BASE_MEMORY_MIB + 5 * 4, LAMBDA_MIN_TEMP_MIB),
        ("memory", FUNCTION_BASE_MEMORY_MIB + 5 * 200 * 3, LAMBDA_MIN_TEMP_MIB),
        ("file", FUNCTION_BASE_MEMORY_MIB + 5 * 4, 5 * 200 * 3),
    ],
)
def test_each_payload_access_mode_needs_the_expected_memory_and_storage(
    access: PayloadAccess, memory_mib: int, temp_mib: int
) -> None:
    sizing = Sizing(access=access, max_payload=200 * MIB, concurrent_records=5, expansion=3)
    assert (sizing.memory_mib, sizing.temp_mib) == (memory_mib, temp_mib)


def test_the_error_for_too_little_memory_shows_the_calculation() -> None:
    sizing = Sizing(access="memory", max_payload=200 * MIB, concurrent_records=5, expansion=3)
    assert sizing.refusals(memory_mib=1024, temp_mib=None) == [
        (
            "memory_size_mib",
            "1024 MiB",
            (
                "payload_access 'memory' needs 3192 MiB of memory (192 MiB for interpreter, clients and library + 5 "
                "concurrent records x 200 MiB payload x 3 expansion = 3192 MiB), and Lambda allows at most 10240 MiB"
            ),
        )
    ]


def test_the_error_for_too_little_storage_shows_the_calculation() -> None:
    sizing = Sizing(access="file", max_payload=512 * MIB, concurrent_records=10)
    ((argument, value, limit),) = sizing.refusals(memory_mib=None, temp_mib=512)
    assert (argument, value) == ("ephemeral_storage", "512 MiB")
    assert "10 concurrent records x 512 MiB payload x 1 expansion = 5120 MiB" in limit


def test_a_computed_size_above_lambdas_limit_is_rejected() -> None:
    sizing = Sizing(access="memory", max_payload=GIB, concurrent_records=10)
    ((argument, _, limit),) = sizing.refusals(memory_mib=None, temp_mib=None)
    assert argument == "memory_size_mib"
    assert "at most 10240 MiB" in limit


def test_the_minimum_memory_is_accepted_and_one_mib_less_is_rejected() -> None:
    sizing = Sizing(access="memory", max_payload=100 * MIB, concurrent_records=10)
    assert sizing.refusals(memory_mib=sizing.memory_mib, temp_mib=None) == []
    assert sizing.refusals(memory_mib=sizing.memory_mib - 1, temp_mib=None) != []


@given(sizing=sizings())
def test_a_computed_size_is_sufficient_unless_it_exceeds_lambdas_limits(sizing: Sizing) -> None:
    fits = sizing.computed_memory_mib <= LAMBDA_MAX_MEMORY_MIB and sizing.temp_mib <= LAMBDA_MAX_TEMP_MIB
    assert (sizing.refusals(memory_mib=None, temp_mib=None) == []) == fits
    assert sizing.computed_memory_mib >= max(sizing.memory_mib, COMFORTABLE_MEMORY_MIB)
    assert sizing.computed_memory_mib % 64 == 0


@given(sizing=sizings())
def test_the_computed_memory_and_disk_suffice_when_every_concurrent_payload_has_the_maximum_size(
    sizing: Sizing,
) -> None:
    """The budgets that follow from a sizing cover what the runtime's permits take for each record."""
    permits = Permits(
        settings(
            payload_access=sizing.access,
            memory_budget_bytes=(sizing.computed_memory_mib - FUNCTION_BASE_MEMORY_MIB) * MIB,
            temp_budget_bytes=sizing.temp_mib * MIB,
            expansion=sizing.expansion,
        )
    )
    for need, total in zip(permits.need(sizing.max_payload), permits.total, strict=True):
        assert sizing.concurrent_records * need <= total


@given(sizing=sizings())
def test_sizing_explains_its_memory_and_temporary_storage_totals_as_formulas(sizing: Sizing) -> None:
    assert sizing.memory_sum().endswith(f"= {sizing.memory_mib} MiB")
    if sizing.access == "file":
        assert f"= {math.ceil(sizing.payload_temp / MIB)} MiB" in sizing.temp_sum()
    if sizing.access == "stream":
        assert f"{STREAM_BYTES_PER_RECORD // MIB} MiB stream" in sizing.memory_sum()
