"""Publishing and consuming a claim do not become more expensive unnoticed."""

from benchmarks.figures import instructions
from tests.support.programs import needs


@needs("valgrind")
def test_cpu_instructions_to_publish_and_consume_a_claim_have_not_regressed() -> None:
    publish, consume = instructions.measure()
    assert publish.passed, publish
    assert consume.passed, consume
