"""Logs each order. In the test, pytest's caplog sees the line."""

import pytest

from claim_check import Message, Transaction
from claim_check.testing import run


def handle(message: Message, _tx: Transaction) -> None:
    order = message.json()
    message.logger.info("Order received", lineCount=len(order["lines"]))


def test_the_order_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    run(handle, b'{"lines": ["tea", "milk"]}', message_id="order-1")
    (line,) = (vars(record) for record in caplog.records if record.message == "Order received")
    assert (line["messageId"], line["lineCount"]) == ("order-1", 2)
