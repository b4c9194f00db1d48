"""Put a file into S3 in one process, and read it in another one."""

from pathlib import Path

from claim_check.payloads import Claim, PayloadStore

payloads = PayloadStore("acme-documents")


def send(file: Path) -> str:
    """The text that you put into your own message."""
    return payloads.put(file, tenant_id="acme").to_json()


def receive(text: str) -> int:
    """What the receiver of that message does."""
    with payloads.open(Claim.from_json(text), tenant_id="acme") as stream:
        return sum(1 for _ in stream.open_text())
