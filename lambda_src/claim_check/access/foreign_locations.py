"""Where other producers' payloads may be, according to `ForeignMessages.buckets`."""

from claim_check.settings import ForeignMessages
from claim_check.spec.object_keys import TENANT_PLACEHOLDER


def locations(foreign: ForeignMessages, tenant_id: str, *, own_only: bool = False) -> list[tuple[str, str]]:
    """List the locations as (bucket, prefix) pairs, with ``{tenant}`` replaced by ``tenant_id``.

    With ``own_only``, leave out the locations that this tenant's claims aren't allowed to point to.
    """
    owns_all = foreign.any_tenant or tenant_id == foreign.tenant_id
    found = []
    for entry in foreign.buckets:
        bucket, _, prefix = entry.partition("/")
        if not own_only or owns_all or TENANT_PLACEHOLDER in prefix:
            found.append((bucket, prefix.replace(TENANT_PLACEHOLDER, tenant_id)))
    return found


def allows(foreign: ForeignMessages, bucket: str, key: str, tenant_id: str, *, own_only: bool = False) -> bool:
    """Return whether an object is in one of a tenant's `locations`."""
    allowed = locations(foreign, tenant_id, own_only=own_only)
    return any(bucket == name and key.startswith(prefix) for name, prefix in allowed)
