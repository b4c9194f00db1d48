"""Publishes a file to the Invoices stack. Usage: python publish.py FILE MESSAGE_ID."""

import sys
from pathlib import Path

from claim_check import Event, Producer

file, message_id = Path(sys.argv[1]), sys.argv[2]
published = Producer.from_stack("Invoices").publish(
    Event("InvoicesUploaded", tenant_id="t-1", message_id=message_id, payload=file)
)
print(f"{published.message_id}: {published.content_length} bytes, SHA-256 {published.sha256}")
