"""Put a file into S3 in one process, and read it in another."""

from pathlib import Path

from claim_check.payloads import Claim, PayloadStore

payloads = PayloadStore("acme-documents")


def send(file: Path) -> str:
    """Store the file, and return a string to send in your own message."""
    return payloads.put(file, tenant_id="acme").to_json()


def receive(text: str) -> int:
    """Read the file on the receiving side, and count its lines."""
    with payloads.open(Claim.from_json(text), tenant_id="acme") as stream:
        return sum(1 for _ in stream.open_text())
