"""How `PayloadStore` treats IDs that aren't strings."""

from uuid import UUID

from claim_check import PayloadStore
from claim_check.testing.objects import InMemoryObjects


def test_uuid_and_integer_ids_are_equivalent_to_their_strings():
    store, tenant = PayloadStore("bucket", objects=InMemoryObjects()), UUID(int=1)
    claim = store.put(b"x", tenant_id=tenant, message_id=7)
    assert claim == store.put(b"x", tenant_id=str(tenant), message_id="7")
    with store.open(claim, tenant_id=tenant) as stream:
        assert stream.read() == b"x"
