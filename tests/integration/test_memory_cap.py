"""A full batch of large payloads fits into the memory of a default function."""

import sys

import pytest

from benchmarks.figures import reading
from benchmarks.stand import Stand
from tests.support.effort import EVERYTHING

pytestmark = [
    pytest.mark.integration,
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux allocates and limits memory as Lambda does"),
]


@pytest.mark.parametrize("method", ["json", "read", "text"])
def test_ten_large_records_succeed_in_512_mib(method):
    with Stand() as stand:
        figure = reading.full_batch(stand, method, also_capped=EVERYTHING or method == "text")
    assert figure.value > reading.MEGABYTES[method], "the payloads were in memory"
    assert figure.passed, figure
