"""The rows that a test finds after several transactions."""

from decimal import Decimal

from claim_check import Table
from claim_check.testing import InMemoryOutbox

ROWS = Table("rows", partition_key="pk")


def test_a_decimal_key_and_an_equal_float_key_refer_to_the_same_row():
    outbox = InMemoryOutbox()
    for number in (Decimal("0.10"), 0.1):
        with outbox.transaction() as tx:
            tx.put(ROWS, {"pk": number})
    assert outbox.rows("rows") == [{"pk": 0.1}]
