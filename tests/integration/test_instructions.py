"""Publishing and consuming a claim do not become more expensive unnoticed."""

import shutil

import pytest

from benchmarks.figures import instructions


@pytest.mark.skipif(shutil.which("valgrind") is None, reason="valgrind is not installed")
def test_a_claim_takes_no_more_instructions_than_before() -> None:
    publish, consume = instructions.measure()
    assert publish.passed, publish
    assert consume.passed, consume
