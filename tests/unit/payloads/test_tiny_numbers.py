"""The limit of the reference's promise that `parse` keeps a Decimal's digits."""

from decimal import Decimal

from claim_check.testing import run


def test_a_number_below_the_range_of_a_float_must_be_sent_as_a_string():
    parsed = []
    run(lambda message, _: parsed.extend(message.parse(list[Decimal])), b'[1e-300, 1e-400, "1e-400"]')
    assert parsed == [Decimal("1e-300"), 0, Decimal("1e-400")]
