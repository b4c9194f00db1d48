"""No small payload stalls a consumer. Each runs in its own process, because nothing else could interrupt it."""

import subprocess
import sys
import unicodedata
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from claim_check.rows.models import column_key
from tests.support import costly_inputs


@pytest.mark.slow
@pytest.mark.parametrize("case", costly_inputs.CASES)
def test_a_small_payload_is_read_or_rejected_within_a_cap_on_cpu_time(case):
    command = [sys.executable, "-m", costly_inputs.__name__, case.__name__]
    subprocess.run(command, cwd=Path(__file__).parents[3], check=True)


@given(st.text("ae\u00e9\u1ec7\u0301\u0302\u0316\u0323\u0344\u0f73\u1100\u1161\uac00", min_size=1))
def test_a_long_column_name_is_composed_like_a_short_one(ending):
    name = "x" * 5000 + ending
    assert column_key(name) == unicodedata.normalize("NFC", name)
