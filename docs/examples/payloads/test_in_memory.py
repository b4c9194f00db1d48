"""Tests a PayloadStore without S3."""

from claim_check.payloads import PayloadStore
from claim_check.testing import InMemoryObjects


def test_a_payload_is_read_back() -> None:
    payloads = PayloadStore("documents", objects=InMemoryObjects())
    claim = payloads.put(b"tea", tenant_id="acme")
    with payloads.open(claim, tenant_id="acme") as stream:
        assert stream.text() == "tea"
