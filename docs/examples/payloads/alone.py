"""Put a file into S3 in one process, and read it in another."""

from pathlib import Path

from claim_check.payloads import Claim, PayloadStore

payloads = PayloadStore("acme-documents")


def send(file: Path, tenant: str) -> str:
    """Store the file, and return a string to send in your own message."""
    return payloads.put(file, tenant_id=tenant).to_json()


def receive(text: str, tenant: str) -> int:
    """Read the file on the receiving side, and count its lines."""
    with payloads.open(Claim.from_json(text), tenant_id=tenant) as stream:  # rejects another tenant's claim
        return sum(1 for _ in stream.open_text())
