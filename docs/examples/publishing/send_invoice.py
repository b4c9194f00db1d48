"""Publishes an invoice. Usage: python send_invoice.py NUMBER FILE."""

import sys
from pathlib import Path

from claim_check import Event, Producer


def send_invoice(producer: Producer, number: str, file: Path) -> None:
    event = Event("InvoiceSent", tenant_id="acme", message_id=f"invoice-{number}", payload=file)
    producer.publish(event)


if __name__ == "__main__":
    send_invoice(Producer.from_stack("Bookkeeping"), sys.argv[1], Path(sys.argv[2]))
